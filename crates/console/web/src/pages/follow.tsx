// Follows one key through several topics. Each topic gets a search of its own.

import type { JSX } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { Failure, now } from "../api/client";
import { usePoll } from "../api/poll";
import type { RecordQuery, ShownRecord, TopicList } from "../api/types";
import { address, setQuery, useView, zone } from "../frame/state";
import { type Query, topicHref } from "../lib/address";
import { counted, durationText, sentence, whole } from "../lib/format";
import { parseTime, timeText } from "../lib/time";
import { Field } from "../parts/dialog";
import { Failed, Head, Panel, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Name, Num } from "../parts/values";
import { EncodedKeys, KeyIndexNote } from "./records/key-index";
import { recordCommand } from "./records/query";
import { isComplete, NOTHING, type Results, readOn } from "./records/reader";
import { pastedSchemas } from "./records/schemas";
import { Line, recordId, Uncommitted } from "./records/table";
import { Axis } from "./timeline/lanes";

const MAX_TOPICS = 20;
/** The search of a topic stops after this many records. */
const MAX_RECORDS = 1000;
/** A node runs four searches at a time, for all users. */
const PARALLEL = 2;
const LIST_INTERVAL_MS = 3_600_000;

interface Found {
  topic: string;
  record: ShownRecord;
  ms: number;
}

function namesOf(text = ""): string[] {
  return [...new Set(text.split(/[\s,;]+/).filter(Boolean))];
}

/** The parameter that finds the key in the records tab. */
function keyFilter(): Query {
  const { key, hex, scan } = address.value.query;
  return { [hex ? "key.hex" : "key"]: key, scan };
}

/** Runs the searches, and keeps the results of those whose query stays the same. */
function useSearches(searches: [string, RecordQuery][]): { results: Results[]; isReading: boolean; stop: () => void } {
  const keys = searches.map((search) => JSON.stringify(search));
  const known = useRef(new Map<string, Results>());
  const [running, setRunning] = useState<AbortController>();
  const [, setAnswers] = useState(0);
  useEffect(() => {
    const stop = new AbortController();
    known.current = new Map([...known.current].filter(([key, last]) => keys.includes(key) && last.answer?.cursor === null));
    const waiting = searches.filter((search) => !known.current.has(JSON.stringify(search)));
    const work = async (): Promise<void> => {
      for (let next = waiting.shift(); next && !stop.signal.aborted; next = waiting.shift()) {
        const key = JSON.stringify(next);
        const show = (results: Results): void => {
          known.current.set(key, results);
          setAnswers((count) => count + 1);
        };
        await readOn(...next, NOTHING, stop.signal, show, MAX_RECORDS);
      }
    };
    setRunning(stop);
    void Promise.all(Array.from({ length: PARALLEL }, work)).then(() => setRunning((last) => (last === stop ? undefined : last)));
    return () => stop.abort();
  }, [keys.join()]);
  return {
    results: keys.map((key) => known.current.get(key) ?? NOTHING),
    isReading: Boolean(running),
    stop: () => running?.abort(),
  };
}

function Form({ topics }: { topics: string[] }): JSX.Element {
  const { key, from, hex } = address.value.query;
  const [failure, setFailure] = useState<Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget as HTMLFormElement);
    const field = (name: string): string => String(fields.get(name));
    try {
      const fromMs = field("from").trim() ? parseTime(field("from"), zone.value, now()) : undefined;
      const since = fromMs === undefined ? null : new Date(fromMs).toISOString();
      setQuery({ key: field("key"), topics: namesOf(field("topics")).join(",") || null, from: since });
      setFailure(undefined);
    } catch (error) {
      setFailure(Failure.of(error));
    }
  };
  return (
    <>
      <form key={JSON.stringify([key, from, topics])} class="panel fields" onSubmit={submit}>
        <Field label={hex ? "Key, as hex" : "Key"}>
          <input name="key" required autocomplete="off" defaultValue={key} />
        </Field>
        <Field label={`Topics, at most ${MAX_TOPICS}`}>
          <input name="topics" autocomplete="off" placeholder="the busiest" defaultValue={topics.join(", ")} />
        </Field>
        <Field label={`From, ${zone.value}`}>
          <input name="from" placeholder="the oldest record" defaultValue={from && timeText(Date.parse(from), zone.value)} />
        </Field>
        <button type="submit" class="main">
          Follow
        </button>
      </form>
      <Failed action="The search has not begun" failure={failure} />
    </>
  );
}

