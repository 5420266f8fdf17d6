// The page of a topic, with its tabs.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { topicPath } from "../api/client";
import { usePoll } from "../api/poll";
import type { PartitionRow, TopicDetails, TopicSettings } from "../api/types";
import { address, dlog, overview, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, rateText } from "../lib/format";
import { cleanupText, isProtected, PROTECTION, type TopicConfig } from "../lib/topic";
import { blockedBy, lacks, noController } from "../parts/dialog";
import { Action, Failed, Head, Panel, Tabs } from "../parts/layout";
import { type Column, Pager, Table } from "../parts/table";
import { Flag, Name, Num, Size } from "../parts/values";
import { ClientsTab } from "./clients";
import { GroupTable } from "./groups";
import { MoveDialog } from "./nodes/moves";
import { ProduceDialog } from "./records/produce";
import { RecordsTab } from "./records/tab";
import { SubjectLinks } from "./schemas/links";
import { TimelineTab } from "./timeline/tab";
import { DeleteDialog, GrowDialog } from "./topic-changes";
import { SettingsTab } from "./topic-settings";
import { TopicSize, TopicState } from "./topics";
import { TrimDialog } from "./trim";

const TABS = ["Records", "Timeline", "Partitions", "Groups", "Clients", "Settings"];
const PAGE_PARTITIONS = 100;
const CONFIG_INTERVAL_MS = 10_000;

interface TopicProps {
  topic: TopicDetails;
  /** Unknown without DESCRIBE_CONFIGS on the topic. */
  config?: TopicConfig;
}

function useConfig(topic: TopicDetails | undefined): TopicConfig | undefined {
  const path = topic && !topic.missing_rights.includes("DESCRIBE_CONFIGS") ? topicPath(topic.name, "/settings") : undefined;
  const { data } = usePoll<TopicSettings>(path, undefined, CONFIG_INTERVAL_MS);
  return path && data ? Object.fromEntries(data.settings.map(({ name, value }) => [name, value])) : undefined;
}

/** The reason why neither the topic nor its records can be deleted. */
function undeletable({ topic, config }: TopicProps): string | undefined {
  return lacks(topic.missing_rights, "DELETE", "topic") ?? (config && isProtected(config) ? "The topic is protected" : undefined);
}

export function TopicPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  const { data, failure } = usePoll<TopicDetails>(topicPath(name), { limit: 0 });
  const config = useConfig(data);
  const [isDeleting, setIsDeleting] = useState(false);
  const [isProducing, setIsProducing] = useState(false);
  return (
    <>
      <Head
        title={<Name of={name} />}
        facts={data && [<Facts key="facts" topic={data} config={config} />, <SubjectLinks key="subjects" topic={name} />]}
      >
        {data && (
          <Action
            isMain
            blocked={data.summary?.mirror ? "A mirror writes it" : lacks(data.missing_rights, "WRITE", "topic")}
            onClick={() => setIsProducing(true)}
          >
            Produce…
          </Action>
        )}
        {data && (
          <Action blocked={undeletable({ topic: data, config }) ?? noController()} onClick={() => setIsDeleting(true)}>
            Delete…
          </Action>
        )}
      </Head>
      <Failed action="Cannot show the topic" failure={failure} />
      {data && <Tabs label="Topic tabs" tabs={TABS.map((it) => [it, topicHref(name, it.toLowerCase())])} current={tab} />}
      {data && <Tab key={data.id} topic={data} config={config} tab={tab} />}
      {isProducing && <ProduceDialog topic={name} onClose={() => setIsProducing(false)} />}
      {isDeleting && <DeleteDialog name={name} shown={data} onClose={() => setIsDeleting(false)} />}
    </>
  );
}

