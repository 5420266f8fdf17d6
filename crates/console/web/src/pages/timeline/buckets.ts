// Sums and shapes of record counts by time. All shapes are 100 units wide.

import type { Density } from "../../api/types";

/** The counts of all partitions of an answer, by bucket. */
export function totals({ partitions }: Density): number[] {
  const known = partitions.flatMap((it) => (it.counts ? [it.counts] : []));
  return (known[0] ?? []).map((_, at) => known.reduce((sum, counts) => sum + (counts[at] ?? 0), 0));
}

/** The place of a time, from 0 to 100. */
export function placeOf({ from_ms, until_ms }: Density, ms: number): number {
  return Math.max(0, Math.min(100, ((ms - Number(from_ms)) / (Number(until_ms) - Number(from_ms))) * 100));
}

/** The time at which a bucket begins. */
export function edgeMs({ from_ms, until_ms, step_ms }: Density, bucket: number): number {
  return Math.min(Number(until_ms), Number(from_ms) + bucket * Number(step_ms));
}

export function bucketOf({ from_ms, step_ms }: Density, ms: number): number {
  return Math.floor((ms - Number(from_ms)) / Number(step_ms));
}

/** One bar for each bucket whose height is above 0. The highest possible one has 100. */
export function bars(density: Density, heights: number[]): string {
  const bar = (height: number, at: number): string => {
    const [left, right] = [placeOf(density, edgeMs(density, at)), placeOf(density, edgeMs(density, at + 1))];
    return height > 0
      ? `M${left.toFixed(2)} 100v-${Math.max(3, height).toFixed(1)}h${((right - left) * 0.85).toFixed(2)}V100z`
      : "";
  };
  return heights.map(bar).join("");
}

/** The heights of counts, of which the highest has 100. */
export function scaled(counts: number[]): number[] {
  const top = Math.max(1, ...counts);
  return counts.map((count) => (count / top) * 100);
}
