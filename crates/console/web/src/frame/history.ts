// The values of the overview since the page was opened.

import { signal } from "@preact/signals";
import type { GroupLag, Overview } from "../api/types";
import { type Point, withPoint } from "../parts/plot";
import { isPartial } from "../parts/values";

interface History {
  records: Point[];
  latency: Point[];
  lag: Point[];
  /** The records of the busiest topics. */
  topics: Map<string, Point[]>;
}

export const history = signal<History>({ records: [], latency: [], lag: [], topics: new Map() });

/** A lag in ms for a plot. Unread records without a timestamp have no age. */
export function lagMs(lag: GroupLag | null | undefined): number | null {
  if (lag?.age_ms != null) return Number(lag.age_ms);
  return lag && lag.records === lag.not_due && !isPartial(lag) ? 0 : null;
}

export function addSamples(overview: Overview): void {
  const last = history.peek();
  const topics = overview.busiest.map(
    ({ name, traffic }) => [name, withPoint(last.topics.get(name) ?? [], traffic?.records_in)] as const,
  );
  history.value = {
    records: withPoint(last.records, overview.traffic?.records_in),
    latency: withPoint(last.latency, overview.produce_p99_ms),
    lag: withPoint(last.lag, lagMs(overview.highest_lag?.lag)),
    topics: new Map(topics),
  };
}
