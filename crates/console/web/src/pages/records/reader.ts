// Reads the records of a query, request after request.

import { useEffect, useRef, useState } from "preact/hooks";
import { Failure, read, topicPath } from "../../api/client";
import { pause } from "../../api/poll";
import type { Gap, RecordAnswer, RecordQuery, ShownRecord } from "../../api/types";

/** The records that the page keeps. */
export const MAX_ROWS = 2000;
/** A search pauses after this many further records. */
const PAGE_ROWS = 100;
const MAX_GAPS = 20;
const IDLE_PAUSE_MS = 300;
const RETRY_PAUSE_MS = 1000;
/** A request may wait for a place, and for several silent leaders. */
const TIMEOUT_MS = 15_000;

export interface Results {
  /** In a live tail the newest is first. */
  records: ShownRecord[];
  /** The number of all delivered records, also of those that the page has dropped. */
  count: number;
  gaps: Gap[];
  /** Whether there were more gaps than the page keeps. */
  hasMoreGaps?: boolean;
  /** Whether the key index has searched some offsets in which keys may have a schema. */
  maySkipEncodedKeys?: boolean;
  /** The last answer. */
  answer?: RecordAnswer;
  failure?: Failure;
}

export interface Reader extends Results {
  isReading: boolean;
  /** Changes when the reading begins again. */
  source: string;
  stop: () => void;
  resume: () => void;
  /** Reads on until the query is finished or the page is full. Returns the records, unless the reading was stopped. */
  readAll: () => Promise<ShownRecord[] | undefined>;
  restart: () => void;
}

export const NOTHING: Results = { records: [], count: 0, gaps: [] };

/** Whether the offsets that a query has read may contain matches that it has not delivered, or it leaves out partitions. */
export function hasOmissions({ gaps, maySkipEncodedKeys, answer }: Results, query: RecordQuery): boolean {
  return gaps.length > 0 || Boolean(maySkipEncodedKeys) || (!query.partitions && Boolean(answer?.other_partitions));
}

/** Whether a query has delivered all matches of its topic. */
export function isComplete(results: Results, query: RecordQuery): boolean {
  return results.answer?.cursor === null && !hasOmissions(results, query);
}

/** Sorts each partition by offset, and merges the partitions by time. */
export function oldestFirst(records: ShownRecord[]): ShownRecord[] {
  const byOffset = records.toSorted((one, other) => Number(BigInt(one.offset) - BigInt(other.offset)));
  return byTime(byOffset, 1);
}

/** Sorts by time, in the direction of `sign`. The records of one partition keep their order, whatever their timestamps are. */
function byTime(records: ShownRecord[], sign: number): ShownRecord[] {
  const reached = new Map<number, number>();
  const timed = records.map((record) => {
    const time = Math.max(reached.get(record.partition) ?? -Infinity, sign * Number(record.timestamp_ms));
    reached.set(record.partition, time);
    return { record, time };
  });
  return timed.sort((one, other) => one.time - other.time).map((it) => it.record);
}

function withAnswer(last: Results, answer: RecordAnswer, order: RecordQuery["order"]): Results {
  const isLive = order === "live";
  const records = isLive
    ? [...answer.records.toReversed(), ...last.records].slice(0, MAX_ROWS)
    : [...last.records, ...answer.records].slice(-MAX_ROWS);
  // Each answer repeats the partitions that are still unavailable, and may repeat other gaps.
  const added = answer.gaps.filter((gap) => !isLive || gap.reason !== "open_transaction");
  const gaps = [...added, ...last.gaps.filter((gap) => gap.reason !== "unavailable")];
  const distinct = new Map(gaps.map((gap) => [`${gap.partition} ${gap.reason} ${gap.from}`, gap]));
  const lasting = [...distinct.values()].filter((gap) => gap.reason !== "unavailable");
  const unavailable = answer.gaps.filter((gap) => gap.reason === "unavailable");
  // The likely partitions of a key come before the others.
  const merged = answer.key_partition == null ? records : byTime(records, order === "oldest" ? 1 : -1);
  return {
    records: merged,
    count: last.count + answer.records.length,
    gaps: [...unavailable, ...lasting.slice(0, MAX_GAPS)],
    hasMoreGaps: last.hasMoreGaps || lasting.length > MAX_GAPS,
    maySkipEncodedKeys: last.maySkipEncodedKeys || answer.key_index?.may_skip_encoded_keys,
    answer,
  };
}

function pauseAfter(answer: RecordAnswer, isLive: boolean): number {
  if (answer.read.length > 0) return 0;
  if (isLive) return IDLE_PAUSE_MS;
  return answer.gaps.length > 0 ? RETRY_PAUSE_MS : 0;
}

/** Continues at the cursor of `results`. A failed request is repeated with the same cursor, so no record is lost or doubled. */
export async function readOn(
  topic: string,
  query: RecordQuery,
  results: Results,
  stop: AbortSignal,
  show: (results: Results) => void,
  maxCount = results.count + PAGE_ROWS,
): Promise<void> {
  const isLive = query.order === "live";
  const wanted = isLive ? Infinity : maxCount;
  let [last, pauseMs] = [results, 0];
  while (last.count < wanted && last.answer?.cursor !== null) {
    await pause(pauseMs, stop);
    try {
      const body = { ...query, cursor: last.answer?.cursor, limit: isLive ? undefined : wanted - last.count };
      const answer = await read<RecordAnswer>(topicPath(topic, "/records/query"), { body, signal: stop, timeoutMs: TIMEOUT_MS });
      [last, pauseMs] = [withAnswer(last, answer, query.order), pauseAfter(answer, isLive)];
    } catch (error) {
      [last, pauseMs] = [{ ...last, failure: Failure.of(error) }, RETRY_PAUSE_MS];
    }
    if (stop.aborted) return;
    show(last);
    if (last.failure && !last.failure.isTemporary) return;
  }
}

/** The reading begins again when `writes` changes. */
export function useReader(topic: string, query: RecordQuery, writes = 0): Reader {
  const [restarts, setRestarts] = useState(0);
  const source = JSON.stringify([topic, query, restarts, writes]);
  const [state, setState] = useState({ source, results: NOTHING, isReading: true });
  const running = useRef(new AbortController());
  const begin = async (results: Results, maxCount?: number): Promise<ShownRecord[] | undefined> => {
    running.current.abort();
    running.current = new AbortController();
    const { signal } = running.current;
    let latest = results;
    const show = (results: Results): void => {
      latest = results;
      setState({ source, results, isReading: true });
    };
    show(results);
    await readOn(topic, query, results, signal, show, maxCount);
    if (signal.aborted) return undefined;
    setState((last) => ({ ...last, isReading: false }));
    return latest.records;
  };
  useEffect(() => {
    void begin(NOTHING);
    return () => running.current.abort();
  }, [source]);
  const { results, isReading } = state.source === source ? state : { results: NOTHING, isReading: true };
  return {
    ...results,
    isReading,
    source,
    stop: () => {
      running.current.abort();
      setState((last) => ({ ...last, isReading: false }));
    },
    resume: () => void begin(results),
    readAll: () => begin(results, MAX_ROWS),
    restart: () => setRestarts((count) => count + 1),
  };
}
