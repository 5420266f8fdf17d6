import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../../api/poll";
import type { NodeList, NodeRow } from "../../api/types";
import { address, dlog, useView } from "../../frame/state";
import { counted, sentence, sizeText, whole } from "../../lib/format";
import { blockedBy } from "../../parts/dialog";
import { Action, Failed, Head, Panel } from "../../parts/layout";
import { type Column, FilterInput, Pager, Table } from "../../parts/table";
import { Flag, Num, Old, Rate, Size, Unknown } from "../../parts/values";
import { Progress } from "./moves";
import { RebalanceDialog } from "./rebalance";
import { RemoveDialog } from "./removal";

const PAGE_ROWS = 1000;

/** The numbers that the list can be sorted by, the highest first. */
const ORDERS: Record<string, (node: NodeRow) => number> = {
  name: (node) => -node.id,
  leads: (node) => node.leads,
  replicas: (node) => node.replicas,
  traffic: (node) => node.records_in ?? -1,
  size: (node) => Number(node.bytes ?? -1),
};

const COLUMNS: Column<NodeRow>[] = [
  { title: "Node", sort: "name", cell: (node) => <b>node {node.id}</b> },
  { title: "State", class: "short-text", cell: (node) => <NodeState node={node} /> },
  {
    title: "Address",
    class: "short-text minor",
    cell: (node) => <code>{[node.address, node.rack].filter(Boolean).join(" · ")}</code>,
  },
  { title: "Leads", sort: "leads", class: "number", cell: (node) => <Num of={node.leads} /> },
  { title: "In sync", sort: "replicas", class: "number", cell: inSync },
  { title: "Records/s", sort: "traffic", class: "number minor", cell: (node) => <Rate of={node.records_in} /> },
  { title: "Size", sort: "size", class: "number minor", cell: (node) => <Size of={node.bytes} /> },
  { title: "Disk", cell: (node) => <DiskUse node={node} /> },
  { title: "Safe to stop", class: "short-text", cell: safety },
];

/** With commits by quorum, an in-sync replica can lack the newest committed records. */
function inSync({ in_sync, replicas, isr_lag }: NodeRow): string {
  const lag = Number(isr_lag ?? 0);
  return `${whole(in_sync)} of ${whole(replicas)}${lag > 0 ? `, up to ${counted(lag, "record")} behind` : ""}`;
}

function safety({ state, reasons_to_keep: reasons }: NodeRow): JSX.Element | string {
  if (state === "down") return "already stopped";
  if (!reasons) return "not checked";
  if (reasons.length === 0) return "yes";
  return (
    <details>
      <summary>no, for {counted(reasons.length, "reason")}</summary>
      {reasons.map((reason) => (
        <p key={reason}>{sentence(reason)}</p>
      ))}
    </details>
  );
}

export function NodeState({ node }: { node: NodeRow }): JSX.Element {
  const { condition } = node;
  const roles = [node.state, condition?.state, node.is_controller && "controller", node.is_leaving && "leaving"];
  const problem =
    (node.state === "down" && "down") ||
    (condition?.sign && `${condition.state}: ${condition.sign}`) ||
    (node.state === "serving" && node.contact === "silent" && "silent") ||
    (node.contact === "older_release" && "older release");
  return (
    <>
      {problem ? <Flag isBad={node.state === "down"}>{problem}</Flag> : roles.filter(Boolean).join(" · ")}
      <Old sinceMs={node.old_since_ms} />
    </>
  );
}

export function DiskUse({ node: { id, disk } }: { node: NodeRow }): JSX.Element {
  if (!disk) return <Unknown />;
  const part = Number(disk.used_bytes) / Math.max(1, Number(disk.used_bytes) + Number(disk.free_bytes));
  const text = `${Math.round(part * 100)}% · ${sizeText(disk.free_bytes)} free`;
  return (
    <span class="row disk">
      <progress class="grow" aria-label={`Disk usage of node ${id}`} value={part} />
      {disk.is_filling_up ? <Flag isBad={disk.is_full}>{text}</Flag> : <span class="dim">{text}</span>}
    </span>
  );
}

export function safetyText(nodes: NodeRow[]): string {
  const serving = nodes.filter((node) => node.state === "serving");
  const safe = serving.filter((node) => node.reasons_to_keep?.length === 0);
  if (nodes.length === 1) return "no other node has a copy";
  if (serving.some((node) => !node.reasons_to_keep)) return "dlog cluster safe-to-stop NODE checks a node";
  if (safe.length === 0) return "no node is safe to stop";
  return safe.length === serving.length
    ? "any one node is safe to stop"
    : `safe to stop: node ${safe.map((it) => it.id).join(" or ")}`;
}

export function NodeTable({ tabs }: { tabs: JSX.Element }): JSX.Element {
  const [dialog, setDialog] = useState<number | "rebalance">();
  useView("Nodes", dlog("cluster status"));
  const { filter = "", sort = "name", reverse, after } = address.value.query;
  const { data, failure } = usePoll<NodeList>("nodes", { after });
  const nodes = data?.nodes ?? [];
  const value = (Object.hasOwn(ORDERS, sort) && ORDERS[sort]) || (() => 0);
  const rows = nodes
    .filter((node) =>
      `node ${node.id} ${node.address} ${node.rack} ${node.state}`.toLowerCase().includes(filter.trim().toLowerCase()),
    )
    .sort((one, other) => (value(other) - value(one)) * (reverse ? -1 : 1));
  const serving = nodes.filter((node) => node.state === "serving").length;
  const releases = [...new Set(nodes.flatMap((node) => node.release ?? []))].join(", ");
  const rowClass = (node: NodeRow): string | undefined => (node.contact === "answers" ? undefined : "old");
  const remove: Column<NodeRow> = {
    title: "Change",
    cell: (node) =>
      !node.is_leaving && (
        <Action blocked={blockedBy("ALTER")} onClick={() => setDialog(node.id)}>
          <span class="unseen">node {node.id}: </span>Remove…
        </Action>
      ),
  };
  const close = (): void => setDialog(undefined);
  return (
    <>
      <Head
        title={data ? `${serving} of ${counted(nodes.length, "node")} serving.` : "Nodes"}
        facts={data && `${safetyText(nodes)} · release ${releases || "unknown"}`}
      >
        {nodes.length > 1 && (
          <Action blocked={blockedBy("ALTER")} onClick={() => setDialog("rebalance")}>
            Rebalance…
          </Action>
        )}
      </Head>
      {tabs}
      <Failed action="Cannot list the nodes" failure={failure} />
      <Progress />
      <Panel tools={<FilterInput label="Filter nodes" />}>
        <Table
          label="Nodes"
          columns={nodes.length > 1 ? [...COLUMNS, remove] : COLUMNS}
          rows={rows}
          rowKey={(node) => node.id}
          rowClass={rowClass}
          source={location.hash}
          defaultSort="name"
          empty={data && "No node matches the filter."}
        />
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
      {dialog === "rebalance" && <RebalanceDialog onClose={close} />}
      {typeof dialog === "number" && <RemoveDialog node={dialog} onClose={close} />}
    </>
  );
}