function Facts({ topic: { name, summary, partition_count }, config }: TopicProps): JSX.Element {
  if (!summary) return <>{counted(partition_count, "partition")}</>;
  return (
    <>
      {counted(partition_count, "partition")} · {counted(summary.replicas, "replica")} · <TopicState topic={summary} /> · size{" "}
      <TopicSize topic={summary} />
      {summary.traffic && ` · ${rateText(summary.traffic.records_in)} records a second`}
      {config && ` · ${cleanupText(config)}`}
      {config &&
        isProtected(config) && [
          " · ",
          <a key="protection" href={topicHref(name, "settings", { filter: PROTECTION })}>
            protected from deletion
          </a>,
        ]}
    </>
  );
}

function Tab({ topic, config, tab }: TopicProps & { tab: string }): JSX.Element {
  if (tab === "partitions") return <PartitionsTab topic={topic} config={config} />;
  if (tab === "timeline") return <TimelineTab topic={topic} />;
  if (tab === "groups") return <GroupsTab name={topic.name} />;
  if (tab === "clients") return <ClientsTab name={topic.name} />;
  if (tab === "settings") return <SettingsTab topic={topic} />;
  return <RecordsTab topic={topic} config={config} />;
}

function InSync({ row }: { row: PartitionRow }): JSX.Element {
  const behind = row.replicas.filter((node) => !row.in_sync.includes(node));
  if (row.is_moving) return <>{row.in_sync.join(", ")} · moving</>;
  return behind.length === 0 ? <>all</> : <Flag>not node {behind.join(", ")}</Flag>;
}

const TIERED_COLUMNS: Column<PartitionRow>[] = [
  { title: "Local start", class: "number minor", cell: (row) => <Num of={row.local_start ?? row.start} /> },
  {
    title: "Local",
    class: "number minor",
    cell: (row) => <Size of={row.bytes && String(BigInt(row.bytes) - BigInt(row.offloaded_bytes ?? 0))} />,
  },
  {
    title: "Offloaded",
    class: "number minor",
    cell: (row) => <Size of={row.local_start == null ? row.bytes && "0" : row.offloaded_bytes} />,
  },
];

function PartitionsTab({ topic, config }: TopicProps): JSX.Element {
  const { name, missing_rights } = topic;
  useView(name, dlog("topic describe", [name]));
  const { data, source } = usePoll<TopicDetails>(topicPath(name), { after: address.value.query.after, limit: PAGE_PARTITIONS });
  const [dialog, setDialog] = useState<"grow" | "trim" | number>();
  const close = (): void => setDialog(undefined);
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
  if (data?.partitions.some((row) => row.local_start != null)) columns.push(...TIERED_COLUMNS);
  const move: Column<PartitionRow> = {
    title: "Change",
    class: "minor",
    cell: ({ partition }) => (
      <Action blocked={blockedBy("ALTER")} onClick={() => setDialog(partition)}>
        <span class="unseen">partition {partition}: </span>Move…
      </Action>
    ),
  };
  if (Number(overview.value?.node_count) > 1) columns.push(move);
  const tools = (
    <>
      <Action blocked={undeletable({ topic, config })} onClick={() => setDialog("trim")}>
        Delete records…
      </Action>
      <Action blocked={lacks(missing_rights, "ALTER", "topic") ?? noController()} onClick={() => setDialog("grow")}>
        Add partitions…
      </Action>
    </>
  );
  return (
    <Panel title="Partitions" tools={tools}>
      <Table label="Partitions" columns={columns} rows={data?.partitions ?? []} rowKey={(row) => row.partition} source={source} />
      {data && <Pager page={data.page} size={PAGE_PARTITIONS} />}
      {dialog === "grow" && <GrowDialog topic={topic} onClose={close} />}
      {dialog === "trim" && <TrimDialog name={name} onClose={close} />}
      {typeof dialog === "number" && <MoveDialog topic={name} partition={dialog} onClose={close} />}
    </Panel>
  );
}

function GroupsTab({ name }: { name: string }): JSX.Element {
  useView(name, dlog("group list"));
  return <GroupTable topic={name} />;
}
