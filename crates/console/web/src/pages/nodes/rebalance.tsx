// Moves replicas until all nodes have about the same number. The controller makes 50 moves at a time, and this tab asks for the next.

import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, Failure, read } from "../../api/client";
import { usePlan } from "../../api/plan";
import type { NodeList, NodeRow, Rebalance, RebalanceStep } from "../../api/types";
import { dlog, notice } from "../../frame/state";
import { counted, sentence, whole } from "../../lib/format";
import { type Change, ChangeDialog } from "../../parts/dialog";
import { Failed } from "../../parts/layout";
import { type Column, Table } from "../../parts/table";

const STEP_PAUSE_MS = 1000;

/** Stops the rebalance that this tab drives; `undefined` without one. */
export const rebalancing = signal<AbortController | undefined>(undefined);

function step(body: Rebalance): Promise<RebalanceStep> {
  return change<RebalanceStep>("POST", "moves/rebalance", { body });
}

/** A step does no harm when it is repeated. It continues in a hidden tab. */
async function drive(): Promise<void> {
  rebalancing.value?.abort();
  const stop = new AbortController();
  rebalancing.value = stop;
  stop.signal.addEventListener("abort", () => (rebalancing.value = undefined));
  while (!stop.signal.aborted) {
    try {
      if ((await step({})).is_done) {
        notice.value = "The serving nodes have about the same number of replicas.";
        stop.abort();
      }
    } catch (error) {
      const failure = Failure.of(error);
      if (!failure.isTemporary && failure.code !== "uncertain") {
        notice.value = `The rebalance has stopped. ${sentence(failure.message)}`;
        stop.abort();
      }
    }
    await new Promise((done) => setTimeout(done, STEP_PAUSE_MS));
  }
}

function takesPart(node: NodeRow): boolean {
  return node.state === "serving" && node.condition?.state !== "degraded" && !node.is_leaving;
}

export function RebalanceDialog({ onClose }: { onClose: () => void }): JSX.Element {
  const [conflicts, setConflicts] = useState(0);
  const { plan, failure } = usePlan((signal) => read<NodeList>("nodes", { signal }), [conflicts]);
  const nodes = plan?.nodes ?? [];
  const counts = nodes.filter(takesPart).map((node) => node.replicas);
  const mean = counts.reduce((sum, count) => sum + count, 0) / counts.length;
  const moves = counts.reduce((sum, count) => sum + Math.max(0, count - Math.ceil(mean)), 0);
  const columns: Column<NodeRow>[] = [
    { title: "Node", cell: (node) => `node ${node.id}` },
    { title: "Replicas", class: "number", cell: (node) => whole(node.replicas) },
    { title: "Afterwards", class: "number", cell: (node) => (takesPart(node) ? `about ${whole(mean)}` : "left out") },
  ];
  const prepare = (): Change => ({
    send: () => step({ expected: Object.fromEntries(nodes.map((node) => [node.id, node.replicas])) }),
    // The following steps make up for a lost one.
    isMade: async () => true,
    done: () => {
      void drive();
      return "The rebalance has begun.";
    },
  });
  return (
    <ChangeDialog
      title="Rebalance"
      submit="Rebalance"
      isBlocked={!plan}
      prepare={prepare}
      command={() => dlog("cluster rebalance")}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Failed action="Cannot compute the plan" failure={failure} />
      {plan && (
        <p>
          {moves === 0 ? (
            <b>Few replicas or none will move.</b>
          ) : (
            <>
              This moves <b>about {counted(moves, "replica")}</b>, 50 at a time.
            </>
          )}{" "}
          It counts replicas, not bytes. Further moves begin only while this tab is open.
        </p>
      )}
      {plan && <Table label="Plan" columns={columns} rows={nodes} rowKey={(node) => node.id} />}
    </ChangeDialog>
  );
}
