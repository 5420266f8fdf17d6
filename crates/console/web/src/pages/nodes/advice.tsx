// What to do about a node that is down.

import type { JSX } from "preact";
import { usePoll } from "../../api/poll";
import type { RemovalPlan } from "../../api/types";
import { dlog, overview } from "../../frame/state";
import { sentence } from "../../lib/format";
import { blockedBy } from "../../parts/dialog";

const INTERVAL_MS = 5000;
const RUNBOOK = "docs/RUNBOOKS.md#replacing-a-node";

/** Suggests a removal only if the cluster would accept it and could finish it. */
export function DownAdvice({ node }: { node: number }): JSX.Element {
  const { controller, health } = overview.value ?? {};
  // Replicas are copied from their leader, so a removal cannot finish without one.
  const isPossible = !blockedBy("ALTER") && health?.without_leader === 0;
  const { data } = usePoll<RemovalPlan>(isPossible ? `nodes/${node}/removal` : undefined, undefined, INTERVAL_MS);
  // Until the controller has fenced the node, the plan assumes that it still serves.
  const plan = isPossible && !data?.is_serving ? data : undefined;
  const lead = "Restart it, or check its log. If it is permanently lost,";
  if (controller == null) return <>{`${lead} see docs/RUNBOOKS.md#no-controller.`}</>;
  if (plan?.is_leaving) return <>It is being removed.</>;
  if (plan && plan.refusal == null)
    return (
      <>
        {lead} run <code>{dlog("cluster remove", [String(node)])}</code>.
      </>
    );
  return (
    <>
      {lead} replace it: see {RUNBOOK}. {plan?.refusal && `It cannot be removed now. ${sentence(plan.refusal)}`}
    </>
  );
}