/** Says what the search of a topic has covered. */
function Coverage({
  topic,
  results: { answer, count, failure, gaps, maySkipEncodedKeys },
  isReading,
}: {
  topic: string;
  results: Results;
  isReading: boolean;
}): JSX.Element {
  if (failure && !(failure.isTemporary && answer)) return <span class="bad">{sentence(failure.message)}</span>;
  if (!answer) return <>{isReading ? "Waiting." : "Not searched."}</>;
  const done = String(BigInt(answer.total) - BigInt(answer.remaining));
  return (
    <>
      {counted(count, "record")} in {answer.cursor === null ? "" : `${whole(done)} of `}
      {counted(answer.total, "offset")}
      {answer.other_partitions > 0 ? " of 1,000 partitions. " : ". "}
      {maySkipEncodedKeys && "Encoded keys are left out. "}
      {(gaps.length > 0 || (answer.cursor !== null && !isReading)) && (
        <a class="underlined" href={topicHref(topic, "records", { ...keyFilter(), from: address.value.query.from })}>
          {gaps.length > 0 ? "The search has gaps" : "Continue in the topic"}
        </a>
      )}
      <KeyIndexNote topic={topic} answer={answer} isReading={isReading && answer.cursor !== null} />
    </>
  );
}

function Dots({ topics, found }: { topics: string[]; found: Found[] }): JSX.Element {
  const [fromMs, untilMs] = [found[0]?.ms ?? 0, found.at(-1)?.ms ?? 0];
  const dot = ({ ms }: Found): string => `M${(((ms - fromMs) / Math.max(1, untilMs - fromMs)) * 100).toFixed(2)} 50h0`;
  return (
    <div class="item">
      <div class="lanes" role="img" aria-label="The records by topic and time; the table below lists them all">
        {topics.map((topic, at) => [
          <small key={`label ${topic}`} class="cut">
            {topic}
          </small>,
          <svg key={topic} viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
            <path class="grid" d="M0 50H100" />
            <path
              class={`dots g${at % 4}`}
              d={found
                .filter((it) => it.topic === topic)
                .map(dot)
                .join("")}
            />
          </svg>,
        ])}
        <span />
        <Axis fromMs={fromMs} untilMs={untilMs} />
      </div>
    </div>
  );
}

function Records({ found }: { found: Found[] }): JSX.Element {
  const link = ({ topic, record, ms }: Found): JSX.Element => (
    <a
      class="open"
      href={topicHref(topic, "records", { ...keyFilter(), partitions: record.partition, record: recordId(record) })}
    >
      {timeText(ms, zone.value, now())}
    </a>
  );
  const columns: Column<Found>[] = [
    { title: `Time, ${zone.value}`, cell: link },
    { title: "After the first", class: "number minor dim", cell: ({ ms }) => `+${durationText(ms - (found[0]?.ms ?? ms))}` },
    { title: "Topic", class: "key", cell: (it) => it.topic },
    {
      title: "Partition · offset",
      class: "minor dim",
      cell: ({ record }) => [`${record.partition} · `, <Num key="offset" of={record.offset} />],
    },
    {
      title: "Value",
      class: "wide",
      cell: ({ record }) => (
        <>
          <Uncommitted of={record} />
          <Line of={record.value} />
        </>
      ),
    },
  ];
  return (
    <div class="records">
      <Table
        label="Records"
        columns={columns}
        rows={found}
        rowKey={(it) => `${it.topic} ${recordId(it.record)}`}
        source={location.hash}
      />
    </div>
  );
}

