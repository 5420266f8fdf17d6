// Plots of a history that the nodes have recorded. The values that the page has seen since its last step follow it.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { apiAddress, now } from "../api/client";
import { usePoll } from "../api/poll";
import type { History, HistoryGap } from "../api/types";
import { historySpan, olderNodes, zone } from "../frame/state";
import type { Query } from "../lib/address";
import { axisStep } from "../lib/scale";
import { secondsText } from "../lib/time";
import { Icon } from "./icon";
import { Pick } from "./layout";

/** A time and its value; `null` where the value is unknown. */
export type Point = [number, number | null];

const MAX_SPAN_MS = 600_000;
const MIN_SPAN_MS = 10_000;
const MAX_POINTS = 600;
/** A line is interrupted between points that are further apart, for example while the tab was hidden. */
const MAX_STEP_MS = 12_000;
const TABLE_ROWS = 20;
const HISTORY_INTERVAL_MS = 15_000;
const SPANS = [
  ["hour", "1 h"],
  ["day", "24 h"],
] as const;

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

/** The runs of known points, each as places in a square of 100 units. `top` is the value at its upper edge. */
function runs(points: Point[], top: number, maxStepMs = MAX_STEP_MS): [string, string][][] {
  const { fromMs, spanMs } = axes(points);
  const all: [string, string][][] = [];
  points.forEach(([time, value], at) => {
    if (value === null) return;
    const [beforeMs = 0, before = null] = points[at - 1] ?? [];
    if (before === null || time - beforeMs > maxStepMs) all.push([]);
    all.at(-1)?.push([(((time - fromMs) / spanMs) * 100).toFixed(2), (100 - (top && (value / top) * 100)).toFixed(1)]);
  });
  return all;
}

function line(run: [string, string][]): string {
  return `M${run.map((place) => place.join(" ")).join("L")}h0`;
}

function area(run: [string, string][]): string {
  return `${line(run)}V100H${run[0]?.[0]}z`;
}

/** The switch between the time spans of all plots. A page has one. */
export function SpanPick(): JSX.Element {
  return <Pick label="Time range" options={SPANS} value={historySpan.value} onPick={(span) => (historySpan.value = span)} />;
}

export function Sparkline({ points }: { points: Point[] }): JSX.Element {
  return (
    <svg class="sparkline" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
      <path
        class="line"
        d={runs(points, axes(points).top * 1.1)
          .map(line)
          .join("")}
      />
    </svg>
  );
}

function clock(ms: number | string): string {
  return secondsText(Number(ms), zone.value, now());
}

function gapText({ node, reason, from_ms, until_ms }: HistoryGap): string {
  const silence = olderNodes.value.includes(node) ? "runs a release without the console" : "does not respond";
  if (reason === "silent") return `Node ${node} ${silence}, so its data is missing.`;
  if (reason === "started") return `Node ${node} started at ${clock(until_ms)}, so its earlier data is missing.`;
  return `Node ${node} recorded nothing from ${clock(from_ms)} to ${clock(until_ms)}.`;
}

/** The history at an address, without the answers for earlier addresses. */
function useHistory([path, query]: Source, span: string): History | undefined {
  const all = { ...query, span };
  const { data, source } = usePoll<History>(path, all, HISTORY_INTERVAL_MS);
  return path && source === apiAddress(path, all) ? data : undefined;
}

/** The path and the parameters of a history. Without a path, a plot has only the values that the page has seen. */
type Source = [string | undefined, Query?];

interface Props {
  title: string;
  aside?: ComponentChildren;
  /** The current value, in large type. */
  children?: ComponentChildren;
  history: Source;
  /** The values that the page has seen. */
  points: Point[];
  /** Times with a label. */
  marks?: [number, string][];
  text: (value: number) => string;
  /** Whether the values are a lag in ms. */
  isLag?: boolean;
  /** The time span, if the page has a switch of its own. */
  span?: "hour" | "day";
}

