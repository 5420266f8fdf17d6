// The dialog that sends copies of records to a topic, or dead letters back to their sources.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { usePlan } from "../../api/plan";
import { useOnce } from "../../api/poll";
import type { ShownRecord } from "../../api/types";
import { counted } from "../../lib/format";
import { type Change, ChangeDialog, Dialog, Field } from "../../parts/dialog";
import { Failed, Pick, Warning } from "../../parts/layout";
import { type Copy, copyId, MAX_RECORDS, type Progress, sendCopies } from "./copies";
import { hashOf, KeyHashOptions, withWarning, written } from "./produce";
import { type Options, type Plan, PlanSummary, planRedrive, planWith, redrive } from "./redrive";

const WAYS = [
  ["back", "Back to the source"],
  ["topic", "To one topic"],
] as const;

interface Props {
  topic: string;
  records: ShownRecord[];
  onDone: () => void;
  onClose: () => void;
}

/** The copies in the order of each partition. `placement` is a value of the field *Partition*. */
function copiesOf(records: ShownRecord[], target: string, placement: string): Copy[] {
  return records
    .toSorted((one, other) => one.partition - other.partition || Number(BigInt(one.offset) - BigInt(other.offset)))
    .map((record) => ({ record, target, partition: placement === "same" ? record.partition : undefined }));
}

function optionsOf(placement: string, ignoresHistory: boolean): Options {
  const partitioner = placement === "key" ? "murmur2" : hashOf(placement);
  return { partitioner, keeps_partition: placement === "same", ignores_history: ignoresHistory };
}

function report(copies: Copy[], target: string, { sent, warning }: Progress): string {
  const count = copies.filter((it) => sent.has(copyId(it))).length;
  const part = count < copies.length ? `Cancelled: ${count} of ` : "";
  return withWarning(`${part}${counted(copies.length, "record")} sent to ${target}.`, warning);
}

export function SendDialog(props: Props): JSX.Element {
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);
  const progress = useMemo((): Progress => ({ sent: new Set(), stop: closed.signal }), []);
  const { data, failure } = useOnce(() => planRedrive(props.topic, props.records, closed.signal), []);
  const title = `Send ${counted(props.records.length, "record")}`;
  const [isSkipped, setIsSkipped] = useState(false);
  if (data || isSkipped) return <SendForm {...props} title={title} plan={isSkipped ? undefined : data} progress={progress} />;
  return (
    <Dialog title={title} onClose={props.onClose}>
      <div>{failure ? <Failed action="Cannot read the headers" failure={failure} /> : "Reading the headers…"}</div>
      <footer>
        <button type="button" onClick={() => setIsSkipped(true)}>
          Skip, and copy to a topic
        </button>
      </footer>
    </Dialog>
  );
}

interface FormProps extends Props {
  title: string;
  /** Without a plan, records can only be copied. */
  plan?: Plan;
  progress: Progress;
}

function SendForm({ topic, records, title, plan, progress, onDone, onClose }: FormProps): JSX.Element {
  const hasSources = plan !== undefined && plan.report.without_source < records.length;
  const [way, setWay] = useState<"back" | "topic">(hasSources ? "back" : "topic");
  const [ignoresHistory, setIgnoresHistory] = useState(false);
  const [backPlacement, setBackPlacement] = useState("source");
  // Other options need their own plan. Without a readable history, only a plan that ignores it can be made.
  const isFirstPlan = backPlacement === "source" && (!ignoresHistory || Boolean(plan?.historyFailure));
  const planned = optionsOf(backPlacement, ignoresHistory || Boolean(plan?.historyFailure));
  const other = usePlan(async (stop) => (isFirstPlan ? undefined : planWith(topic, records, planned, stop)), [planned]);
  const backReport = isFirstPlan ? plan?.report : other.plan;
  const canSendBack = Boolean(backReport?.sent.length) && (ignoresHistory || !plan?.historyFailure);
  // The form shows the progress after each attempt.
  const [sentCount, setSentCount] = useState(0);
  const finish = (targets: string[]): void => {
    if (targets.includes(topic)) written.value++;
    onDone();
  };
  const prepare = (given: (name: string) => string): Change => {
    const placement = given("partition");
    if (way === "back" && backReport) {
      return redrive(topic, records, optionsOf(backPlacement, ignoresHistory), () =>
        finish(backReport.sent.map((it) => it.topic)),
      );
    }
    const target = given("topic").trim();
    const copies = copiesOf(records, target, placement);
    return {
      send: () => sendCopies(topic, copies, progress, hashOf(placement)).finally(() => setSentCount(progress.sent.size)),
      isMade: () => Promise.reject(new Error("A copy cannot be distinguished from an identical record.")),
      done: () => {
        finish([target]);
        return report(copies, target, progress);
      },
    };
  };
  return (
    <ChangeDialog title={title} submit="Send" isBlocked={way === "back" && !canSendBack} prepare={prepare} onClose={onClose}>
      {hasSources && (
        <div class="row">
          <Pick label="Target" options={WAYS} value={way} onPick={setWay} />
        </div>
      )}
      {way === "back" && plan ? (
        <>
          <Failed action="Cannot compute the plan" failure={other.failure} />
          {backReport && <PlanSummary report={backReport} historyFailure={plan.historyFailure} />}
          {ignoresHistory && plan.report.already_sent > 0 && (
            <Warning>This duplicates {counted(plan.report.already_sent, "record")} that an earlier redrive has sent.</Warning>
          )}
          <label class="row">
            <input type="checkbox" checked={ignoresHistory} onChange={() => setIgnoresHistory(!ignoresHistory)} />
            Ignore the history, and also send dead letters that were already sent
          </label>
        </>
      ) : (
        <Field label="Topic">
          <input name="topic" required autocomplete="off" autocapitalize="none" />
        </Field>
      )}
      <Field label="Partition">
        <select
          key={way}
          name="partition"
          value={way === "back" ? backPlacement : undefined}
          onChange={(event) => way === "back" && setBackPlacement(event.currentTarget.value)}
        >
          {way === "back" && <option value="source">The original one, if a header specifies it</option>}
          <KeyHashOptions />
          <option value="same">The same number as here</option>
        </select>
      </Field>
      <small>
        The copies have the same keys, values and headers, and a new timestamp. The originals are kept.
        {way === "back" && " The copies lose __dlq.errors.* and Spring's retry headers."}
      </small>
      {records.some((it) => it.uncommitted) && (
        <Warning>Some records are not committed. Their copies will be visible to all consumers.</Warning>
      )}
      {way === "topic" && sentCount > 0 && (
        <Warning>
          {counted(sentCount, "record")} sent so far. Another attempt continues there, and may repeat up to {MAX_RECORDS}.
        </Warning>
      )}
    </ChangeDialog>
  );
}
