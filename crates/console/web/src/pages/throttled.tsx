// The clients that quotas have throttled in the last ten minutes. The panel is hidden while there are none.

import type { JSX } from "preact";
import { usePoll } from "../api/poll";
import type { ThrottledList, ThrottledRow } from "../api/types";
import { session } from "../frame/state";
import { durationText, sizeText, whole } from "../lib/format";
import { lacks } from "../parts/dialog";
import { Panel, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Name } from "../parts/values";

const INTERVAL_MS = 10_000;
const MAX_ROWS = 20;

function limitText({ quota, limit }: ThrottledRow): string {
  if (quota.endsWith("_byte_rate")) return `${sizeText(limit)}/s`;
  return quota === "request_percentage" ? `${limit}%` : `${limit}/s`;
}

const COLUMNS: Column<ThrottledRow>[] = [
  { title: "Client id or address", class: "title", cell: (client) => <Name of={client.address ?? client.client_id ?? ""} /> },
  { title: "User", cell: (client) => <Name of={client.user ?? "any"} /> },
  { title: "Node", class: "minor", cell: (client) => client.node },
  { title: "Quota", class: "wide", cell: (client) => <code>{client.quota}</code> },
  { title: "Limit", class: "number minor", cell: limitText },
  { title: "Requests", class: "number minor", cell: (client) => whole(client.requests) },
  { title: "Total delay", class: "number", cell: (client) => durationText(client.delay_ms) },
  { title: "Last", class: "number minor", cell: (client) => `${durationText(client.idle_ms)} ago` },
];

export function ThrottledClients(): JSX.Element | null {
  const isAllowed = !lacks(session.value?.missing_rights, "DESCRIBE", "cluster");
  const { data } = usePoll<ThrottledList>(isAllowed ? "throttled-clients" : undefined, { limit: MAX_ROWS }, INTERVAL_MS);
  if (!data || (data.clients.length === 0 && !data.is_incomplete)) return null;
  return (
    <Panel title="Throttled in the last ten minutes">
      {data.is_incomplete && <Warning>Clients may be missing: a node did not respond, or has throttled more than 1,000.</Warning>}
      {data.page.total > MAX_ROWS && (
        <Warning>
          These {MAX_ROWS} have the longest delays. <code>dlog quota throttled</code> lists all {whole(data.page.total)}.
        </Warning>
      )}
      <Table
        label="Throttled clients"
        columns={COLUMNS}
        rows={data.clients}
        rowKey={(it) => JSON.stringify([it.node, it.quota, it.user, it.client_id, it.address])}
        source={String(data.page.total)}
        empty="The nodes that responded have throttled no client."
      />
    </Panel>
  );
}
