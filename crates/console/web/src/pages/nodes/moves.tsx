// The partitions that are moving, the progress of removals, and the dialog that moves one partition.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read, topicPath } from "../../api/client";
import { usePlan } from "../../api/plan";
import { usePoll } from "../../api/poll";
import type { Leaving, MoveList, MoveRow, PartitionMove, PartitionRow, TopicDetails } from "../../api/types";
import { address, dlog, useView } from "../../frame/state";
import { topicHref } from "../../lib/address";
import { counted, sizeText, whole } from "../../lib/format";
import { partitionsOf } from "../../lib/shell";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Failed, Head, Panel, Warning } from "../../parts/layout";
import { type Column, Pager, Table } from "../../parts/table";
import { rebalancing } from "./rebalance";
import { KeepDialog } from "./removal";

const PAGE_ROWS = 100;
const PROGRESS_INTERVAL_MS = 1000;

function nodesText(nodes: number[]): string {
  return nodes.length === 0 ? "none" : `node ${nodes.join(", ")}`;
}

function Removal({ leaving: { node, replicas, total }, onKeep }: { leaving: Leaving; onKeep: () => void }): JSX.Element {
  const all = Math.max(total ?? 0, replicas);
  return (
    <div class="note row">
      <span>
        <b>Node {node} is being removed.</b>{" "}
        {total == null
          ? `${counted(replicas, "replica")} left.`
          : `${whole(all - replicas)} of ${counted(all, "replica")} moved.`}
      </span>
      <progress class="grow" aria-label={`Removal of node ${node}`} value={all - replicas} max={Math.max(1, all)} />
      <Action blocked={blockedBy("ALTER")} onClick={onKeep}>
        Keep…
      </Action>
    </div>
  );
}

/** The removals and the rebalance that are in progress. */
export function Progress(): JSX.Element {
  const { data } = usePoll<MoveList>("moves", { limit: 0 }, PROGRESS_INTERVAL_MS);
  const [kept, setKept] = useState<number>();
  return (
    <>
      {data?.leaving.map((it) => (
        <Removal key={it.node} leaving={it} onKeep={() => setKept(it.node)} />
      ))}
      {data && data.awaited_nodes.length > 0 && (
        <Warning>
          Moves wait for {nodesText(data.awaited_nodes)}. Start it, or remove it so that other nodes take its place.
        </Warning>
      )}
      {rebalancing.value && (
        <p class="note row">
          <span class="grow">
            <b>Rebalancing.</b> {data && `${counted(data.page.total, "partition")} moving.`} Keep this tab open.
          </span>
          <button type="button" onClick={() => rebalancing.value?.abort()}>
            Stop
          </button>
        </p>
      )}
      {kept !== undefined && <KeepDialog node={kept} onClose={() => setKept(undefined)} />}
    </>
  );
}

export function MovesTab({ tabs }: { tabs: JSX.Element }): JSX.Element {
  useView("Moves", dlog("cluster status"));
  const { data, source, failure } = usePoll<MoveList>("moves", { after: address.value.query.after, limit: PAGE_ROWS });
  const [edited, setEdited] = useState<MoveRow>();
  const columns: Column<MoveRow>[] = [
    {
      title: "Partition",
      class: "title",
      cell: (it) => (
        <a class="open" href={topicHref(it.topic, "partitions")}>
          {it.topic} · {it.partition}
        </a>
      ),
    },
    { title: "To", cell: (it) => nodesText(it.adding) },
    { title: "From", cell: (it) => nodesText(it.removing) },
    { title: "Still copying", class: "wide", cell: (it) => nodesText(it.adding.filter((node) => !it.in_sync.includes(node))) },
    {
      title: "Change",
      class: "minor",
      cell: (it) => (
        <Action blocked={blockedBy("ALTER")} onClick={() => setEdited(it)}>
          Change…
        </Action>
      ),
    },
  ];
  const count = data?.page.total;
  return (
    <>
      <Head
        title={count === undefined ? "Moves" : count === 0 ? "No partition is moving." : `${counted(count, "partition")} moving.`}
        facts="Old replicas stay until the new ones are in sync."
      />
      {tabs}
      <Failed action="Cannot list the moves" failure={failure} />
      <Progress />
      <Panel>
        <Table
          label="Moves"
          columns={columns}
          rows={data?.moves ?? []}
          rowKey={(it) => `${it.topic} ${it.partition}`}
          source={source}
          empty={data && "To reassign a partition, open the Partitions tab of its topic."}
        />
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
      {edited && <MoveDialog topic={edited.topic} partition={edited.partition} onClose={() => setEdited(undefined)} />}
    </>
  );
}

/** Reads `2, 3, 4`. No text cancels a move. */
function parseNodes(text: string): number[] | null {
  const words = text.split(/[\s,;]+/).filter(Boolean);
  if (words.some((word) => !/^\d{1,9}$/.test(word))) throw new Error("Enter the node ids, such as 2, 3, 4.");
  return words.length === 0 ? null : words.map(Number);
}

export function MoveDialog({
  topic,
  partition,
  onClose,
}: {
  topic: string;
  partition: number;
  onClose: () => void;
}): JSX.Element {
  const [conflicts, setConflicts] = useState(0);
  const current = async (): Promise<PartitionRow | undefined> =>
    (await read<TopicDetails>(topicPath(topic), { query: { after: partition, limit: 1 } })).partitions[0];
  const { plan, failure } = usePlan(current, [conflicts]);
  const prepare = (field: (name: string) => string): Change => {
    const body: PartitionMove = { topic, partition, expected: plan?.replicas ?? [], replicas: parseNodes(field("nodes")) };
    return {
      send: () => change("POST", "moves", { body }),
      isMade: async () => {
        const now = await current();
        return body.replicas ? String(now?.replicas) !== String(body.expected) : now?.is_moving === false;
      },
      done: () =>
        body.replicas
          ? `${topic} · ${partition} moves to ${nodesText(body.replicas)}.`
          : `The move of ${topic} · ${partition} is cancelled.`,
    };
  };
  const command = (field: (name: string) => string): string | undefined => {
    const to = parseNodes(field("nodes"))?.join(",");
    return to || plan?.is_moving
      ? dlog("topic move", [partitionsOf(topic, [partition])], { "--to": to, "--cancel": !to })
      : undefined;
  };
  return (
    <ChangeDialog
      title={`Move ${topic} · ${partition}`}
      submit="Move"
      isBlocked={!plan}
      prepare={prepare}
      command={command}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Failed action="Cannot compute the plan" failure={failure} />
      <p aria-live="polite">
        {plan && `Its replicas are on ${nodesText(plan.replicas)}${plan.is_moving ? ", and it is moving" : ""}.`}
        {plan?.bytes != null && ` Each new replica copies ${sizeText(plan.bytes)}.`}
      </p>
      <Field
        label="New nodes"
        hint={`One for each replica, such as 2, 3, 4. The first is the preferred leader.${plan?.is_moving ? " Empty cancels the move." : ""}`}
      >
        <input name="nodes" required={!plan?.is_moving} autocomplete="off" />
      </Field>
    </ChangeDialog>
  );
}
