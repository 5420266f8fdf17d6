import type { JSX } from "preact";
import { usePoll } from "../api/poll";
import type { GroupList, GroupRow } from "../api/types";
import { address, dlog, overview, useView } from "../frame/state";
import { groupHref } from "../lib/address";
import { counted, listed, whole } from "../lib/format";
import { firstTopic } from "../lib/topic";
import { Failed, Head, Panel, Warning } from "../parts/layout";
import { type Column, FilterInput, listQuery, Pager, Table } from "../parts/table";
import { Lag, LagRecords, Name, Old } from "../parts/values";
import { visibilityText } from "./topics";

const PAGE_ROWS = 100;

const COLUMNS: Column<GroupRow>[] = [
  {
    title: "Group",
    sort: "name",
    class: "title",
    cell: ({ id }) => (
      <a class="open" href={groupHref(id)} title={id}>
        <Name of={id} />
      </a>
    ),
  },
  { title: "Kind", class: "minor", cell: (group) => group.kind },
  {
    title: "State",
    sort: "state",
    class: "minor",
    cell: (group) => [group.state, <Old key="age" sinceMs={group.old_since_ms} />],
  },
  { title: "Members", sort: "members", class: "number", cell: (group) => whole(group.members) },
  { title: "Lag", sort: "lag", class: "number", cell: (group) => <Lag of={group.lag} /> },
  { title: "Unread records", sort: "records", class: "number", cell: (group) => <LagRecords of={group.lag} /> },
  {
    title: "Topics",
    class: "wide minor dim",
    cell: ({ topics, topic_count }) => listed(topics, topic_count),
  },
];

export function GroupsPage(): JSX.Element {
  useView("Groups", dlog("group list"));
  const totals = overview.value;
  const count = totals && `${totals.has_all_groups ? "" : "At least "}${counted(totals.group_count, "group")}`;
  return (
    <>
      <Head
        title={totals ? `${count}, ${totals.groups_behind > 0 ? whole(totals.groups_behind) : "none"} behind.` : "Groups"}
        facts={`Lag is the age of the oldest unread record that is due. A group counts as behind once its lag reaches one minute.${visibilityText()}`}
      />
      {totals && totals.groups_unmeasured > 0 && (
        <p class="note">The lag of {counted(totals.groups_unmeasured, "group")} is not fully known, so more may be behind.</p>
      )}
      <GroupTable />
    </>
  );
}

function FirstGroup({ topic = overview.value && firstTopic(overview.value) }: { topic?: string }): JSX.Element {
  if (!topic) return <>A group appears when its first consumer starts.</>;
  return (
    <>
      A group appears when its first consumer starts: <code>{dlog("consume", [topic], { "--group": "billing" })}</code>
    </>
  );
}

/** All groups, or those of one topic with their lag there. */
export function GroupTable({ topic }: { topic?: string }): JSX.Element {
  const { data, source, failure } = usePoll<GroupList>("groups", { ...listQuery(), topic, limit: PAGE_ROWS });
  const empty = address.value.query.filter ? "No group matches the filter." : <FirstGroup topic={topic} />;
  return (
    <>
      <Failed action="Cannot list the groups" failure={failure} />
      {data && data.missing_nodes.length > 0 && (
        <Warning>Groups of node {data.missing_nodes.join(", ")} may be missing. The list of nodes shows why.</Warning>
      )}
      <Panel tools={<FilterInput label="Filter groups" />}>
        <Table
          label="Groups"
          columns={COLUMNS}
          rows={data?.groups ?? []}
          rowKey={(group) => group.id}
          rowClass={(group) => (group.old_since_ms ? "old" : undefined)}
          source={source}
          defaultSort="lag"
          empty={data && empty}
        />
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
    </>
  );
}
