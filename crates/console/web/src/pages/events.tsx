// The last changes of the cluster.

import type { JSX } from "preact";
import { now } from "../api/client";
import { usePoll } from "../api/poll";
import type { EventList, EventRow } from "../api/types";
import { address, curl, useView, zone } from "../frame/state";
import { href } from "../lib/address";
import { counted, durationText, listed } from "../lib/format";
import { secondsText, timeText } from "../lib/time";
import { Failed, Frozen, Head, Panel } from "../parts/layout";
import { type Column, Pager, Table } from "../parts/table";
import { Flag } from "../parts/values";

const PAGE_ROWS = 100;
const LAST_EVENTS = 8;
const LAST_INTERVAL_MS = 5000;
const PROBLEMS = ["node_ended", "node_silent", "node_fenced", "node_restarted", "leaders_lost", "isr_shrank"];
const FAILOVERS = ["node_ended", "node_silent", "node_fenced", "node_stopping", "node_restarted"];

function textOf({ kind, node, controller, setting, count, topic_count }: EventRow): string {
  const [partitions, replicas, topics] = [counted(count, "partition"), counted(count, "replica"), counted(topic_count, "topic")];
  const texts: Record<string, string> = {
    node_ended: `The process of node ${node} exited`,
    node_silent: `Node ${node} stopped responding`,
    node_started: `Node ${node} started`,
    node_restarted: `Node ${node} restarted before it was marked as down`,
    node_serves: `Node ${node} began to serve`,
    node_stopping: `Node ${node} began to stop`,
    node_fenced: `The controller${controller == null ? "" : `, node ${controller},`} marked node ${node} as down`,
    node_leaving: `The removal of node ${node} began, with ${replicas}`,
    node_stays: `The removal of node ${node} was cancelled`,
    node_removed: `Node ${node} left the cluster`,
    controller_elected: "A new controller was elected",
    leaders_left: `${partitions} of node ${node} got a new leader`,
    leaders_lost: `${partitions} of node ${node} went offline`,
    leaders_came: `Node ${node} became the leader of ${partitions}`,
    isr_shrank: `${replicas} of node ${node} fell out of sync`,
    isr_grew: `${replicas} of node ${node} caught up`,
    move_began: `${partitions} began to move`,
    move_ended: `${counted(count, "move")} ended`,
    topic_created: `${topics} created, with ${partitions}`,
    partitions_added: `${partitions} added`,
    topic_configured: `${setting} changed in ${topics}`,
    topic_deleted: `${topics} deleted`,
    node_configured: `${setting} changed for ${node == null ? "all nodes" : `node ${node}`}`,
    users_changed: "Users or passwords changed",
    acls_changed: "ACLs changed",
    access_mode_changed: "The access mode changed",
    quotas_changed: "Quotas changed",
    gap_start: `Earlier events are missing: node ${node} started`,
    gap_snapshot: `Events are missing: node ${node} loaded a snapshot of the metadata`,
    gap_fenced: `Events are missing: node ${node} was marked as down`,
    gap_dropped: "Earlier events were dropped",
  };
  return texts[kind] ?? kind;
}

function Text({ event }: { event: EventRow }): JSX.Element {
  const { kind, node } = event;
  const text = `${textOf(event)}.`;
  if (kind.startsWith("gap_")) return <i class="dim">{text}</i>;
  return (
    <>
      {PROBLEMS.includes(kind) ? <Flag>{text}</Flag> : text}{" "}
      {FAILOVERS.includes(kind) && (
        <a class="underlined" href={href(["nodes", "failover"], { node })}>
          Its last failover
        </a>
      )}
    </>
  );
}

function spanText({ first_ms, last_ms }: EventRow): string {
  return Number(last_ms) - Number(first_ms) >= 100 ? durationText(Number(last_ms) - Number(first_ms)) : "";
}

/** The newest events, for the overview. */
export function LastEvents(): JSX.Element {
  const { data } = usePoll<EventList>("events", { limit: LAST_EVENTS }, LAST_INTERVAL_MS);
  const events = data?.events.filter((it) => !it.kind.startsWith("gap_")) ?? [];
  return (
    <Panel
      title="Events"
      tools={
        <a href="#/events" aria-label="All events">
          All
        </a>
      }
    >
      <ul class="item last-events">
        {events.map((it) => (
          <li key={`${it.entry} ${it.kind} ${it.node} ${it.setting}`}>
            <code class="dim">{secondsText(Number(it.first_ms), zone.value, now())}</code>
            <span class="name">{PROBLEMS.includes(it.kind) ? <Flag>{textOf(it)}</Flag> : textOf(it)}</span>
          </li>
        ))}
        {data && events.length === 0 && <li class="dim">No change was recorded.</li>}
        {data && events.length < data.events.length && <li class="dim">Some events are missing.</li>}
      </ul>
    </Panel>
  );
}

export function EventsPage(): JSX.Element {
  useView("Events", curl("events"));
  const { after } = address.value.query;
  const { data, source, failure } = usePoll<EventList>("events", { after, limit: PAGE_ROWS });
  const columns: Column<EventRow>[] = [
    {
      title: `Time, ${zone.value}`,
      cell: (it) => <code>{timeText(Number(it.first_ms), zone.value, now()).replace(/(\.\d)\d\d/, "$1")}</code>,
    },
    { title: "Event", class: "prose", cell: (it) => <Text event={it} /> },
    { title: "Took", class: "number minor", cell: spanText },
    { title: "Topics", class: "key minor dim", cell: (it) => listed(it.topics, it.topic_count) },
  ];
  const last = after ? undefined : data?.events.find((it) => !it.kind.startsWith("gap_"));
  return (
    <>
      <Head
        title={last ? `The last change was ${durationText(now() - Number(last.last_ms))} ago.` : "Events"}
        facts="Similar changes within 5 s are merged into one event. The audit log shows who made each change."
      />
      <Frozen />
      <Failed action="Cannot list the events" failure={failure} />
      <Panel>
        <Table
          label="Events"
          columns={columns}
          rows={data?.events ?? []}
          rowKey={(it) => `${it.entry} ${it.kind} ${it.node} ${it.setting}`}
          source={source}
        />
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
    </>
  );
}
