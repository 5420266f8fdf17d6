// Plots of the values that the page has seen since it was opened.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { now } from "../api/client";
import { zone } from "../frame/state";
import { secondsText } from "../lib/time";

/** A time and its value; `null` where the value is unknown. */
export type Point = [number, number | null];

const MAX_SPAN_MS = 600_000;
const MIN_SPAN_MS = 10_000;
const MAX_POINTS = 600;
/** A line is interrupted between points that are further apart, for example while the tab was hidden. */
const MAX_STEP_MS = 12_000;
const TABLE_ROWS = 20;

/** Adds the value of this moment, and drops those that no plot shows. */
export function withPoint(points: Point[], value: number | null | undefined): Point[] {
  const at = now();
  const kept = points.filter(([time]) => time > at - MAX_SPAN_MS && time < at);
  return [...kept.slice(1 - MAX_POINTS), [at, value ?? null]];
}

function axes(points: Point[]): { fromMs: number; spanMs: number; top: number } {
  const lastMs = points.at(-1)?.[0] ?? now();
  const spanMs = Math.max(MIN_SPAN_MS, lastMs - (points[0]?.[0] ?? lastMs));
  return { fromMs: lastMs - spanMs, spanMs, top: Math.max(0, ...points.map(([, value]) => value ?? 0)) };
}

/** The lines between known points, in a square of 100 units. */
function lines(points: Point[]): string {
  const { fromMs, spanMs, top } = axes(points);
  const steps = points.map(([time, value], at) => {
    if (value === null) return "";
    const [beforeMs = 0, before = null] = points[at - 1] ?? [];
    const place = `${(((time - fromMs) / spanMs) * 100).toFixed(2)} ${(96 - (top && (value / top) * 88)).toFixed(1)}`;
    return before !== null && time - beforeMs <= MAX_STEP_MS ? `L${place}` : `M${place}h0`;
  });
  return steps.join("");
}

export function Sparkline({ points }: { points: Point[] }): JSX.Element {
  return (
    <svg class="sparkline" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
      <path class="line" d={lines(points)} />
    </svg>
  );
}

interface Props {
  title: string;
  aside?: ComponentChildren;
  /** The current value, in large type. */
  children: ComponentChildren;
  points: Point[];
  text: (value: number) => string;
}

export function Plot({ title, aside, children, points, text }: Props): JSX.Element {
  const [hasTable, setHasTable] = useState(false);
  const { fromMs, top } = axes(points);
  const time = (ms: number): string => secondsText(ms, zone.value, now());
  const summary = `${title} since ${time(points[0]?.[0] ?? now())}: at most ${text(top)}`;
  return (
    <section class="panel plot">
      <div class="row">
        <h2>{title}</h2>
        <span class="dim grow number cut">{aside}</span>
      </div>
      <p class="figure">{children}</p>
      <div class="axis">{top > 0 && `highest ${text(top)}`}</div>
      <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={summary}>
        <path class="grid" d="M0 8H100M0 52H100M0 96H100" />
        <path class="line" d={lines(points)} />
        <path class="present" d="M100 0V100" />
      </svg>
      <div class="row axis">
        <span>{time(fromMs)}</span>
        <button type="button" class="link grow" aria-expanded={hasTable} onClick={() => setHasTable(!hasTable)}>
          since the page opened
        </button>
        <span>now</span>
      </div>
      {hasTable && (
        <table aria-label={summary}>
          <tbody>
            {points
              .slice(-TABLE_ROWS)
              .toReversed()
              .map(([ms, value]) => (
                <tr key={ms}>
                  <th scope="row">{time(ms)}</th>
                  <td class="number">{value === null ? "unknown" : text(value)}</td>
                </tr>
              ))}
          </tbody>
        </table>
      )}
    </section>
  );
}
