// Deletes the oldest records of a topic: the user chooses a position, sees the plan, and then executes it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, now, read, topicPath } from "../api/client";
import { usePlan } from "../api/plan";
import type { Cut, TrimPlan, TrimRequest } from "../api/types";
import { dlog, zone } from "../frame/state";
import { counted, parsePartitions, parseWhole, whole } from "../lib/format";
import { partitionsOf } from "../lib/shell";
import { parseTime } from "../lib/time";
import { type Change, ChangeDialog, Field } from "../parts/dialog";
import { Failed, Pick, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Num } from "../parts/values";
import { ConfirmTopic } from "./topic-changes";

const MAX_PARTITIONS = 10_000;
const SHOWN_CUTS = 6;
const KINDS = [
  ["time", "Before a time"],
  ["offset", "Before an offset"],
  ["end", "All records"],
] as const;
const EXAMPLES = { time: "-7d", offset: "0", end: "" };

interface Choice {
  kind: keyof typeof EXAMPLES;
  text: string;
  partitions: string;
}

const COLUMNS: Column<Cut>[] = [
  { title: "Partition", cell: (cut) => `partition ${cut.partition}` },
  { title: "Start offset", class: "number", cell: (cut) => <Num of={cut.from} /> },
  { title: "New", class: "number", cell: (cut) => <Num of={cut.to} /> },
];

/** A request of the dialog. */
type Deletion = Omit<TrimRequest, "before"> & { before: "end" | { offset: string } | { time_ms: string } };

function offsetsOf(cuts: Cut[]): string {
  return counted(String(cuts.reduce((sum, cut) => sum + BigInt(cut.to) - BigInt(cut.from), 0n)), "offset");
}

/** What a new value of `retention.ms` or `retention.bytes` deletes now. A wrong value is reported when it is saved. */
export function RetentionPlan({ topic, name, value }: { topic: string; name: string; value: string }): JSX.Element {
  const body: TrimRequest = { before: name === "retention.ms" ? { retention_ms: value } : { retention_bytes: value } };
  const { plan, failure } = usePlan((signal) => read<TrimPlan>(topicPath(topic, "/trim/plan"), { body, signal }), [body]);
  return (
    <div aria-live="polite">
      {failure?.isTemporary && <Failed action="Cannot tell which records this value deletes" failure={failure} />}
      {plan?.cuts.length === 0 && <p>This value deletes none of the present records.</p>}
      {plan && plan.cuts.length > 0 && (
        <>
          <p>
            This value deletes up to {name === "retention.bytes" && "about "}
            <b>{offsetsOf(plan.cuts)}</b> in {counted(plan.cuts.length, "partition")}, including offloaded records.
          </p>
          <Cuts cuts={plan.cuts} />
        </>
      )}
    </div>
  );
}

function Cuts({ cuts }: { cuts: Cut[] }): JSX.Element {
  return (
    <>
      <Table label="Plan" columns={COLUMNS} rows={cuts.slice(0, SHOWN_CUTS)} rowKey={(cut) => cut.partition} />
      {cuts.length > SHOWN_CUTS && <p class="dim">and {whole(cuts.length - SHOWN_CUTS)} more</p>}
    </>
  );
}

function requestOf({ kind, text, partitions }: Choice): Deletion {
  const time = (): string => String(Math.round(parseTime(text, zone.value, now())));
  return {
    before: kind === "end" ? kind : kind === "time" ? { time_ms: time() } : { offset: parseWhole(text, "The offset") },
    partitions: partitions.trim() ? parsePartitions(partitions, MAX_PARTITIONS) : null,
  };
}

function commandOf(topic: string, { before, partitions }: Deletion): string | undefined {
  const where = before === "end" ? before : "offset" in before ? before.offset : new Date(Number(before.time_ms)).toISOString();
  // A negative offset counts from the end there.
  if (where.startsWith("-")) return undefined;
  return dlog("topic delete-records", [partitionsOf(topic, partitions)], { "--before": where, "--execute": true });
}

export function TrimDialog({ name, onClose }: { name: string; onClose: () => void }): JSX.Element {
  const [choice, setChoice] = useState<Choice>({ kind: "time", text: EXAMPLES.time, partitions: "" });
  const [conflicts, setConflicts] = useState(0);
  const [isConfirmed, setIsConfirmed] = useState(false);
  const planOf = (body: TrimRequest, signal?: AbortSignal): Promise<TrimPlan> =>
    read(topicPath(name, "/trim/plan"), { body, signal });
  // A time such as -7d is read once, so the command has the time of the plan.
  const ask = async (stop: AbortSignal): Promise<[Deletion, TrimPlan]> => {
    const request = requestOf(choice);
    return [request, await planOf(request, stop)];
  };
  const { plan: [request, plan] = [], failure } = usePlan(ask, [choice, conflicts, zone.value]);
  const cuts = plan?.cuts ?? [];
  const offsets = offsetsOf(cuts);
  const prepare = (): Change => ({
    send: () => change("POST", topicPath(name, "/trim"), { body: plan }),
    isMade: async () => {
      const rest = await planOf({ before: "end", partitions: cuts.map((cut) => cut.partition) });
      const starts = new Map(rest.cuts.map((cut) => [cut.partition, cut.from]));
      return cuts.every((cut) => BigInt(starts.get(cut.partition) ?? cut.to) >= BigInt(cut.to));
    },
    done: () => `${offsets} of ${name} deleted.`,
  });
  const set = (field: keyof Choice) => (event: Event) =>
    setChoice({ ...choice, [field]: (event.currentTarget as HTMLInputElement).value });
  return (
    <ChangeDialog
      title="Delete records"
      submit="Delete records"
      isDangerous
      isBlocked={!isConfirmed || cuts.length === 0}
      prepare={prepare}
      command={() => request && commandOf(name, request)}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Pick
        label="Records"
        options={KINDS}
        value={choice.kind}
        onPick={(kind) => setChoice({ ...choice, kind, text: EXAMPLES[kind] })}
      />
      <div class="halves">
        {choice.kind !== "end" && (
          <Field label={choice.kind === "time" ? `Time, ${zone.value}` : "Offset"}>
            <input value={choice.text} onInput={set("text")} />
          </Field>
        )}
        <Field label="Partitions">
          <input value={choice.partitions} placeholder="all" onInput={set("partitions")} />
        </Field>
      </div>
      <div aria-live="polite">
        <Failed action="Cannot compute the plan" failure={failure} />
        {plan && cuts.length === 0 && <p>There are no such records.</p>}
        {cuts.length > 0 && (
          <>
            <p>
              This deletes <b>{offsets}</b> in {counted(cuts.length, "partition")}, including unread records. It cannot be undone.
              {choice.kind === "time" && " Each partition keeps everything from its first record at or after that time."}
              {choice.kind === "end" && " Records that arrive meanwhile stay; the command would delete them too."}
            </p>
            {Boolean(plan?.emptied) && (
              <Warning>This deletes all records of {counted(plan?.emptied ?? 0, "partition")}, including the newest.</Warning>
            )}
            <Cuts cuts={cuts} />
          </>
        )}
      </div>
      <ConfirmTopic name={name} onConfirm={setIsConfirmed} />
    </ChangeDialog>
  );
}
