import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { Causes, GroupDetails, MemberRow, MemberTasks, OffsetRow } from "../api/types";
import { lagMs } from "../frame/history";
import { address, dlog, session, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, durationText, whole } from "../lib/format";
import type { Reset } from "../lib/resets";
import { lacks } from "../parts/dialog";
import { Action, Failed, Head, OlderNodes, Panel } from "../parts/layout";
import { Plot, type Point, SpanPick, withPoint } from "../parts/plot";
import { type Column, Pager, Table } from "../parts/table";
import { Flag, isPartial, Lag, LagRecords, lagRecordsText, lagText, Name, Num } from "../parts/values";
import { DeleteGroupDialog, DeleteOffsetDialog } from "./group-changes";
import { QueueRecords, QueueSettings } from "./queue";
import { ResetDialog, UndoNote } from "./reset";
import { Why } from "./why";

const PAGE_ROWS = 100;
const WHY_INTERVAL_MS = 2500;

const OFFSET_COLUMNS: Column<OffsetRow>[] = [
  {
    title: "Partition",
    class: "title",
    cell: ({ topic, partition, committed }) => (
      <a
        class="open"
        href={topicHref(topic, "records", { partitions: partition, offset: committed, order: "oldest" })}
        title="Show its unread records"
      >
        {topic} · {partition}
      </a>
    ),
  },
  {
    title: "Member",
    class: "wide minor",
    cell: (row) => (row.client_id == null ? <span class="faint">none</span> : <Name of={row.client_id} />),
  },
  { title: "Committed", class: "number", cell: (row) => <Committed row={row} /> },
  { title: "End offset", class: "number minor", cell: (row) => <Num of={row.end} /> },
  { title: "Unread records", class: "number", cell: (row) => <LagRecords of={row.lag} /> },
  { title: "Lag", class: "number", cell: (row) => <Lag of={row.lag} /> },
];

function Committed({ row: { committed, start } }: { row: OffsetRow }): JSX.Element {
  if (committed == null) return <span class="faint">nothing</span>;
  const lost = BigInt(start ?? 0) - BigInt(committed);
  return (
    <>
      {lost > 0 && <Flag>{whole(String(lost))} deleted unread · </Flag>}
      <Num of={committed} />
    </>
  );
}

function stateText({ lag, member_count, topics, kind, uncommitted_partitions }: GroupDetails): string {
  const members = member_count === 0 ? "no members" : counted(member_count, "member");
  if (topics.length === 0) return `has ${members} and no offsets.`;
  if (!lag || (lag.records === "0" && lag.unknown_partitions > 0)) return `has ${members}. Its lag is unknown.`;
  if (lag.records === "0") return `has ${members} and no lag${uncommitted_partitions > 0 ? " where it has committed" : ""}.`;
  if (lag.records === lag.not_due && !isPartial(lag)) return `has ${members} and ${counted(lag.records, "record")} not yet due.`;
  const bound = (lag.unknown_partitions + uncommitted_partitions > 0 && "at least ") || (kind === "share" && "at most ") || "";
  return `has ${members} and a lag of ${bound}${lagText(lag)}.`;
}

export function GroupPage({ id }: { id: string }): JSX.Element {
  const { data, source, failure } = usePoll<GroupDetails>("group", { id, after: address.value.query.after, limit: PAGE_ROWS });
  const causes = usePoll<Causes>(failure && !failure.isTemporary ? undefined : "group/why", { id }, WHY_INTERVAL_MS);
  useView(id, dlog(causes.data && causes.data.verdict !== "healthy" ? "group why" : "group describe", [id]));
  const [reset, setReset] = useState<{ undo?: Reset }>();
  const [isDeleting, setIsDeleting] = useState(false);
  const blocked = lacks(data?.missing_rights, "READ", "group");
  const queue = causes.data?.queue;
  const title = (
    <>
      <Name of={id} /> {data && stateText(data)}
    </>
  );
  if (!data)
    return (
      <>
        <Head title={title} />
        <Failed action="Cannot show the group" failure={failure} />
        {failure?.isTemporary && causes.data && <Why found={causes} />}
      </>
    );
  return (
    <>
      <Head title={title} facts={`${data.state} · ${data.kind} group · ${counted(data.topics.length, "topic")}`}>
        <SpanPick />
        <Action blocked={blocked} onClick={() => setReset({})}>
          Reset offsets…
        </Action>
        <Action blocked={lacks(data.missing_rights, "DELETE", "group")} onClick={() => setIsDeleting(true)}>
          Delete…
        </Action>
      </Head>
      <Failed action="Cannot show the group" failure={failure} />
      <OlderNodes effect="causes of a lag may be missing" />
      {data.uncommitted_partitions > 0 && (
        <p class="note">
          It has no committed offset in {counted(data.uncommitted_partitions, "partition")} with records, so its lag there is
          unknown.
        </p>
      )}
      <UndoNote group={id} blocked={blocked} onUndo={(undo) => setReset({ undo })} />
      <div class="columns">
        <div class="stack">
          <Why found={causes} />
          {queue && <QueueRecords group={id} queue={queue} />}
          <Offsets group={data} source={source} />
          {queue && <QueueSettings queue={queue} />}
        </div>
        <div class="stack">
          <LagPlot group={data} />
          <Members group={data} />
        </div>
      </div>
      {reset && <ResetDialog group={data} undo={reset.undo} onClose={() => setReset(undefined)} />}
      {isDeleting && <DeleteGroupDialog group={data} onClose={() => setIsDeleting(false)} />}
    </>
  );
}

