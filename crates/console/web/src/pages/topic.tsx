// The page of a topic, with its tabs.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { topicPath } from "../api/client";
import { usePoll } from "../api/poll";
import type { ClientRow, PartitionRow, TopicClients, TopicDetails } from "../api/types";
import { address, dlog, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, rateText } from "../lib/format";
import { lacks, noController } from "../parts/dialog";
import { Action, Failed, Head, Panel, Tabs, Warning } from "../parts/layout";
import { type Column, Pager, Table } from "../parts/table";
import { Flag, Name, Num, Size } from "../parts/values";
import { GroupTable } from "./groups";
import { RecordsTab } from "./records/tab";
import { CLIENTS_INTERVAL_MS, DeleteDialog, GrowDialog } from "./topic-changes";
import { SettingsTab } from "./topic-settings";
import { Health, TopicSize } from "./topics";

const TABS = ["Records", "Partitions", "Groups", "Clients", "Settings"];
const PAGE_PARTITIONS = 100;
const PAGE_CLIENTS = 200;

export function TopicPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  const { data, failure } = usePoll<TopicDetails>(topicPath(name), { limit: 0 });
  const [isDeleting, setIsDeleting] = useState(false);
  return (
    <>
      <Head title={<Name of={name} />} facts={data && <Facts topic={data} />}>
        {data && (
          <Action blocked={lacks(data.missing_rights, "DELETE", "topic") ?? noController()} onClick={() => setIsDeleting(true)}>
            Delete…
          </Action>
        )}
      </Head>
      <Failed action="Cannot show the topic" failure={failure} />
      {data && <Tabs label="Parts of the topic" tabs={TABS.map((it) => [it, topicHref(name, it.toLowerCase())])} current={tab} />}
      {data && <Tab key={data.id} topic={data} tab={tab} />}
      {isDeleting && <DeleteDialog name={name} shown={data} onClose={() => setIsDeleting(false)} />}
    </>
  );
}

function Facts({ topic: { summary, partition_count } }: { topic: TopicDetails }): JSX.Element {
  if (!summary) return <>{counted(partition_count, "partition")}</>;
  return (
    <>
      {counted(partition_count, "partition")} · {counted(summary.replicas, "replica")} · <Health of={summary.health} /> · size{" "}
      <TopicSize topic={summary} />
      {summary.traffic && ` · ${rateText(summary.traffic.records_in)} records a second`}
    </>
  );
}

function Tab({ topic, tab }: { topic: TopicDetails; tab: string }): JSX.Element {
  if (tab === "partitions") return <PartitionsTab topic={topic} />;
  if (tab === "groups") return <GroupsTab name={topic.name} />;
  if (tab === "clients") return <ClientsTab name={topic.name} />;
  if (tab === "settings") return <SettingsTab topic={topic} />;
  return <RecordsTab topic={topic} />;
}

function InSync({ row }: { row: PartitionRow }): JSX.Element {
  const behind = row.replicas.filter((node) => !row.in_sync.includes(node));
  if (row.is_moving) return <>{row.in_sync.join(", ")} · moving</>;
  return behind.length === 0 ? <>all</> : <Flag>not node {behind.join(", ")}</Flag>;
}

function PartitionsTab({ topic }: { topic: TopicDetails }): JSX.Element {
  const { name, missing_rights } = topic;
  useView(name, dlog("topic describe", [name]));
  const { data, source } = usePoll<TopicDetails>(topicPath(name), { after: address.value.query.after, limit: PAGE_PARTITIONS });
  const [isGrowing, setIsGrowing] = useState(false);
  const link = ({ partition }: PartitionRow): JSX.Element => (
    <a class="open" href={topicHref(name, "records", { partitions: partition })}>
      partition {partition}
    </a>
  );
  const columns: Column<PartitionRow>[] = [
    { title: "Partition", cell: link },
    { title: "Leader", cell: (row) => (row.leader == null ? <Flag isBad>none</Flag> : `node ${row.leader}`) },
    { title: "Replicas", class: "minor", cell: (row) => row.replicas.join(", ") },
    { title: "In sync", cell: (row) => <InSync row={row} /> },
    { title: "Start offset", class: "number minor", cell: (row) => <Num of={row.start} /> },
    { title: "End offset", class: "number", cell: (row) => <Num of={row.end} /> },
    { title: "Size", class: "number", cell: (row) => <Size of={row.bytes} /> },
  ];
  const grow = (
    <Action blocked={lacks(missing_rights, "ALTER", "topic") ?? noController()} onClick={() => setIsGrowing(true)}>
      Add partitions…
    </Action>
  );
  return (
    <Panel title="Partitions" tools={grow}>
      <Table label="Partitions" columns={columns} rows={data?.partitions ?? []} rowKey={(row) => row.partition} source={source} />
      {data && <Pager page={data.page} size={PAGE_PARTITIONS} />}
      {isGrowing && <GrowDialog topic={topic} onClose={() => setIsGrowing(false)} />}
    </Panel>
  );
}

function GroupsTab({ name }: { name: string }): JSX.Element {
  useView(name, dlog("group list"));
  return <GroupTable topic={name} />;
}

const CLIENT_COLUMNS: Column<ClientRow>[] = [
  { title: "Client id", class: "title", cell: (client) => <Name of={client.client_id ?? ""} /> },
  { title: "Address", cell: (client) => <code>{client.address}</code> },
  { title: "Node", cell: (client) => client.node },
  { title: "User", cell: (client) => <Name of={client.user ?? "none"} /> },
  { title: "Software", class: "wide minor", cell: (client) => <Name of={client.software ?? "not named"} /> },
];

function ClientsTab({ name }: { name: string }): JSX.Element {
  useView(name, dlog("client list", [], { "--topic": name }));
  const { data, source, failure } = usePoll<TopicClients>(
    topicPath(name, "/clients"),
    { after: address.value.query.after },
    CLIENTS_INTERVAL_MS,
  );
  if (failure && !data) return <Failed action="Cannot list the clients" failure={failure} />;
  return (
    <Panel title="Connections that have produced to this topic or fetched from it">
      {data?.is_incomplete && <Warning>Connections may be missing: a node is silent, or has more than 1,000.</Warning>}
      <Table
        label="Clients"
        columns={CLIENT_COLUMNS}
        rows={data?.clients ?? []}
        rowKey={(it) => `${it.node} ${it.address}`}
        source={source}
        empty={data && "No client uses this topic now."}
      />
      {data && <Pager page={data.page} size={PAGE_CLIENTS} />}
    </Panel>
  );
}
