import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { GroupDetails, MemberRow, OffsetRow } from "../api/types";
import { lagMs } from "../frame/history";
import { address, dlog, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, durationText, whole } from "../lib/format";
import { lacks } from "../parts/dialog";
import { Action, Failed, Head, Panel } from "../parts/layout";
import { Plot, type Point, withPoint } from "../parts/plot";
import { type Column, Pager, Table } from "../parts/table";
import { Flag, Lag, LagRecords, lagText, Name, Num } from "../parts/values";
import { ResetDialog, UndoNote } from "./reset";
import type { Undo } from "./undo";

const PAGE_ROWS = 100;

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

function stateText({ lag, member_count, topics, kind }: GroupDetails): string {
  const members = member_count === 0 ? "no members" : counted(member_count, "member");
  if (topics.length === 0) return `has ${members} and no offsets.`;
  if (!lag || (lag.records === "0" && lag.unknown_partitions > 0)) return `has ${members}. Its lag is unknown.`;
  if (lag.records === "0") return `has ${members} and no lag.`;
  const bound = (lag.unknown_partitions > 0 && "at least ") || (kind === "share" && "at most ") || "";
  return `has ${members} and a lag of ${bound}${lagText(lag)}.`;
}

export function GroupPage({ id }: { id: string }): JSX.Element {
  useView(id, dlog("group describe", [id]));
  const { data, source, failure } = usePoll<GroupDetails>("group", { id, after: address.value.query.after, limit: PAGE_ROWS });
  const [points, setPoints] = useState<Point[]>([]);
  const [reset, setReset] = useState<{ undo?: Undo }>();
  useEffect(() => data && setPoints((last) => withPoint(last, lagMs(data.lag))), [data]);
  const blocked = lacks(data?.missing_rights, "READ", "group");
  const title = (
    <>
      <Name of={id} /> {data && stateText(data)}
    </>
  );
  return (
    <>
      <Head title={title} facts={data && `${data.state} · ${data.kind} group · ${counted(data.topics.length, "topic")}`}>
        {data && (
          <Action blocked={blocked} onClick={() => setReset({})}>
            Reset offsets…
          </Action>
        )}
      </Head>
      <Failed action="Cannot show the group" failure={failure} />
      {data && <UndoNote group={id} blocked={blocked} onUndo={(undo) => setReset({ undo })} />}
      {data && (
        <div class="columns">
          <Panel title="Offsets, the highest lag first">
            <Table
              label="Offsets"
              columns={OFFSET_COLUMNS}
              rows={data.partitions}
              rowKey={(row) => `${row.topic} ${row.partition}`}
              source={source}
              empty="The group has committed no offset."
            />
            <Pager page={data.page} size={PAGE_ROWS} />
          </Panel>
          <div class="stack">
            <Plot title="Lag" aside={data.lag && counted(data.lag.records, "record")} points={points} text={durationText}>
              <Lag of={data.lag} />
            </Plot>
            <Members group={data} />
          </div>
        </div>
      )}
      {data && reset && <ResetDialog group={data} undo={reset.undo} onClose={() => setReset(undefined)} />}
    </>
  );
}

function assignedText({ assigned, assigned_count }: MemberRow): string {
  const topics = Object.entries(assigned);
  const more = assigned_count - topics.flatMap(([, partitions]) => partitions).length;
  const named = topics.map(([topic, partitions]) => `${topic} ${partitions.join(", ")}`).join(" · ");
  return (named || "no partitions") + (more > 0 ? ` and ${whole(more)} more` : "");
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
