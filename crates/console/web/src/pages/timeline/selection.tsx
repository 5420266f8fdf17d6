// The selected range of the timeline: its fields, its count, and the way to its records.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Failure, now, read, topicPath } from "../../api/client";
import { usePlan } from "../../api/plan";
import type { Density } from "../../api/types";
import { setQuery, zone } from "../../frame/state";
import { topicHref } from "../../lib/address";
import { counted, whole } from "../../lib/format";
import { parseTime, timeText } from "../../lib/time";
import { Field } from "../../parts/dialog";
import { Failed } from "../../parts/layout";
import { edgeMs, totals } from "./buckets";
import type { Range } from "./lanes";

/** Leaders look up both ends in each partition. */
const TIMEOUT_MS = 15_000;

export function isoOf(ms: number): string {
  return new Date(ms).toISOString();
}

export function select([from, until]: Range): void {
  setQuery({ from: isoOf(from), until: isoOf(until) }, true);
}

/** The buckets around the highest one that have at least half of its count. */
function peakOf(all: Density): Range {
  const counts = totals(all);
  const top = Math.max(...counts);
  const at = counts.indexOf(top);
  const first = counts.findLastIndex((count, other) => other < at && count < top / 2) + 1;
  const end = counts.findIndex((count, other) => other > at && count < top / 2);
  return [edgeMs(all, first), edgeMs(all, end < 0 ? counts.length : end)];
}

/** Counts the range as one bucket. */
function Count({ topic, range: [from, until] }: { topic: string; range: Range }): JSX.Element {
  const query = { from_ms: from, until_ms: until, buckets: 1 };
  const ask = (signal: AbortSignal): Promise<Density> =>
    read(topicPath(topic, "/density"), { query, signal, timeoutMs: TIMEOUT_MS });
  // A range that reaches into the future still grows.
  const { plan, failure } = usePlan(ask, [from, until, until > now()]);
  if (!plan) return failure ? <Failed action="The range is not counted" failure={failure} /> : <p class="dim">Counting…</p>;
  const known = plan.partitions.filter((it) => it.counts).length;
  return (
    <p class="row wrap">
      <b>
        About {counted(totals(plan)[0] ?? 0, "offset")}
        {until > now() && " so far"}
      </b>
      {known < plan.partition_count && `in ${whole(known)} of ${counted(plan.partition_count, "partition")}`}
      <a class="button" href={topicHref(topic, "records", { from: isoOf(from), until: isoOf(until), order: "oldest" })}>
        Read them
      </a>
      <button type="button" onClick={() => setQuery({ span: `${isoOf(from)}/${isoOf(until)}`, from: null, until: null })}>
        Zoom in
      </button>
    </p>
  );
}

export function Selection({ topic, all, range }: { topic: string; all: Density; range?: Range }): JSX.Element {
  const [failure, setFailure] = useState<Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    try {
      const fields = new FormData(event.currentTarget as HTMLFormElement);
      const [from = 0, until = 0] = ["from", "until"].map((name) =>
        Math.round(parseTime(String(fields.get(name)).trim() || "-0s", zone.value, now())),
      );
      if (from >= until) throw new Error("The range must begin before its end.");
      select([from, until]);
      setFailure(undefined);
    } catch (error) {
      setFailure(Failure.of(error));
    }
  };
  const [from, until] = (range ?? []).map((ms) => timeText(ms, zone.value));
  return (
    <div class="item">
      <form key={`${from} ${until}`} class="fields" onSubmit={submit}>
        <Field label={`From, ${zone.value}`}>
          <input name="from" required placeholder="-10m" defaultValue={from} />
        </Field>
        <Field label="Until">
          <input name="until" placeholder="now" defaultValue={until} />
        </Field>
        <button type="submit">Select</button>
        <button type="button" disabled={!totals(all).some(Boolean)} onClick={() => select(peakOf(all))}>
          Select the peak
        </button>
      </form>
      <Failed action="The selection is unchanged" failure={failure} />
      <div role="status">
        {range ? <Count topic={topic} range={range} /> : <p class="dim">Drag over the plot to select records.</p>}
      </div>
    </div>
  );
}
