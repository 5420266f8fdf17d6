// The dialogs that remove a node, and cancel that.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read, readIfExists } from "../../api/client";
import { usePlan } from "../../api/plan";
import type { Removal, RemovalPlan } from "../../api/types";
import { dlog, session } from "../../frame/state";
import { counted, listed, sentence } from "../../lib/format";
import { type Change, ChangeDialog } from "../../parts/dialog";
import { Failed, Warning } from "../../parts/layout";

interface Props {
  node: number;
  onClose: () => void;
}

export function RemoveDialog({ node, onClose }: Props): JSX.Element {
  const path = `nodes/${node}/removal`;
  const [conflicts, setConflicts] = useState(0);
  const { plan, failure } = usePlan((signal) => read<RemovalPlan>(path, { signal }), [conflicts]);
  const body: Removal = { replicas: plan?.replicas ?? 0 };
  const prepare = (): Change => ({
    send: () => change("POST", path, { body }),
    isMade: async () => (await readIfExists<RemovalPlan>(path))?.is_leaving !== false,
    done: () => `The removal of node ${node} has begun. Its process can be stopped when it has left this list.`,
  });
  const isBlocked = !plan || plan.is_leaving || plan.refusal != null;
  return (
    <ChangeDialog
      title={`Remove node ${node}`}
      submit="Remove"
      isDangerous
      isBlocked={isBlocked}
      prepare={prepare}
      command={() => (isBlocked ? undefined : dlog("cluster remove", [String(node)]))}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Failed action="Cannot compute the plan" failure={failure} />
      {plan && <Plan node={node} plan={plan} />}
    </ChangeDialog>
  );
}

function Plan({ node, plan }: { node: number; plan: RemovalPlan }): JSX.Element {
  if (plan.is_leaving) return <p>Node {node} is already being removed.</p>;
  return (
    <>
      <p>
        Other nodes copy its <b>{counted(plan.replicas, "replica")}</b>, 50 at a time. Then it leaves the cluster. Clients keep
        working.
      </p>
      {plan.only_copy_count > 0 && (
        <Warning>
          It has the only copy of {listed(plan.only_copies, plan.only_copy_count)}. It must run until the removal is complete.
        </Warning>
      )}
      {node === session.value?.node && (
        <Warning>
          This node serves the console that you are using. Open another node's console to watch the removal finish.
        </Warning>
      )}
      {plan.refusal != null && <p class="note bad">The node cannot be removed now. {sentence(plan.refusal)}</p>}
    </>
  );
}

export function KeepDialog({ node, onClose }: Props): JSX.Element {
  const path = `nodes/${node}/removal`;
  const prepare = (): Change => ({
    send: () => change("DELETE", path),
    isMade: async () => (await readIfExists<RemovalPlan>(path))?.is_leaving === false,
    done: () => `Node ${node} stays.`,
  });
  return (
    <ChangeDialog
      title={`Keep node ${node}`}
      submit="Keep the node"
      prepare={prepare}
      command={() => dlog("cluster remove", [String(node)], { "--cancel": true })}
      onClose={onClose}
    >
      <p>Moves that have begun continue, and moved replicas stay where they are. A rebalance gives the node its share again.</p>
    </ChangeDialog>
  );
}
