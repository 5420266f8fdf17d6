// The plot of the timeline: a histogram, one lane for each partition, and the selection over all of them.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { now } from "../../api/client";
import type { Density, PartitionDensity } from "../../api/types";
import { zone } from "../../frame/state";
import { durationText, whole } from "../../lib/format";
import { secondsText } from "../../lib/time";
import { bars, bucketOf, edgeMs, placeOf, scaled, totals } from "./buckets";

/** The shades of a lane. */
const LEVELS = 5;

/** A first time, and the time after the last one. */
export type Range = [number, number];

/** For each of some groups, the time of its oldest unread record by partition. */
export type Positions = Map<number, number>[];

interface Props {
  /** The counts of the histogram. */
  all: Density;
  /** Those of the lanes. */
  shown: Density;
  positions: Positions;
  selection?: Range;
  onSelect: (range: Range) => void;
}

function Lane({
  density,
  row,
  top,
  positions,
}: {
  density: Density;
  row: PartitionDensity;
  top: number;
  positions: Positions;
}): JSX.Element {
  if (!row.counts) return <small>{row.leader == null ? "no leader" : "its leader has not responded"}</small>;
  const levels = row.counts.map((count) => Math.ceil((count / top) * LEVELS));
  return (
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
      <path class="gap" d="M0 0H100V100H0z" />
      {Array.from({ length: LEVELS }, (_, at) => (
        <path
          key={at}
          class="counts"
          fill-opacity={(at + 1) / LEVELS}
          d={bars(
            density,
            levels.map((level) => (level === at + 1 ? 100 : 0)),
          )}
        />
      ))}
      {positions.map((times, at) => {
        const ms = times.get(row.partition);
        return (
          ms !== undefined &&
          ms < Number(density.until_ms) && <path key={at} class={`position g${at}`} d={`M${placeOf(density, ms)} -20V120`} />
        );
      })}
    </svg>
  );
}

function Selector({ all, selection, onSelect }: Pick<Props, "all" | "selection" | "onSelect">): JSX.Element {
  // The times at which the pointer went down, and at which it is now. The range of the plot may move meanwhile.
  const [drag, setDrag] = useState<Range>();
  const timeAt = (event: PointerEvent): number => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    const [fromMs, untilMs] = [Number(all.from_ms), Number(all.until_ms)];
    return Math.max(fromMs, Math.min(untilMs - 1, fromMs + ((event.clientX - left) / width) * (untilMs - fromMs)));
  };
  const snapped = (times: Range): Range => [
    edgeMs(all, bucketOf(all, Math.min(...times))),
    edgeMs(all, bucketOf(all, Math.max(...times)) + 1),
  ];
  const [left, right] = (drag ? snapped(drag) : (selection ?? [])).map((ms) => placeOf(all, ms));
  return (
    <svg
      class="selector"
      viewBox="0 0 100 100"
      preserveAspectRatio="none"
      aria-hidden="true"
      onPointerDown={(event) => {
        event.currentTarget.setPointerCapture(event.pointerId);
        event.preventDefault();
        setDrag([timeAt(event), timeAt(event)]);
      }}
      onPointerMove={(event) => drag && setDrag([drag[0], timeAt(event)])}
      onPointerCancel={() => setDrag(undefined)}
      onPointerUp={(event) => {
        if (drag) onSelect(snapped([drag[0], timeAt(event)]));
        setDrag(undefined);
      }}
    >
      {left !== undefined && <path class="selection" d={`M${left} 0H${right}V100H${left}z`} />}
    </svg>
  );
}

/** The times at the start, the middle and the end of a plot. */
export function Axis({ fromMs, untilMs }: { fromMs: number; untilMs: number }): JSX.Element {
  return (
    <div class="row axis">
      {[0, 0.5, 1].map((part) => (
        <span key={part} class={part === 0.5 ? "minor" : undefined}>
          {secondsText(Math.round(fromMs + (untilMs - fromMs) * part), zone.value, now())}
        </span>
      ))}
    </div>
  );
}

export function Lanes({ all, shown, positions, selection, onSelect }: Props): JSX.Element {
  const counts = totals(all);
  const peak = Math.max(0, ...counts);
  const top = Math.max(1, ...shown.partitions.map((row) => Math.max(0, ...(row.counts ?? []))));
  const summary = `At most about ${whole(peak)} in ${durationText(all.step_ms)}, at ${secondsText(edgeMs(all, counts.indexOf(peak)), zone.value, now())}`;
  return (
    <div class="item">
      <div class="lanes">
        <small>
          {all.partitions.length < all.partition_count ? "sample" : "all"}, per {durationText(all.step_ms)}
        </small>
        <svg class="histogram" viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={summary}>
          <path class="counts" d={bars(all, scaled(counts))} />
        </svg>
        {shown.partitions.map((row) => [
          <small key={`label ${row.partition}`}>
            {row.partition}
            {row.leader != null && ` · node ${row.leader}`}
          </small>,
          <Lane key={row.partition} density={shown} row={row} top={top} positions={positions} />,
        ])}
        <span />
        <Axis fromMs={Number(all.from_ms)} untilMs={Number(all.until_ms)} />
        <Selector all={all} selection={selection} onSelect={onSelect} />
      </div>
    </div>
  );
}
