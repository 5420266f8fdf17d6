// The last failover: its steps, and the partitions on each node.

import type { JSX } from "preact";
import { now } from "../../api/client";
import { usePoll } from "../../api/poll";
import type { FailoverSteps, LastFailover, Long, NodePartitions } from "../../api/types";
import { address, curl, useView, zone } from "../../frame/state";
import { counted, durationText, whole } from "../../lib/format";
import { timeText } from "../../lib/time";
import { Failed, Frozen, Head, Panel } from "../../parts/layout";
import { LatencyPlot } from "../latency";

const INTERVAL_MS = 1000;
const COLUMNS = 30;
const MAX_SQUARES = 420;
const MAX_NODES = 24;
const KINDS = [
  ["leader", "leader"],
  ["new-leader", "new leader"],
  ["in-sync", "in sync"],
  ["behind", "not in sync"],
] as const;

const BEGINNINGS: Record<string, [string, string]> = {
  node_ended: ["has exited", "Its port refuses connections."],
  node_silent: ["stops responding", "This is the time of its last response to the controller."],
  node_stopping: ["begins to stop", "It hands over its partitions."],
  node_restarted: ["has restarted", "The controller had not noticed the outage, so the time of the failure is unknown."],
  node_fenced: ["is lost", "The time is unknown."],
};

interface Step {
  title: string;
  text?: string;
  atMs?: Long | null;
}

/** The steps that have happened, in their order, and then those that are still to come. */
function stepsOf(it: FailoverSteps, own: NodePartitions | undefined): Step[] {
  const [verb, text] = BEGINNINGS[it.cause] ?? [];
  const isAway = it.serves_ms == null && it.removed_ms == null;
  const node = `Node ${it.node}`;
  const steps: (Step | false)[] = [
    { title: `${node} ${verb}`, text, atMs: it.began_ms },
    it.fenced_ms != null && {
      title: `${node} is marked as down`,
      text: `The controller${it.controller == null ? "" : `, node ${it.controller},`} takes node ${it.node} out of service.`,
      atMs: it.fenced_ms,
    },
    it.moved > 0 && { title: "New leaders", text: `For ${counted(it.moved, "partition")}.`, atMs: it.new_leaders_ms },
    it.started_ms != null && { title: `${node} has restarted`, text: "It opens its logs.", atMs: it.started_ms },
    it.removed_ms != null && { title: `${node} has left the cluster`, atMs: it.removed_ms },
    (isAway || it.serves_ms != null) && { title: `${node} serves again`, atMs: it.serves_ms },
    own !== undefined && {
      title: `${node} is in sync`,
      text: `${whole(own.in_sync)} of ${counted(own.replicas, "replica")}.`,
      atMs: it.in_sync_ms,
    },
    own !== undefined && it.moved > 0 && { title: `${node} leads again`, atMs: it.leads_ms },
  ];
  const order = (step: Step): number => Number(step.atMs ?? Number.MAX_SAFE_INTEGER);
  return steps.filter((step) => step !== false).sort((one, other) => order(one) - order(other));
}

function headline(it: FailoverSteps, own: NodePartitions | undefined): string {
  if (!own) return `Node ${it.node} has left the cluster.`;
  const since = (endMs: number): string => durationText(endMs - Number(it.began_ms));
  const isRestart = it.cause === "node_restarted";
  if (it.serves_ms == null)
    return `Node ${it.node} ${it.started_ms == null && !isRestart ? `has been down for ${since(now())}` : "is starting"}.`;
  if (it.in_sync_ms == null) return `Node ${it.node} is catching up. ${Math.floor((own.in_sync / own.replicas) * 100)}% in sync.`;
  return `Node ${it.node} ${isRestart ? "has restarted" : `was down for ${since(Number(it.serves_ms))}`}, and is in sync again.`;
}

