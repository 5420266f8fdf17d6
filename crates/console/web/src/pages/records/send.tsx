// The dialog that sends copies of records to a topic, or dead letters back to their sources.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { useOnce } from "../../api/poll";
import type { ShownRecord } from "../../api/types";
import { counted, listed } from "../../lib/format";
import { type Change, ChangeDialog, Dialog, Field } from "../../parts/dialog";
import { Failed, Pick, Warning } from "../../parts/layout";
import { byTarget, type Copy, copyId, MAX_RECORDS, type Progress, sendCopies } from "./copies";
import { type Letter, lettersOf } from "./letters";
import { hashOf, KeyHashOptions, withWarning, written } from "./produce";

const WAYS = [
  ["back", "Back to the source"],
  ["topic", "To one topic"],
] as const;
/** The topics that the report of a success names. */
const MAX_NAMED_TOPICS = 5;
/** The reasons that the dialog lists for letters that cannot go back. */
const MAX_REFUSALS = 5;

interface Props {
  topic: string;
  records: ShownRecord[];
  onDone: () => void;
  onClose: () => void;
}

/** `placement` is a value of the field *Partition*. Without `topic`, the letters that can go back go to their source. */
function copiesOf(letters: Letter[], placement: string, topic?: string): Copy[] {
  return letters.flatMap((letter) => {
    const { record, source, refusal } = letter;
    const target = topic ?? (refusal ? undefined : source?.topic);
    const partition = { same: record.partition, source: source?.partition }[placement];
    return target === undefined ? [] : [{ ...letter, target, partition }];
  });
}

function report(copies: Copy[], { sent, warning }: Progress): string {
  const count = copies.filter((it) => sent.has(copyId(it))).length;
  const targets = byTarget(copies).map(([target]) => target);
  const part = count < copies.length ? `Cancelled: ${count} of ` : "";
  const names = listed(targets.slice(0, MAX_NAMED_TOPICS), targets.length);
  return withWarning(`${part}${counted(copies.length, "record")} sent to ${names}.`, warning);
}

export function SendDialog(props: Props): JSX.Element {
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);
  const progress = useMemo((): Progress => ({ sent: new Set(), stop: closed.signal }), []);
  const { data, failure } = useOnce(() => lettersOf(props.topic, props.records, closed.signal), []);
  const title = `Send ${counted(props.records.length, "record")}`;
  if (data) return <SendForm {...props} title={title} letters={data} progress={progress} />;
  return (
    <Dialog title={title} onClose={props.onClose}>
      <div>{failure ? <Failed action="Cannot read the headers" failure={failure} /> : "Reading the headers…"}</div>
    </Dialog>
  );
}

function Sources({ letters }: { letters: Letter[] }): JSX.Element {
  const copies = copiesOf(letters, "source");
  const count = (has: (letter: Letter) => unknown): number => letters.filter(has).length;
  const [originals, delays, unknown] = [count((it) => it.original), count((it) => it.delayHeader), count((it) => !it.source)];
  const refusals = [...new Set(letters.flatMap((it) => it.refusal ?? []))];
  return (
    <>
      <div class="well">
        {byTarget(copies).map(([target, own]) => (
          <p key={target}>
            {counted(own.length, "record")} to <b class="name">{target}</b>
          </p>
        ))}
        {copies.length === 0 && <p>No record can be sent back.</p>}
        {originals > 0 && <p class="dim">Read from the source offset: {counted(originals, "record")} without a copy.</p>}
        {delays > 0 && <p class="dim">Sent without the delay header: {counted(delays, "record")} with a wrong delay.</p>}
      </div>
      {copies.length > 0 && <Warning>All other groups that read the source topic will read these records again.</Warning>}
      {unknown > 0 && <Warning>This leaves out {counted(unknown, "record")} whose headers specify no source.</Warning>}
      {refusals.slice(0, MAX_REFUSALS).map((refusal) => (
        <Warning key={refusal}>
          This leaves out{" "}
          {counted(
            count((it) => it.refusal === refusal),
            "dead letter",
          )}
          . <bdi>{refusal}</bdi>
        </Warning>
      ))}
      {refusals.length > MAX_REFUSALS && <Warning>Other dead letters are also left out.</Warning>}
    </>
  );
}

interface FormProps extends Props {
  title: string;
  letters: Letter[];
  progress: Progress;
}

function SendForm({ topic, title, letters, progress, onDone, onClose }: FormProps): JSX.Element {
  const hasSources = letters.some((it) => it.source);
  const [way, setWay] = useState<"back" | "topic">(hasSources ? "back" : "topic");
  // The form shows the progress after each attempt.
  const [sentCount, setSentCount] = useState(0);
  const prepare = (given: (name: string) => string): Change => {
    const copies = copiesOf(letters, given("partition"), way === "topic" ? given("topic").trim() : undefined);
    if (copies.length === 0) throw new Error("No record can be sent back to its source.");
    return {
      send: () => sendCopies(topic, copies, progress, hashOf(given("partition"))).finally(() => setSentCount(progress.sent.size)),
      isMade: () => Promise.reject(new Error("A copy cannot be distinguished from an identical record.")),
      done: () => {
        if (copies.some((it) => it.target === topic)) written.value++;
        onDone();
        return report(copies, progress);
      },
    };
  };
  return (
    <ChangeDialog title={title} submit="Send" prepare={prepare} onClose={onClose}>
      {hasSources && (
        <div class="row">
          <Pick label="Target" options={WAYS} value={way} onPick={setWay} />
        </div>
      )}
      {way === "back" ? (
        <Sources letters={letters} />
      ) : (
        <Field label="Topic">
          <input name="topic" required autocomplete="off" autocapitalize="none" />
        </Field>
      )}
      <Field label="Partition">
        <select key={way} name="partition">
          {way === "back" && <option value="source">The original one, if a header specifies it</option>}
          <KeyHashOptions />
          <option value="same">The same number as here</option>
        </select>
      </Field>
      <small>
        The copies have the same keys, values and headers, and a new timestamp. The originals are kept.
        {hasSources && " A copy sent back to its source topic loses __dlq.errors.* and Spring's retry headers."}
      </small>
      {letters.some((it) => (it.original ?? it.record).uncommitted) && (
        <Warning>Some records are not committed. Their copies will be visible to all consumers.</Warning>
      )}
      {sentCount > 0 && (
        <Warning>
          {counted(sentCount, "record")} sent so far. Another attempt continues there, and may repeat up to {MAX_RECORDS}.
        </Warning>
      )}
    </ChangeDialog>
  );
}
