// The connections of clients: all of them, or those of one topic.

import type { JSX } from "preact";
import { topicPath } from "../api/client";
import type { Polled } from "../api/poll";
import type { ClientList, ClientRow } from "../api/types";
import { address, dlog, useView } from "../frame/state";
import { counted, durationText, listed, sizeText } from "../lib/format";
import { Head, Warning } from "../parts/layout";
import { List, useList } from "../parts/list";
import { type Column, Table } from "../parts/table";
import { Name } from "../parts/values";
import { ThrottledClients } from "./throttled";

/** Each node measures its clients for a second. */
export const CLIENTS_INTERVAL_MS = 10_000;

const COLUMNS: Column<ClientRow>[] = [
  { title: "Client id", class: "title", cell: (client) => <Name of={client.client_id ?? ""} /> },
  { title: "Address", cell: (client) => <code>{client.address.replace(/:0$/, "")}</code> },
  { title: "Node", class: "minor", cell: (client) => client.node },
  { title: "User", cell: (client) => <Name of={client.user ?? "none"} /> },
  { title: "Software", class: "key minor", cell: (client) => <Name of={client.software ?? "not reported"} /> },
  { title: "Connected", class: "number minor", cell: (client) => durationText(client.connected_ms) },
  { title: "Sends", class: "number", cell: (client) => `${sizeText(client.bytes_in)}/s` },
  { title: "Receives", class: "number", cell: (client) => `${sizeText(client.bytes_out)}/s` },
  { title: "Topics", class: "wide minor dim", cell: (client) => listed(client.topics, client.topic_count) },
];

export function ClientsPage(): JSX.Element {
  useView("Clients", dlog("client list"));
  const list = useList<ClientList>("clients", CLIENTS_INTERVAL_MS);
  const count = list.data && counted(list.data.page.total, "connection");
  return (
    <>
      <Head
        title={count ? `${count}${address.value.query.filter ? " with this filter" : ""}.` : "Clients"}
        facts="The busiest are first. A client has one or two connections to each node that it uses."
      />
      <ThrottledClients />
      <Clients list={list} empty="No connection matches." />
    </>
  );
}

export function ClientsTab({ name }: { name: string }): JSX.Element {
  useView(name, dlog("client list", [], { "--topic": name }));
  return <Clients list={useList(topicPath(name, "/clients"), CLIENTS_INTERVAL_MS)} empty="No client uses this topic now." />;
}

function Clients({ list, empty }: { list: Polled<ClientList>; empty: string }): JSX.Element {
  return (
    <List what="clients" list={list}>
      {list.data?.is_incomplete && <Warning>Connections may be missing: a node is unreachable, or has more than 1,000.</Warning>}
      <Table
        label="Clients"
        columns={COLUMNS}
        rows={list.data?.clients ?? []}
        rowKey={(it) => `${it.node} ${it.connection}`}
        source={list.source}
        empty={empty}
      />
    </List>
  );
}
