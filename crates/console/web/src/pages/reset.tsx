// Resets the offsets of a group: the user chooses a target, sees the plan, and then executes it.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, now, read } from "../api/client";
import { usePlan } from "../api/plan";
import type { GroupDetails, Move, ResetPlan, ResetRequest, Target } from "../api/types";
import { dlog, zone } from "../frame/state";
import { counted, parsePartitions, parseWhole, whole } from "../lib/format";
import { partitionsOf } from "../lib/shell";
import { parseTime, secondsText } from "../lib/time";
import { type Change, ChangeDialog, Field } from "../parts/dialog";
import { Action, Failed, Pick, saveFile, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Num } from "../parts/values";
import { keepUndo, type Undo, undoFile, undoOf } from "./undo";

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

export function ResetDialog({ group, undo, onClose }: { group: GroupDetails; undo?: Undo; onClose: () => void }): JSX.Element {
  const { id, member_count: members } = group;
  const [choice, setChoice] = useState<Choice>({ kind: "time", text: "-10m", topic: "", partitions: "" });
  const [conflicts, setConflicts] = useState(0);
  const request = (): ResetRequest => (undo ? toSide(undo.moves, "from") : requestOf(choice));
  // Members commit offsets when they stop, so the plan is made again then.
  const { plan, failure } = usePlan((stop) => planOf(id, request(), stop), [choice, members > 0, conflicts, zone.value]);
  const moves = plan?.moves ?? [];
  const prepare = (): Change => {
    // The old offsets are kept first, because the page may be closed before an answer comes.
    const [before, isKept] = [
      undoOf(id),
      keepUndo(id, { group: id, atMs: now(), moves, isUndone: Boolean(undo) && !undo?.isUndone }),
    ];
    return {
      send: () => change("POST", "group/offsets", { query: { id }, body: { moves } }),
      isMade: async () => (await planOf(id, toSide(moves, "to"))).moves.every((move) => move.from === move.to),
      refused: () => void keepUndo(id, before),
      done: () =>
        `${counted(moves.length, "offset")} ${undo ? "restored" : "reset"}.${isKept ? "" : " The old offsets are lost when you reload or close the tab."}`,
    };
  };
  const afterReset = new Map(undo?.moves.map((move) => [`${move.topic} ${move.partition}`, move.to]));
  const hasCommitted = undo && moves.some((move) => afterReset.get(`${move.topic} ${move.partition}`) !== move.from);
  return (
    <ChangeDialog
      title={undo ? `${undo.isUndone ? "Redo" : "Undo"} the reset` : "Reset offsets"}
      submit={undo ? "Restore offsets" : "Reset offsets"}
      prepare={prepare}
      command={() => (undo || members > 0 ? undefined : commandOf(id, requestOf(choice), group.topics))}
      isBlocked={members > 0 || moves.length === 0}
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

function Plan({ plan: { moves, skipped, repeated, adjusted } }: { plan: ResetPlan }): JSX.Element {
  if (moves.length === 0) return <p>No partition matches this selection.</p>;
  const distance = (move: Move): number => Math.abs(Number(move.to ?? 0) - Number(move.from ?? 0));
  const shown = moves.toSorted((one, other) => distance(other) - distance(one)).slice(0, SHOWN_MOVES);
  const effects = [
    repeated !== "0" && `reads up to ${counted(repeated, "record")} again`,
    skipped !== "0" && `skips up to ${counted(skipped, "record")}`,
  ];
  return (
    <>
      <p>
        The group <b>{effects.filter(Boolean).join(" and ") || "keeps its position"}</b> in {counted(moves.length, "partition")}.
        {adjusted > 0 && ` In ${whole(adjusted)} of them the target is outside the log, so the plan takes its start or end.`}
      </p>
      <Table label="Plan" columns={MOVE_COLUMNS} rows={shown} rowKey={(move) => `${move.topic} ${move.partition}`} />
      {moves.length > shown.length && <p class="dim">and {whole(moves.length - shown.length)} more</p>}
    </>
  );
}

export function UndoNote({
  group,
  blocked,
  onUndo,
}: {
  group: string;
  blocked?: string;
  onUndo: (undo: Undo) => void;
}): JSX.Element | null {
  const undo = undoOf(group);
  if (!undo) return null;
  return (
    <p class="note row">
      <span class="grow">
        This browser {undo.isUndone ? "undid a reset" : "reset the offsets"} at {secondsText(undo.atMs, zone.value, now())}. It
        keeps the old ones for 24 hours.
      </span>
      <button type="button" onClick={() => saveFile("offsets.csv", [undoFile(undo)])}>
        Save as CSV
      </button>
      <Action blocked={blocked} onClick={() => onUndo(undo)}>
        {undo.isUndone ? "Redo…" : "Undo…"}
      </Action>
    </p>
  );
}
