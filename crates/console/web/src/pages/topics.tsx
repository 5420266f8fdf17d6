import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { PartitionHealth, TopicList, TopicRow } from "../api/types";
import { address, dlog, overview, session, setQuery, useView } from "../frame/state";
import { groupHref, topicHref } from "../lib/address";
import { counted, whole } from "../lib/format";
import { noController } from "../parts/dialog";
import { Action, Failed, Head, Panel } from "../parts/layout";
import { type Column, FilterInput, listQuery, Pager, Table } from "../parts/table";
import { Flag, Lag, Name, Num, Old, Rate, Size } from "../parts/values";
import { CreateDialog } from "./topic-changes";

const PAGE_ROWS = 100;

export const TOPIC_COLUMNS = {
  name: {
    title: "Topic",
    sort: "name",
    class: "title",
    cell: ({ name }) => (
      <a class="open" href={topicHref(name)} title={name}>
        {name}
      </a>
    ),
  },
  state: { title: "State", sort: "problems", cell: (topic) => <TopicState topic={topic} /> },
  partitions: { title: "Partitions", sort: "partitions", class: "number minor", cell: (topic) => <Num of={topic.partitions} /> },
  replicas: { title: "Replicas", class: "number minor", cell: (topic) => topic.replicas },
  records: {
    title: "Records",
    class: "number minor",
    cell: (topic) => (
      <span title="The number of readable offsets. With compaction or transactions, it exceeds the number of records.">
        {topic.offsets != null && isPartial(topic) && "at least "}
        <Num of={topic.offsets} />
      </span>
    ),
  },
  traffic: { title: "Records/s", sort: "traffic", class: "number", cell: (topic) => <Rate of={topic.traffic?.records_in} /> },
  size: { title: "Size", sort: "size", class: "number", cell: (topic) => <TopicSize topic={topic} /> },
  groups: { title: "Groups and their lag", class: "wide chips", cell: (topic) => <Readers topic={topic} /> },
} satisfies Record<string, Column<TopicRow>>;

export function Health({ of }: { of: PartitionHealth }): JSX.Element {
  if (of.without_leader > 0) return <Flag isBad>{whole(of.without_leader)} without leader</Flag>;
  if (of.below_minimum > 0) return <Flag isBad>{whole(of.below_minimum)} with too few in-sync replicas</Flag>;
  if (of.under_replicated > 0) return <Flag>{whole(of.under_replicated)} not in sync</Flag>;
  return <>{of.moving > 0 ? `${whole(of.moving)} moving` : "in sync"}</>;
}

export function TopicState({ topic }: { topic: TopicRow }): JSX.Element {
  return (
    <>
      <Health of={topic.health} />
      {topic.mirror && [
        " ",
        <a key="mirror" class="chip" href="#/mirrors" title={`The mirror ${topic.mirror} copies it, and producers are refused.`}>
          mirrored
        </a>,
      ]}
    </>
  );
}

/** Whether the size and the offsets leave out partitions. */
function isPartial(topic: TopicRow): boolean {
  return topic.health.without_leader > 0 && topic.old_since_ms == null;
}

/** A user cannot learn whether ACLs hide anything, so every user gets this sentence. It starts with a space. */
export function visibilityText(): string {
  return session.value?.has_logins ? " The counts cover only the topics and groups that you may describe." : "";
}

export function TopicSize({ topic }: { topic: TopicRow }): JSX.Element {
  return (
    <>
      {topic.bytes != null && isPartial(topic) && "at least "}
      <Size of={topic.bytes} />
      <Old sinceMs={topic.old_since_ms} />
    </>
  );
}

function Readers({ topic }: { topic: TopicRow }): JSX.Element {
  if (topic.group_count === 0) return <span class="faint">{overview.value?.has_all_groups ? "no group" : "unknown"}</span>;
  const more = topic.group_count - topic.groups.length;
  return (
    <>
      {topic.groups.map(({ id, lag }) => (
        <a key={id} class={lag?.is_behind ? "chip behind" : "chip"} href={groupHref(id)}>
          <Name of={id} />
          <span class="dim">
            <Lag of={lag} />
          </span>
        </a>
      ))}
      {more > 0 && (
        <a class="chip" href={topicHref(topic.name, "groups")}>
          + {whole(more)}
        </a>
      )}
      {overview.value?.has_all_groups === false && <span class="faint">possibly more</span>}
    </>
  );
}

export function TopicsPage(): JSX.Element {
  const { filter, internal } = address.value.query;
  useView("Topics", dlog("topic list", [], { "--sizes": true, "--internal": Boolean(internal) }));
  const { data, source, failure } = usePoll<TopicList>("topics", { ...listQuery(), internal, limit: PAGE_ROWS });
  const [isCreating, setIsCreating] = useState(false);
  const blocked = session.value?.may_create_topics ? noController() : "Needs CREATE on the cluster or on a topic";
  const first = blocked ? "No topics are visible to you." : <code>{dlog("topic create", ["orders"])}</code>;
  const empty = filter ? "No topic matches the filter." : first;
  const tools = (
    <>
      <FilterInput label="Filter topics" />
      <label class="row">
        <input type="checkbox" checked={Boolean(internal)} onChange={() => setQuery({ internal: !internal, after: null })} />
        Internal topics
      </label>
    </>
  );
  return (
    <>
      <Head
        title={data ? `${counted(data.page.total, "topic")}${filter ? " with this filter" : ""}.` : "Topics"}
        facts={(internal ? "" : "Internal topics are not counted.") + visibilityText()}
      >
        <Action blocked={blocked} onClick={() => setIsCreating(true)}>
          Create topic…
        </Action>
      </Head>
      <Failed action="Cannot list the topics" failure={failure} />
      <Panel tools={tools}>
        <Table<TopicRow>
          label="Topics"
          columns={Object.values(TOPIC_COLUMNS)}
          rows={data?.topics ?? []}
          rowKey={(topic) => topic.name}
          rowClass={(topic) => (topic.old_since_ms ? "old" : undefined)}
          source={source}
          defaultSort="name"
          empty={data && empty}
        />
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
      {isCreating && <CreateDialog onClose={() => setIsCreating(false)} />}
    </>
  );
}
