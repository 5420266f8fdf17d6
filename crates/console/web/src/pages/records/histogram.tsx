// The records of a search by time: the part that was read, and the matches in it.

import type { JSX } from "preact";
import { topicPath } from "../../api/client";
import { usePoll } from "../../api/poll";
import type { Density, RecordQuery } from "../../api/types";
import { whole } from "../../lib/format";
import { bars, bucketOf, edgeMs, scaled, totals } from "../timeline/buckets";
import { Axis } from "../timeline/lanes";
import type { Reader } from "./reader";

const MAX_PARTITIONS = 32;
/** The range of a search does not move. */
const INTERVAL_MS = 3_600_000;

/** A range of offsets, or one without records, gets a plain bar. */
export function Histogram({
  topic,
  query,
  reader: { answer, records },
}: {
  topic: string;
  query: RecordQuery;
  reader: Reader;
}): JSX.Element {
  const partitions = query.partitions?.slice(0, MAX_PARTITIONS).join(",");
  const path = answer && !query.from_offset ? topicPath(topic, "/density") : undefined;
  const { data } = usePoll<Density>(path, { from_ms: query.from_ms, until_ms: query.until_ms, partitions }, INTERVAL_MS);
  const done = answer ? 1 - Number(answer.remaining) / Math.max(1, Number(answer.total)) : 0;
  const heights = data ? scaled(totals(data)) : [];
  if (!data || !answer || !heights.some(Boolean))
    return <progress class="scan" aria-label="Offsets that are read" value={done} />;
  const reachedMs = Number(answer.reached_ms ?? Number.NaN);
  const isRead = (at: number): boolean =>
    answer.cursor === null || (query.order === "oldest" ? edgeMs(data, at) <= reachedMs : edgeMs(data, at + 1) > reachedMs);
  const matched = new Set(query.filters?.length ? records.map((it) => Math.max(0, bucketOf(data, Number(it.timestamp_ms)))) : []);
  const searched = query.partitions?.length ?? data.partition_count;
  const summary = `Records by time. ${Math.floor(done * 100)}% are read, and blue bars contain matches.`;
  return (
    <div class="scanned">
      <svg class="histogram" viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={summary}>
        <path class="unread-counts" d={bars(data, heights)} />
        <path
          class="counts"
          d={bars(
            data,
            heights.map((height, at) => (isRead(at) ? height : 0)),
          )}
        />
        <path
          class="matches"
          d={bars(
            data,
            heights.map((_, at) => (matched.has(at) ? 100 : 0)),
          )}
        />
      </svg>
      <Axis fromMs={Number(data.from_ms)} untilMs={Number(data.until_ms)} />
      {data.partitions.length < searched && (
        <small>
          The bars show {data.partitions.length} of {whole(searched)} partitions.
        </small>
      )}
    </div>
  );
}
