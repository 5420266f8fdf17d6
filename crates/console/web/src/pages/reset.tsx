// Resets the offsets of a group: the user chooses a target, sees the plan, and then executes it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, now, read } from "../api/client";
import { usePlan } from "../api/plan";
import type { GroupDetails, Move, ResetPlan, ResetRequest, Target } from "../api/types";
import { dlog, zone } from "../frame/state";
import { counted, parsePartitions, parseWhole, whole } from "../lib/format";
import { combined, offsetsFile, partitionKey, type Reset, rerunCount } from "../lib/resets";
import { partitionsOf } from "../lib/shell";
import { parseTime, secondsText } from "../lib/time";
import { type Change, ChangeDialog, Field } from "../parts/dialog";
import { Action, Failed, Pick, saveFile, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Num } from "../parts/values";
import { forgetReset, keepReset, resetsOf } from "./undo";

const KINDS = [
  ["time", "Time"],
  ["earliest", "Earliest"],
  ["latest", "Latest"],
  ["offset", "Offset"],
  ["shift", "Shift"],
] as const;
type Kind = (typeof KINDS)[number][0];

const MAX_PARTITIONS = 10_000;
const SHOWN_MOVES = 8;

interface Choice {
  kind: Kind;
  text: string;
  topic: string;
  partitions: string;
}

const MOVE_COLUMNS: Column<Move>[] = [
  { title: "Partition", class: "title", cell: (move) => `${move.topic} · ${move.partition}` },
  { title: "Committed", class: "number", cell: (move) => (move.from == null ? "nothing" : <Num of={move.from} />) },
  { title: "New", class: "number", cell: (move) => (move.to == null ? "nothing" : <Num of={move.to} />) },
];

function target({ kind, text }: Choice): Target {
  if (kind === "time") return { time_ms: String(Math.round(parseTime(text, zone.value, now()))) };
  if (kind === "offset") return { offset: parseWhole(text, "The offset") };
  return kind === "shift" ? { shift: parseWhole(text, "The number of records") } : kind;
}

function requestOf(choice: Choice): ResetRequest {
  const partitions = choice.partitions.trim() ? parsePartitions(choice.partitions, MAX_PARTITIONS) : null;
  return { to: target(choice), topic: choice.topic || null, partitions };
}

function commandOf(id: string, { to, topic, partitions }: ResetRequest, topics: string[]): string | undefined {
  const only = topic ?? (partitions && topics.length === 1 ? topics[0] : undefined);
  if (partitions && !only) return undefined;
  const given: Record<string, unknown> = typeof to === "string" ? {} : to;
  return dlog("group reset-offsets", [id], {
    "--topic": only && partitionsOf(only, partitions),
    "--all-topics": !only,
    "--to-earliest": to === "earliest",
    "--to-latest": to === "latest",
    "--to-timestamp": given.time_ms ? new Date(Number(given.time_ms)).toISOString() : undefined,
    "--to-offset": given.offset as string | undefined,
    "--shift-by": given.shift as string | undefined,
    "--execute": true,
  });
}

/** A request for the offsets on one side of some moves. */
export function toSide(moves: Move[], side: "from" | "to"): ResetRequest {
  return { to: { offsets: moves.map((move) => ({ topic: move.topic, partition: move.partition, offset: move[side] })) } };
}

export function planOf(id: string, body: ResetRequest, signal?: AbortSignal): Promise<ResetPlan> {
  return read<ResetPlan>("group/offsets/plan", { query: { id }, body, signal });
}