function Steps({ steps }: { steps: Step[] }): JSX.Element {
  const firstMs = Number(steps[0]?.atMs);
  const after = (ms: number): string => (ms < 1000 ? `${ms} ms` : durationText(ms));
  return (
    <ol class="steps" aria-label="Steps">
      {steps.map(({ title, text, atMs }, at) => (
        <li key={at} class={atMs == null ? "open-step" : undefined}>
          <code class="dim">
            {atMs == null ? "not yet" : timeText(Number(atMs), zone.value, now())}
            {atMs != null && at > 0 && ` +${after(Number(atMs) - firstMs)}`}
          </code>
          <b>{title}</b>
          <span class="dim">{text}</span>
        </li>
      ))}
    </ol>
  );
}

/** One square for `size` replicas. The kinds follow each other in the order of `KINDS`. */
function Squares({ node, size, rows }: { node: NodePartitions; size: number; rows: number }): JSX.Element {
  const ends = [node.leads - node.new_leads, node.leads, node.in_sync, node.replicas].map((count) => Math.ceil(count / size));
  const square = (at: number): string => `M${(at % COLUMNS) * 10 + 1} ${Math.floor(at / COLUMNS) * 10 + 1}h8v8h-8z`;
  const path = (from = 0, to = 0): string =>
    Array.from({ length: Math.max(0, to - from) }, (_, at) => square(from + at)).join("");
  return (
    <svg class="squares" viewBox={`0 0 ${COLUMNS * 10} ${rows * 10}`} aria-hidden="true">
      {KINDS.map(([kind], at) => (
        <path key={kind} class={kind} d={path(ends[at - 1], ends[at])} />
      ))}
    </svg>
  );
}

function Nodes({ nodes }: { nodes: NodePartitions[] }): JSX.Element {
  const most = Math.max(1, ...nodes.map((node) => node.replicas));
  const size = Math.ceil(most / MAX_SQUARES);
  return (
    <div>
      <div class="plots">
        {nodes.slice(0, MAX_NODES).map((node) => (
          <Panel key={node.node} title={`node ${node.node}`}>
            <div class="item">
              <Squares node={node} size={size} rows={Math.ceil(most / size / COLUMNS)} />
              <p>
                Leader of {whole(node.leads)}
                {node.new_leads > 0 && `, ${whole(node.new_leads)} of them new`}
              </p>
              <p class="dim">
                In sync in {whole(node.in_sync)} of {whole(node.replicas)}
              </p>
            </div>
          </Panel>
        ))}
      </div>
      <p class="row legend dim">
        {KINDS.map(([kind, title]) => (
          <span key={kind}>
            <svg class="icon squares" viewBox="0 0 16 16" aria-hidden="true">
              <path class={kind} d="M3 3h10v10H3z" />
            </svg>{" "}
            {title}
          </span>
        ))}
        <span class="grow number">
          a square is {counted(size, "partition")}
          {nodes.length > MAX_NODES && ` · ${MAX_NODES} of ${nodes.length} nodes`}
        </span>
      </p>
    </div>
  );
}

export function FailoverTab({ tabs }: { tabs: JSX.Element }): JSX.Element {
  useView("Failover", curl("failover"));
  const { data, failure } = usePoll<LastFailover>("failover", { node: address.value.query.node }, INTERVAL_MS);
  const { failover, without_leader: leaderless = 0 } = data ?? {};
  const own = data?.nodes.find((it) => it.node === failover?.node);
  const marks = [
    [failover?.began_ms, "down"],
    [failover?.serves_ms, "back"],
  ].flatMap(([ms, label]): [number, string][] => (ms == null ? [] : [[Number(ms), `node ${failover?.node} ${label}`]]));
  return (
    <>
      <Head
        title={failover ? headline(failover, own) : data ? "No failover is recorded." : "Failover"}
        facts={
          data && (leaderless > 0 ? `${counted(leaderless, "partition")} without a leader.` : "All partitions have a leader.")
        }
      />
      {tabs}
      <Frozen />
      <Failed action="Cannot show the failover" failure={failure} />
      <div class="stack">
        {failover && <Steps steps={stepsOf(failover, own)} />}
        {data && <Nodes nodes={data.nodes} />}
        <LatencyPlot marks={marks} />
      </div>
    </>
  );
}