function LagPlot({ group }: { group: GroupDetails }): JSX.Element {
  const [points, setPoints] = useState<Point[]>([]);
  useEffect(() => setPoints((last) => withPoint(last, lagMs(group.lag))), [group]);
  return (
    <Plot
      title="Lag"
      aside={group.lag && lagRecordsText(group.lag, "record")}
      isLag
      history={["group/history", { id: group.id }]}
      points={points}
      text={durationText}
    >
      <Lag of={group.lag} />
    </Plot>
  );
}

function Offsets({ group, source }: { group: GroupDetails; source?: string }): JSX.Element {
  const [deleted, setDeleted] = useState<OffsetRow>();
  const read = new Set(group.members.flatMap((member) => Object.keys(member.assigned)));
  // Brokers keep the offsets of topics that members read.
  const isFree = (row: OffsetRow): boolean => row.committed != null && group.kind !== "share" && !read.has(row.topic);
  const remove: Column<OffsetRow> = {
    title: "Change",
    class: "minor",
    cell: (row) =>
      isFree(row) && (
        <Action blocked={lacks(group.missing_rights, "DELETE", "group")} onClick={() => setDeleted(row)}>
          Delete offset…
        </Action>
      ),
  };
  const columns = group.partitions.some(isFree) && !session.value?.is_read_only ? [...OFFSET_COLUMNS, remove] : OFFSET_COLUMNS;
  return (
    <Panel title="Offsets, the highest lag first">
      <Table
        label="Offsets"
        columns={columns}
        rows={group.partitions}
        rowKey={(row) => `${row.topic} ${row.partition}`}
        source={source}
        empty="The group has committed no offset."
      />
      <Pager page={group.page} size={PAGE_ROWS} />
      {deleted && <DeleteOffsetDialog id={group.id} row={deleted} onClose={() => setDeleted(undefined)} />}
    </Panel>
  );
}

function assignedText({ assigned, assigned_count }: MemberRow): string {
  const topics = Object.entries(assigned);
  const more = assigned_count - topics.flatMap(([, partitions]) => partitions).length;
  const named = topics.map(([topic, partitions]) => `${topic} ${partitions.join(", ")}`).join(" · ");
  return (named || "no partitions") + (more > 0 ? ` and ${whole(more)} more` : "");
}

function tasksText({ active, active_count, standby, standby_count }: MemberTasks): string {
  const list = (names: string[], count: number): string =>
    (names.join(", ") || "none") + (count > names.length ? ` and ${whole(count - names.length)} more` : "");
  return `active tasks ${list(active, active_count)} · standby tasks ${list(standby, standby_count)}`;
}

function Members({ group: { members, member_count } }: { group: GroupDetails }): JSX.Element {
  return (
    <Panel title="Members">
      {members.map((member) => (
        <div key={member.id} class="item" title={member.id}>
          <div class="row">
            <b class="grow cut">
              <Name of={member.instance_id ?? member.client_id} />
            </b>
            <code class="dim">{member.host.replace(/^\//, "")}</code>
          </div>
          <p class="dim name">{assignedText(member)}</p>
          {member.tasks && <p class="dim name">{tasksText(member.tasks)}</p>}
        </div>
      ))}
      {member_count === 0 && <p class="empty">No consumer of this group is running.</p>}
      {member_count > members.length && (
        <footer class="dim">
          {whole(members.length)} of {whole(member_count)}
        </footer>
      )}
    </Panel>
  );
}