export function ResetDialog({ group, undo, onClose }: { group: GroupDetails; undo?: Reset; onClose: () => void }): JSX.Element {
  const { id, member_count: members } = group;
  const [choice, setChoice] = useState<Choice>({ kind: "time", text: "-10m", topic: "", partitions: "" });
  const [conflicts, setConflicts] = useState(0);
  const request = (): ResetRequest => (undo ? toSide(undo.moves, "from") : requestOf(choice));
  // Members commit offsets when they stop, so the plan is made again then.
  const { plan, failure } = usePlan((stop) => planOf(id, request(), stop), [choice, members > 0, conflicts, zone.value]);
  const moves = plan?.moves ?? [];
  const reruns = undo && plan && group.kind === "share" ? rerunCount(undo, plan) : 0;
  const [acceptedReruns, setAcceptedReruns] = useState(0);
  const prepare = (): Change => {
    // The old offsets are kept first, because the page may be closed before an answer comes.
    const reset = { group: id, atMs: now(), moves, isUndone: Boolean(undo) && !undo?.isUndone, finished: Number(plan?.finished) };
    const isKept = keepReset(reset);
    return {
      send: () => change("POST", "group/offsets", { query: { id }, body: { moves } }),
      isMade: async () => (await planOf(id, toSide(moves, "to"))).moves.every((move) => move.from === move.to),
      refused: () => forgetReset(reset),
      done: () =>
        `${counted(moves.length, "offset")} ${undo ? "restored" : "reset"}.${isKept ? "" : " The old offsets are lost when you reload or close the tab."}`,
    };
  };
  const afterReset = new Map(undo?.moves.map((move) => [partitionKey(move), move]));
  const hasCommitted = undo && moves.some((move) => afterReset.get(partitionKey(move))?.to !== move.from);
  const recreated = undo && moves.find((move) => afterReset.get(partitionKey(move))?.topic_id !== move.topic_id);
  return (
    <ChangeDialog
      title={undo ? `${undo.isUndone ? "Redo" : "Undo"} the reset` : "Reset offsets"}
      submit={undo ? "Restore offsets" : "Reset offsets"}
      prepare={prepare}
      command={() => (undo || members > 0 ? undefined : commandOf(id, requestOf(choice), group.topics))}
      isBlocked={members > 0 || moves.length === 0 || reruns > acceptedReruns || Boolean(recreated)}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      {!undo && <Choices choice={choice} topics={group.topics} onChange={setChoice} />}
      {hasCommitted && (
        <Warning>The group has committed offsets since the reset. This plan starts from the current offsets.</Warning>
      )}
      <div class="plan" aria-live="polite">
        <Failed action="Cannot compute the plan" failure={failure} />
        {plan && <Plan plan={plan} />}
      </div>
      {recreated && <Warning>{recreated.topic} was deleted and created again, so the old offsets do not apply to it.</Warning>}
      {reruns > 0 && (
        <>
          <Warning>A queue cannot be restored exactly: only its start offsets return, and it delivers all later jobs.</Warning>
          <label class="row">
            <input
              type="checkbox"
              checked={reruns <= acceptedReruns}
              onChange={(event) => setAcceptedReruns(event.currentTarget.checked ? reruns : 0)}
            />
            Run up to {counted(reruns, "finished job")} again
          </label>
        </>
      )}
      {members > 0 && (
        <Warning>
          The group has {counted(members, "member")}, which would overwrite the offsets. Stop its consumers; the button then
          becomes active.
        </Warning>
      )}
    </ChangeDialog>
  );
}

function Choices({
  choice,
  topics,
  onChange,
}: {
  choice: Choice;
  topics: string[];
  onChange: (choice: Choice) => void;
}): JSX.Element {
  const set = (name: keyof Choice) => (event: Event) =>
    onChange({ ...choice, [name]: (event.currentTarget as HTMLInputElement).value });
  const fields: Partial<Record<Kind, [string, string, string]>> = {
    time: [`Time, ${zone.value}`, "For example 2026-12-26 13:45, or -10m for ten minutes ago.", "-10m"],
    offset: ["Offset", "The same in each partition.", "0"],
    shift: ["Records", "A negative number rewinds.", "-100"],
  };
  const [label, hint] = fields[choice.kind] ?? [];
  return (
    <>
      <Pick
        label="Target"
        options={KINDS}
        value={choice.kind}
        onPick={(kind) => onChange({ ...choice, kind, text: fields[kind]?.[2] ?? "" })}
      />
      {label && (
        <Field label={label} hint={hint}>
          <input value={choice.text} onInput={set("text")} />
        </Field>
      )}
      <div class="halves">
        <Field label="Topic">
          <select value={choice.topic} onChange={set("topic")}>
            <option value="">All with offsets</option>
            {topics.map((topic) => (
              <option key={topic}>{topic}</option>
            ))}
          </select>
        </Field>
        <Field label="Partitions">
          <input value={choice.partitions} placeholder="all" onInput={set("partitions")} />
        </Field>
      </div>
    </>
  );
}