export function Plot({
  title,
  aside,
  children,
  history: source,
  points: seen,
  marks = [],
  text,
  isLag = false,
  span,
}: Props): JSX.Element {
  const [hasTable, setHasTable] = useState(false);
  const history = useHistory(source, span ?? historySpan.value);
  const recorded = (history?.points ?? []).map(({ at_ms, value }): Point => [Number(at_ms), value ?? null]);
  const lastMs = recorded.findLast(([, value]) => value !== null)?.[0] ?? 0;
  const newer = seen.filter(([ms]) => ms > lastMs);
  const points = [...recorded.filter(([ms]) => ms < (newer[0]?.[0] ?? Infinity)), ...newer];
  const { fromMs, spanMs, top } = axes(points);
  const place = (ms: number | string): number => Math.max(0, Math.min(100, ((Number(ms) - fromMs) / spanMs) * 100));
  const summary = `${title} since ${clock(points[0]?.[0] ?? now())}: at most ${text(top)}`;
  const shownMarks = marks.filter(([ms]) => ms >= fromMs);
  const step = axisStep(top, isLag);
  const drawn = runs(points, 2 * step, history && 2 * Number(history.step_ms));
  return (
    <section class={isLag ? "panel plot lag" : "panel plot"}>
      <div class="row">
        <h2>{title}</h2>
        <span class="dim grow number cut">{aside}</span>
        <button
          type="button"
          class="plain"
          title="Show as a table"
          aria-label={`Show as a table: ${title}`}
          aria-expanded={hasTable}
          onClick={() => setHasTable(!hasTable)}
        >
          <Icon name="table" />
        </button>
      </div>
      {children && <p class="figure">{children}</p>}
      <div class="chart">
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={summary}>
          <path
            class="gap"
            d={history?.gaps.map((gap) => `M${place(gap.from_ms)} 0H${place(gap.until_ms)}V100H${place(gap.from_ms)}z`).join("")}
          />
          <path class="grid" d="M0 0H100M0 50H100M0 100H100" />
          <path class="area" d={drawn.map(area).join("")} />
          <path class="mark" d={shownMarks.map(([ms]) => `M${place(ms)} 0V100`).join("")} />
          <path class="line" d={drawn.map(line).join("")} />
          <path class="present" d="M100 -6V100" />
        </svg>
        <div class="axis scale" aria-hidden="true">
          <span>{text(2 * step).replace(".0 ", " ")}</span>
          <span>{text(step).replace(".0 ", " ")}</span>
          <span>0</span>
        </div>
        <div class="row axis">
          <span class="grow">{clock(fromMs)}</span>
          <span>now</span>
        </div>
      </div>
      <Notes history={history} marks={shownMarks} />
      {hasTable && <Values points={points} label={summary} text={text} />}
    </section>
  );
}

function Notes({ history, marks }: { history?: History; marks: [number, string][] }): JSX.Element | null {
  const [gap, ...others] = history?.gaps ?? [];
  const notes = [
    marks.length > 0 && `Dotted: ${marks.map(([ms, label]) => `${label} at ${clock(ms)}`).join(", ")}.`,
    gap && `Shaded: ${gapText(gap)}`,
    others.length > 0 && `There ${others.length === 1 ? "is 1 older gap" : `are ${others.length} older gaps`}.`,
    history?.is_full && "The nodes record only the busiest topics and the groups with the highest lag.",
  ].filter(Boolean);
  return notes.length > 0 ? <p class="axis">{notes.join(" ")}</p> : null;
}

/** Some values of the whole plot, the newest first. */
function Values({ points, label, text }: { points: Point[]; label: string; text: Props["text"] }): JSX.Element {
  const every = Math.ceil(points.length / TABLE_ROWS);
  return (
    <table aria-label={label}>
      <tbody>
        {points
          .toReversed()
          .filter((_, at) => at % every === 0)
          .map(([ms, value]) => (
            <tr key={ms}>
              <th scope="row">{clock(ms)}</th>
              <td class="number">{value === null ? "unknown" : text(value)}</td>
            </tr>
          ))}
      </tbody>
    </table>
  );
}
