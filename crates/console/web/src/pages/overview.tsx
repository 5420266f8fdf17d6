import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import type { Overview, Problem, Tolerance, TopicRow } from "../api/types";
import { history } from "../frame/history";
import { dlog, overview, session, useView } from "../frame/state";
import { groupHref } from "../lib/address";
import { counted, durationText, rateText, sizeText, whole } from "../lib/format";
import { ownTopicCount } from "../lib/topic";
import { Head, Panel } from "../parts/layout";
import { Plot, SpanPick, Sparkline } from "../parts/plot";
import { type Column, Table } from "../parts/table";
import { Lag, Name, Rate } from "../parts/values";
import { LastEvents } from "./events";
import { FirstMinute } from "./first-minute";
import { LatencyPlot } from "./latency";
import { DiskUse, NodeState, safetyText } from "./nodes/list";
import { findingCount, Problems } from "./problems";
import { TOPIC_COLUMNS, visibilityText } from "./topics";

const SINCE_OPENED: Column<TopicRow> = {
  title: "Trend",
  class: "minor",
  cell: (topic) => <Sparkline points={history.value.topics.get(topic.name) ?? []} />,
};

export function OverviewPage(): JSX.Element {
  const totals = overview.value;
  // The first minute stays on the screen when its topic appears. A user may also see no topic because of missing rights.
  const isNew = useRef<boolean | undefined>(undefined);
  if (!totals) return <Head title="Overview" />;
  isNew.current ??= ownTopicCount(totals) === 0 && !session.value?.user;
  const isFirstMinute = isNew.current && ownTopicCount(totals) <= 1 && totals.problems.every(allowsFirstMinute);
  return isFirstMinute ? <FirstMinute totals={totals} /> : <Cluster totals={totals} />;
}

/** The commands of the first minute work despite a warning, such as the one for a laptop's disk above the alert level. */
function allowsFirstMinute(problem: Problem): boolean {
  return problem.kind === "configuration" || (problem.kind === "disk" && !problem.disk.is_full);
}

function nodesAre(nodes: number[], state: string): string | false {
  return nodes.length > 0 && (nodes.length === 1 ? `Node ${nodes[0]} is ${state}.` : `Nodes ${nodes.join(", ")} are ${state}.`);
}

/** The cause comes before its effects. The findings below it have the numbers of partitions. */
function headline(totals: Overview): string {
  const { controller, health, problems } = totals;
  const down = problems.flatMap((it) => (it.kind === "node_down" ? [it.node] : []));
  const sick = problems.flatMap((it) => (it.kind === "node_condition" && it.condition.sign ? [it.node] : []));
  const cause = nodesAre(down, "down") || nodesAre(sick, "unhealthy");
  const effect =
    (controller == null && "No controller has a majority.") ||
    (health.without_leader > 0 && "Some partitions have no leader.") ||
    (health.below_minimum > 0 && "Some partitions refuse writes.") ||
    (cause && "All partitions have a leader.") ||
    (health.under_replicated > 0 && "Some replicas are not in sync.") ||
    "All partitions are in sync.";
  const outages = problems.filter((it) => it.kind === "unavailable");
  const services = new Intl.ListFormat("en-GB").format(outages.map((it) => it.service));
  const unavailable =
    services && `${outages.every((it) => it.partitions === it.total) ? "All" : "Some"} ${services} are unavailable.`;
  const count = cause ? 0 : findingCount(totals);
  return [cause, effect, unavailable, count > 0 && `${counted(count, "problem")} need${count === 1 ? "s" : ""} attention.`]
    .filter(Boolean)
    .join(" ");
}

function toleranceText({ failures, quorum_failures, weakest_partition }: Tolerance): string {
  const limit = failures < quorum_failures ? `, limited by ${weakest_partition ?? "a partition"}` : "";
  return `tolerates ${failures === 0 ? "no node failure" : counted(failures, "node failure")}${limit}`;
}

/** The problems and the nodes count internal topics, so the totals include them too. */
function withInternal(ofUsers: number, internal: number, noun: string): string {
  return internal > 0 ? `${counted(ofUsers + internal, noun)} (${whole(internal)} internal)` : counted(ofUsers, noun);
}

function Cluster({ totals }: { totals: Overview }): JSX.Element {
  useView("Overview", dlog("cluster status"));
  const { name, traffic, size, groups } = TOPIC_COLUMNS;
  const columns = [name, traffic, SINCE_OPENED, size, groups].map((column) => ({ ...column, sort: undefined }));
  const counts = [
    counted(totals.node_count, "node"),
    withInternal(totals.topic_count, totals.internal_topic_count, "topic"),
    withInternal(totals.partition_count, totals.internal_partition_count, "partition"),
  ];
  const safety = [
    totals.tolerance && toleranceText(totals.tolerance),
    totals.node_count === totals.nodes.length && safetyText(totals.nodes),
  ];
  return (
    <>
      <Head title={headline(totals)} facts={[...counts, ...safety].filter(Boolean).join(" · ")}>
        <SpanPick />
      </Head>
      <div class="columns">
        <div class="stack">
          <Problems totals={totals} />
          <Plots totals={totals} />
          <Panel title="Busiest topics and their groups" tools={<a href="#/topics">All topics</a>}>
            <Table
              label="Busiest topics"
              columns={columns}
              rows={totals.busiest}
              rowKey={(it) => it.name}
              empty="No topics are visible to you."
            />
          </Panel>
        </div>
        <div class="stack">
          <Panel title="Nodes, with internal topics" tools={<a href="#/nodes">All {totals.node_count}</a>}>
            {totals.nodes.map((node) => (
              <div key={node.id} class="item">
                <div class="row">
                  <b>node {node.id}</b>
                  <span class="grow dim">
                    <NodeState node={node} />
                  </span>
                  <span class="dim">leads {whole(node.leads)}</span>
                </div>
                <DiskUse node={node} />
              </div>
            ))}
          </Panel>
          <LastEvents />
        </div>
      </div>
      {visibilityText() && <p class="dim">{visibilityText()}</p>}
    </>
  );
}

function Plots({ totals }: { totals: Overview }): JSX.Element {
  const { traffic, highest_lag: group } = totals;
  const bytes = traffic && `${sizeText(traffic.bytes_out)}/s out`;
  const groupLink = group && (
    <a href={groupHref(group.id)}>
      <Name of={group.id} />
    </a>
  );
  return (
    <div class="plots">
      <Plot title="Records" aside={bytes} history={["history/traffic"]} points={history.value.records} text={rateText}>
        <Rate of={traffic?.records_in} /> <small>{traffic && `a second, ${sizeText(traffic.bytes_in)}/s in`}</small>
      </Plot>
      <LatencyPlot />
      <Plot
        title="Highest lag"
        isLag
        aside={groupLink}
        history={[group ? "group/history" : undefined, { id: group?.id }]}
        points={history.value.lag}
        text={durationText}
      >
        {group ? <Lag of={group.lag} /> : <small>{totals.has_all_groups ? "no groups" : "unknown"}</small>}
        {group?.lag && (totals.groups_unmeasured > 0 || !totals.has_all_groups) && <small> · some are unknown</small>}
      </Plot>
    </div>
  );
}