function effectText({ moves, skipped, repeated }: ResetPlan): string {
  const effects = [
    repeated !== "0" && `reads up to ${counted(repeated, "record")} again`,
    skipped !== "0" && `skips up to ${counted(skipped, "record")}`,
  ];
  const otherwise = moves.every((move) => move.from === move.to) ? "keeps its position" : "gets new offsets";
  return effects.filter(Boolean).join(" and ") || otherwise;
}

function Plan({ plan }: { plan: ResetPlan }): JSX.Element {
  const { moves, adjusted, omitted, finished } = plan;
  const distance = (move: Move): number => Math.abs(Number(move.to ?? 0) - Number(move.from ?? 0));
  const shown = moves.toSorted((one, other) => distance(other) - distance(one)).slice(0, SHOWN_MOVES);
  const added = moves.filter((move) => move.from == null && move.to != null).length;
  const deleted = moves.filter((move) => move.from != null && move.to == null).length;
  const omission =
    omitted > 0 && ` The plan leaves out ${counted(omitted, "partition")} without an offset to start from or return to.`;
  if (moves.length === 0) return <p>No partition matches this selection.{omission}</p>;
  return (
    <>
      <p>
        The group <b>{effectText(plan)}</b> in {counted(moves.length, "partition")}.
        {added > 0 &&
          ` In ${whole(added)} of them it has committed nothing, so all records before the new offset count as skipped.`}
        {deleted > 0 && ` In ${whole(deleted)} of them it loses its offset, so auto.offset.reset decides what it reads or skips.`}
        {adjusted > 0 && ` In ${whole(adjusted)} of them the target is outside the log, so the plan takes its start or end.`}
        {omission}
      </p>
      {finished !== "0" && (
        <Warning>
          The queue forgets that it has finished {counted(finished, "job")} after its start offsets. Undo cannot restore that.
        </Warning>
      )}
      <Table label="Plan" columns={MOVE_COLUMNS} rows={shown} rowKey={partitionKey} />
      {moves.length > shown.length && <p class="dim">and {whole(moves.length - shown.length)} more</p>}
    </>
  );
}

interface UndoProps {
  group: string;
  blocked?: string;
  onUndo: (undo: Reset) => void;
}

export function UndoNote({ group, blocked, onUndo }: UndoProps): JSX.Element | null {
  const resets = resetsOf(group);
  // A new reset ends the choice.
  const [choice, setChoice] = useState({ count: 0, index: 0 });
  const index = choice.count === resets.length ? choice.index : 0;
  const chosen = resets[index];
  if (!chosen) return null;
  const undo = combined(chosen, resets.slice(0, index));
  const time = (reset: Reset): string => secondsText(reset.atMs, zone.value, now());
  return (
    <p class="note row undo">
      {resets.length === 1 ? (
        <span class="grow">
          This browser {chosen.isUndone ? "undid a reset" : "reset the offsets"} at {time(chosen)}. It keeps the old ones for 24
          hours.
        </span>
      ) : (
        <>
          <span class="grow">This browser changed the offsets {resets.length} times. It keeps the old ones for 24 hours.</span>
          <select
            aria-label="Old offsets"
            value={index}
            onChange={(event) => setChoice({ count: resets.length, index: Number(event.currentTarget.value) })}
          >
            {resets.map((reset, at) => (
              <option key={reset.atMs} value={at}>
                Before the {reset.isUndone ? "undo" : "reset"} at {time(reset)}
              </option>
            ))}
          </select>
        </>
      )}
      <button type="button" onClick={() => saveFile("offsets.csv", [offsetsFile(undo)])}>
        Save as CSV
      </button>
      <Action blocked={blocked} onClick={() => onUndo(undo)}>
        {undo.isUndone ? "Redo…" : "Undo…"}
      </Action>
    </p>
  );
}
