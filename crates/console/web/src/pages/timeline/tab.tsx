// The timeline of a topic: its records by time and partition, and the places of its groups.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { now, topicPath } from "../../api/client";
import { usePoll } from "../../api/poll";
import type { Density, GroupDetails, GroupList, TopicDetails } from "../../api/types";
import { address, curl, dlog, setQuery, useView, zone } from "../../frame/state";
import { groupHref, type Query, topicHref } from "../../lib/address";
import { counted, rateText, whole } from "../../lib/format";
import { secondsText } from "../../lib/time";
import { Failed, OlderNodes, Panel, Pick, Warning } from "../../parts/layout";
import { Plot } from "../../parts/plot";
import { Pager } from "../../parts/table";
import { Lag, Name } from "../../parts/values";
import { edgeMs, totals } from "./buckets";
import { Lanes, type Positions, type Range } from "./lanes";
import { isoOf, Selection, select } from "./selection";

const BUCKETS = 120;
/** With these buckets, a request can have 33 partitions. */
const LANES = 32;
const TICK_MS = 5000;
const INTERVAL_MS = 10_000;
const HOUR_MS = 3_600_000;
const SPANS = [
  ["5m", "5 min"],
  ["30m", "30 min"],
  ["3h", "3 h"],
  ["24h", "24 h"],
  ["all", "All"],
] as const;
const SPAN_MS = new Map([
  ["5m", 300_000],
  ["30m", 1_800_000],
  ["3h", 10_800_000],
  ["24h", 86_400_000],
]);

function rangeOf(from = "", until = ""): Range | undefined {
  const range: Range = [Date.parse(from), Date.parse(until)];
  return range[0] >= 0 && range[0] < range[1] ? range : undefined;
}

/** The range of a span, which is one of `SPANS` or two times. Its buckets keep their times while it moves. */
function useRange(span: string): Query {
  const [tickMs, setTickMs] = useState(now);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setTickMs(now()), TICK_MS);
    return () => clearInterval(timer);
  }, []);
  const [fixed, lengthMs] = [rangeOf(...span.split("/")), SPAN_MS.get(span)];
  if (fixed) return { from_ms: fixed[0], until_ms: fixed[1] };
  const stepMs = lengthMs ? lengthMs / BUCKETS : TICK_MS;
  const untilMs = Math.ceil((tickMs + TICK_MS) / stepMs) * stepMs;
  return { from_ms: lengthMs && untilMs - lengthMs, until_ms: untilMs };
}

/** The time of the oldest unread record of a group, by partition. */
function usePosition(topic: string, id: string | undefined): Map<number, number> {
  const { data } = usePoll<GroupDetails>(id === undefined ? undefined : "group", { id }, INTERVAL_MS);
  const [times, setTimes] = useState(new Map<number, number>());
  useEffect(() => {
    const rows = data && data.id === id ? data.partitions.filter((row) => row.topic === topic && row.lag?.age_ms != null) : [];
    setTimes(new Map(rows.map((row) => [row.partition, now() - Number(row.lag?.age_ms)])));
  }, [data, id]);
  return times;
}

function Notes({ all, isPresent }: { all: Density; isPresent: boolean }): JSX.Element {
  const sum = (side: "before" | "after" | "offloaded"): number =>
    all.partitions.reduce((sum, row) => sum + Number(row[side] ?? 0), 0);
  const uncounted = all.partitions.filter((row) => !row.counts).length;
  const notes = [
    all.partitions.length < all.partition_count &&
      `The histogram is a sample of ${all.partitions.length} of ${whole(all.partition_count)} partitions.`,
    `The plot has about ${counted(
      totals(all).reduce((sum, count) => sum + count, 0),
      "offset",
    )}, by the timestamps of producers. Each record and each end of a transaction takes one offset.`,
    uncounted > 0 && `It lacks ${counted(uncounted, "partition")}.`,
    sum("before") > 0 && `About ${whole(sum("before"))} are older.`,
    sum("offloaded") > 0 &&
      `${whole(sum("offloaded"))} offsets of the topic are in object storage. Only the newest timestamp of each of their segments is known, so they can appear later than their time, or as a peak.`,
    all.is_compacted && "Compaction removes records, and their offsets still count.",
  ];
  return (
    <>
      {isPresent && sum("after") > 0 && (
        <Warning>Timestamps in the future are not shown: about {counted(sum("after"), "offset")}.</Warning>
      )}
      <p class="item dim">{notes.filter(Boolean).join(" ")}</p>
    </>
  );
}