/** The topics of the address. Without them: the topic that the user came from, and the busiest ones. */
function useTopics(): { topics: string[]; leftOut: number; failure?: Failure } {
  const { topics: named, origin } = address.value.query;
  const { data, failure } = usePoll<TopicList>(
    named ? undefined : "topics",
    { sort: "traffic", limit: MAX_TOPICS },
    LIST_INTERVAL_MS,
  );
  const all = namesOf(named ?? (data && [origin, ...data.topics.map((it) => it.name)].join()));
  const topics = all.slice(0, MAX_TOPICS);
  return {
    topics,
    leftOut: (named ? all.length : (data?.page.total ?? 0)) - topics.length,
    failure: named ? undefined : failure,
  };
}

export function FollowPage(): JSX.Element {
  const { key, from, hex, scan } = address.value.query;
  const { topics, leftOut, failure } = useTopics();
  const fromMs = Date.parse(from ?? "");
  const query: RecordQuery = {
    order: "newest",
    filters: [{ field: "key", test: "is", text: key, is_hex: Boolean(hex) }],
    from_ms: Number.isNaN(fromMs) ? undefined : String(fromMs),
    ignores_key_index: scan ? true : undefined,
  };
  const searched = key === undefined ? [] : topics;
  const { results, isReading, stop } = useSearches(searched.map((topic) => [topic, { ...query, schemas: pastedSchemas(topic) }]));
  const commands = searched.map((topic, at) => recordCommand(topic, query, results[at]?.records));
  useView("Follow a key", commands.every(Boolean) ? commands.join("; ") : undefined);
  const found = useMemo(() => {
    const all = searched.flatMap((topic, at) =>
      (results[at]?.records ?? []).toReversed().map((record) => ({ topic, record, ms: Number(record.timestamp_ms) })),
    );
    return all.sort((one, other) => one.ms - other.ms);
  }, [searched.join(), ...results]);
  const withKey = [...new Set(found.map((it) => it.topic))];
  const unfinished = results.filter((it) => !isComplete(it, query) && it.failure?.code !== "not_found").length;
  const isLowerBound = !isReading && (unfinished > 0 || leftOut > 0);
  const amount = `${isLowerBound ? "at least " : ""}${counted(found.length, "record")} in ${counted(withKey.length, "topic")}`;
  const since = query.from_ms ? ` since ${timeText(fromMs, zone.value)}` : "";
  const title =
    key === undefined || searched.length === 0
      ? "Follow a key"
      : [<Name key="key" of={key} />, ` has ${amount}${since}${isReading ? " so far" : ""}.`];
  const facts =
    !isReading && unfinished > 0
      ? `The search is incomplete in ${counted(unfinished, "topic")}, as the list of searches shows.`
      : "The partitions that clients usually choose for the key are searched first, and then the others.";
  return (
    <>
      <Head title={title} facts={facts}>
        {isReading && (
          <button type="button" onClick={stop}>
            Stop
          </button>
        )}
      </Head>
      <div class="stack">
        <Form topics={topics} />
        <Failed action="Cannot list the topics" failure={failure} />
        {leftOut > 0 && <Warning>{counted(leftOut, "further topic")} left out. Enter the topics to search.</Warning>}
        {results.some((it) => it.maySkipEncodedKeys) && <EncodedKeys />}
        {found.length > 0 && (
          <Panel>
            <Dots topics={withKey} found={found} />
            <Records found={found} />
          </Panel>
        )}
        <Panel title="Searches">
          <dl class="facts item">
            {searched.map((topic, at) => [
              <dt key={`name ${topic}`} class="cut">
                {topic}
              </dt>,
              <dd key={topic}>
                <Coverage topic={topic} results={results[at] ?? NOTHING} isReading={isReading} />
              </dd>,
            ])}
          </dl>
        </Panel>
      </div>
    </>
  );
}
