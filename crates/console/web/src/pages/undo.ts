// The offsets before each reset of a group. This browser keeps them for a day.

import { signal } from "@preact/signals";
import { now } from "../api/client";
import { session, store, stored } from "../frame/state";
import type { Reset } from "../lib/resets";

const KEEP_MS = 24 * 60 * 60 * 1000;

/** Also holds them if the browser's storage is full or forbidden. */
const kept = signal<Reset[]>([]);

function key(): string {
  return `undo.${session.value?.cluster_id}`;
}

function isSame(one: Reset, other: Reset): boolean {
  return one.group === other.group && one.atMs === other.atMs;
}

function all(): Reset[] {
  const saved: Reset[] = JSON.parse(stored(key()) ?? "[]");
  const resets = [...kept.value, ...saved.filter((reset) => !kept.value.some((it) => isSame(it, reset)))];
  return resets.filter((reset) => reset.atMs > now() - KEEP_MS).sort((one, other) => other.atMs - one.atMs);
}

function keep(resets: Reset[]): boolean {
  kept.value = resets;
  return store(key(), JSON.stringify(resets));
}

/** The newest is first. */
export function resetsOf(group: string): Reset[] {
  return all().filter((reset) => reset.group === group);
}

/** Returns whether the old offsets outlive this page. */
export function keepReset(reset: Reset): boolean {
  return keep([reset, ...all()]);
}

export function forgetReset(reset: Reset): void {
  keep(all().filter((it) => !isSame(it, reset)));
}