function Values({ all }: { all: Density }): JSX.Element {
  return (
    <details class="item">
      <summary>Values of the histogram</summary>
      <table aria-label="Values of the histogram">
        <tbody>
          {totals(all).map(
            (count, at) =>
              count > 0 && (
                <tr key={at}>
                  <th scope="row">{secondsText(edgeMs(all, at), zone.value, now())}</th>
                  <td class="number">{whole(count)}</td>
                </tr>
              ),
          )}
        </tbody>
      </table>
    </details>
  );
}

export function TimelineTab({ topic: { name, partition_count: count } }: { topic: TopicDetails }): JSX.Element {
  const { span = "all", from, until, after } = address.value.query;
  const [path, range, selection] = [topicPath(name, "/density"), useRange(span), rangeOf(from, until)];
  useView(
    name,
    selection
      ? dlog("consume", [name], { "--from": isoOf(selection[0]), "--until": isoOf(selection[1]), "--json": true })
      : curl(path),
  );
  const { data: all, failure } = usePoll<Density>(path, { ...range, buckets: BUCKETS }, INTERVAL_MS);
  const first = Math.max(0, Math.min(Math.floor(Number(after)) || 0, count - 1));
  const partitions = Array.from({ length: Math.min(LANES, count - first) }, (_, at) => first + at).join(",");
  const paged = usePoll<Density>(
    all && count > LANES ? path : undefined,
    { from_ms: all?.from_ms, until_ms: all?.until_ms, buckets: BUCKETS, partitions },
    INTERVAL_MS,
  );
  const { groups = [], page } = usePoll<GroupList>("groups", { topic: name, limit: 4 }, INTERVAL_MS).data ?? {};
  const otherGroups = (page?.total ?? 0) - groups.length;
  const positions: Positions = [
    usePosition(name, groups[0]?.id),
    usePosition(name, groups[1]?.id),
    usePosition(name, groups[2]?.id),
    usePosition(name, groups[3]?.id),
  ];
  const lengthMs = SPAN_MS.get(span);
  const shown = count > LANES ? paged.data : all;
  const legend = (
    <p class="row wrap grow readers">
      {groups.map(({ id, lag }, at) => (
        <a key={id} class="chip" href={groupHref(id)} title="The group's marks are at the end of the oldest unread batches">
          <b class={`g${at}`} aria-hidden="true">
            ▍
          </b>
          <Name of={id} /> <Lag of={lag} />
        </a>
      ))}
      {otherGroups > 0 && <a href={topicHref(name, "groups")}>+ {counted(otherGroups, "group")} without marks</a>}
    </p>
  );
  const spans = <Pick label="Time" options={SPANS} value={span as "all"} onPick={(span) => setQuery({ span })} />;
  return (
    <div class="stack">
      <Failed action="Cannot count the records" failure={failure ?? paged.failure} />
      <OlderNodes effect="partitions with their leader there have no counts" />
      <Panel
        tools={
          <>
            {legend}
            {spans}
          </>
        }
      >
        {all && shown && (
          <>
            <Lanes all={all} shown={shown} positions={positions} selection={selection} onSelect={select} />
            <Selection topic={name} all={all} range={selection} />
            <Notes all={all} isPresent={!span.includes("/") && Number(all.until_ms) > now()} />
            <Values all={all} />
          </>
        )}
        <Pager page={{ total: count, next: first + LANES < count ? first + LANES : null }} size={LANES} />
      </Panel>
      <Plot
        title="Records received per second"
        aside="by the clocks of the nodes"
        span={lengthMs && lengthMs <= HOUR_MS ? "hour" : "day"}
        history={["history/traffic", { topic: name }]}
        points={[]}
        text={rateText}
      />
    </div>
  );
}
