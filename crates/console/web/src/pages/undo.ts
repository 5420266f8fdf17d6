// The offsets before the last reset of a group. This browser keeps them for a day.

import { signal } from "@preact/signals";
import { now } from "../api/client";
import type { Move } from "../api/types";
import { session, store, stored } from "../frame/state";

const KEEP_MS = 24 * 60 * 60 * 1000;

export interface Undo {
  group: string;
  atMs: number;
  moves: Move[];
  /** Whether these moves have undone a reset. */
  isUndone: boolean;
}

/** Also holds them if the browser's storage is full or forbidden. */
const kept = signal<Undo[]>([]);

function key(): string {
  return `undo.${session.value?.cluster_id}`;
}

function all(): Undo[] {
  const saved: Undo[] = JSON.parse(stored(key()) ?? "[]");
  const newestFirst = [...kept.value, ...saved].sort((one, other) => other.atMs - one.atMs);
  const isLatest = (undo: Undo, at: number): boolean => newestFirst.findIndex((it) => it.group === undo.group) === at;
  return newestFirst.filter((undo, at) => undo.atMs > now() - KEEP_MS && isLatest(undo, at));
}

export function undoOf(group: string): Undo | undefined {
  return all().find((undo) => undo.group === group);
}

/** Replaces the old offsets of a group. Returns whether they outlive this page. */
export function keepUndo(group: string, undo: Undo | undefined): boolean {
  kept.value = [...(undo ? [undo] : []), ...all().filter((it) => it.group !== group)];
  return store(key(), JSON.stringify(kept.value));
}

/** The old offsets, as `kafka-consumer-groups --reset-offsets --from-file` reads them. */
export function undoFile({ moves }: Undo): string {
  return moves.flatMap(({ topic, partition, from }) => (from == null ? [] : `${topic},${partition},${from}\n`)).join("");
}
