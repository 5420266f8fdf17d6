// The records tab: browse, search and tail.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { Failure, now } from "../../api/client";
import type { RecordQuery, ShownRecord, TopicDetails } from "../../api/types";
import { address, dlog, session, setQuery, useView } from "../../frame/state";
import { whole } from "../../lib/format";
import { checksRecords, isCompacted, type TopicConfig } from "../../lib/topic";
import { lacks } from "../../parts/dialog";
import { Action, Failed, Panel, Pick, Warning } from "../../parts/layout";
import { Details } from "./details";
import { Filters, validFilter } from "./filters";
import { Histogram } from "./histogram";
import { KeyIndexNote } from "./key-index";
import { ProduceDialog, written } from "./produce";
import { orderOf, type Params, recordCommand, recordQuery } from "./query";
import { hasOmissions, MAX_ROWS, type Reader, useReader } from "./reader";
import { SaveDialog } from "./save-dialog";
import { SchemaButton } from "./schema-dialog";
import { pastedSchemas, schemaChanges } from "./schemas";
import { SendDialog } from "./send";
import { Status } from "./status";
import { RecordTable, recordId } from "./table";

const ORDERS = [
  ["newest", "Newest first"],
  ["oldest", "Oldest first"],
  ["live", "Live tail"],
] as const;

export function RecordsTab({ topic, config }: { topic: TopicDetails; config?: TopicConfig }): JSX.Element {
  const params = address.value.query;
  // A time such as -10m is read once, and not again when a record is opened.
  const query = useMemo(() => {
    try {
      return recordQuery(params, now());
    } catch (error) {
      return Failure.of(error);
    }
  }, [JSON.stringify({ ...params, record: undefined })]);
  return (
    <>
      <Filters params={params} />
      {query instanceof Failure ? (
        <Failed action="The URL contains an invalid filter" failure={query} />
      ) : (
        <Records
          topic={topic}
          example={produceExample(topic, config)}
          query={{ ...query, schemas: pastedSchemas(topic.name) }}
          params={params}
        />
      )}
    </>
  );
}

/** A command that writes a first record, if the topic is known to accept it. */
function produceExample({ name, summary, missing_rights }: TopicDetails, config?: TopicConfig): string | undefined {
  if (!summary || summary.is_internal || summary.mirror || missing_rights.includes("WRITE")) return undefined;
  if (!config || checksRecords(config)) return undefined;
  if (isCompacted(config)) return `echo key:hello | ${dlog("produce", [name], { "--key-separator": ":" })}`;
  return `echo hello | ${dlog("produce", [name])}`;
}

function emptyText(reader: Reader, query: RecordQuery, example?: string): JSX.Element | string {
  const { answer } = reader;
  if (query.order === "live") return "Waiting for new records.";
  if (answer?.cursor !== null) return answer ? "No match so far." : " ";
  if (hasOmissions(reader, query)) return "No match in the records that were searched.";
  if (query.filters?.some((it) => it.field === "value" && validFilter(`json:${it.text}`, "")))
    return "No record contains this text. To compare a field, choose the filter “JSON field”.";
  if (query.filters?.length || query.from_ms || query.until_ms || query.from_offset || query.partitions || query.committed_only)
    return "No record matches.";
  if (!example) return "The topic has no records.";
  return (
    <>
      The topic has no records: <code>{example}</code>
    </>
  );
}

/** The records that the user has ticked. Another search clears them. */
function useSelection({ source }: Reader): {
  records: Map<string, ShownRecord>;
  set: (all: ShownRecord[]) => void;
  toggle: (one: ShownRecord) => void;
} {
  const none = useMemo(() => new Map<string, ShownRecord>(), [source]);
  const [state, setState] = useState({ source, records: none });
  const records = state.source === source ? state.records : none;
  const set = (all: ShownRecord[]): void => setState({ source, records: new Map(all.map((it) => [recordId(it), it])) });
  const toggle = (one: ShownRecord): void => {
    const others = [...records.values()].filter((it) => recordId(it) !== recordId(one));
    set(others.length < records.size ? others : [...others, one]);
  };
  return { records, set, toggle };
}

interface SelectAllProps {
  reader: Reader;
  isLive: boolean;
  onSelect: (all: ShownRecord[]) => void;
}

/** Selects all results. It first reads those that the list lacks. */
function SelectAll({ reader, isLive, onSelect }: SelectAllProps): JSX.Element | null {
  const hasMore = !isLive && reader.answer?.cursor !== null;
  const readsMore = hasMore && reader.count < MAX_ROWS;
  const select = async (): Promise<void> => {
    const all = readsMore ? await reader.readAll() : reader.records;
    if (all) onSelect(all);
  };
  if (reader.count === 0) return null;
  const which = hasMore || reader.count > MAX_ROWS ? "these" : "all";
  return <Action onClick={select}>{readsMore ? "Select all" : `Select ${which} ${whole(reader.records.length)}`}</Action>;
}

function Records({
  topic: { name, missing_rights },
  example,
  query,
  params,
}: {
  topic: TopicDetails;
  example?: string;
  query: RecordQuery;
  params: Params;
}): JSX.Element {
  const reader = useReader(name, query, query.order === "live" ? 0 : written.value);
  useView(name, recordCommand(name, query, reader.records));
  const [producing, setProducing] = useState<ShownRecord>();
  const [sending, setSending] = useState<ShownRecord[]>();
  const selection = useSelection(reader);
  // Another search closes the dialog.
  const [savedSource, setSavedSource] = useState<string>();
  const [order, blocked] = [orderOf(params), lacks(missing_rights, "WRITE", "topic")];
  // Records that are on the screen go with the right to read them.
  const unreadable = lacks(missing_rights, "READ", "topic");
  return (
    <>
      <div class="row tools">
        <Pick label="Order" options={ORDERS} value={order} onPick={(order) => setQuery({ order, record: null })} />
        {!unreadable && <SelectAll reader={reader} isLive={order === "live"} onSelect={selection.set} />}
        {selection.records.size > 0 && (
          <>
            <Action onClick={() => setSending([...selection.records.values()])}>Send {whole(selection.records.size)} to…</Action>
            <button type="button" onClick={() => selection.set([])}>
              Select none
            </button>
          </>
        )}
        <span class="grow" />
        <span class="row">
          <SchemaButton topic={name} />
          <button type="button" onClick={reader.restart}>
            Reload
          </button>
          <button
            type="button"
            disabled={reader.count === 0 || Boolean(unreadable)}
            onClick={() => setSavedSource(reader.source)}
          >
            Save results
          </button>
        </span>
      </div>
      {selection.records.size >= MAX_ROWS && (reader.answer?.cursor || reader.count > MAX_ROWS) && (
        <Warning>The console keeps {whole(MAX_ROWS)} records, and the search may have more. Narrow it by time or offset.</Warning>
      )}
      {unreadable ? (
        <Warning>The records are not shown. {unreadable}.</Warning>
      ) : (
        <Status reader={reader} query={query} params={params}>
          <Histogram key={reader.source} topic={name} query={query} reader={reader} />
          <KeyIndexNote
            key={`index ${reader.source}`}
            topic={name}
            answer={reader.answer}
            isReading={reader.isReading}
            blocked={lacks(missing_rights, "ALTER_CONFIGS", "topic")}
          />
        </Status>
      )}
      {!unreadable && (
        <>
          <Panel>
            <RecordTable
              topic={name}
              records={reader.records}
              query={params}
              source={reader.source}
              selected={selection.records}
              onSelect={session.value?.is_read_only ? undefined : selection.toggle}
              empty={emptyText(reader, query, example)}
            />
          </Panel>
          {params.record && (
            <Details
              key={`${params.record} ${schemaChanges.value}`}
              topic={name}
              id={params.record}
              listed={reader.records}
              blocked={blocked}
              onProduce={setProducing}
              onSend={(record) => setSending([record])}
            />
          )}
        </>
      )}
      {savedSource === reader.source && (
        <SaveDialog topic={name} query={query} loaded={reader} onClose={() => setSavedSource(undefined)} />
      )}
      {producing && <ProduceDialog topic={name} like={producing} onClose={() => setProducing(undefined)} />}
      {sending && (
        <SendDialog topic={name} records={sending} onDone={() => selection.set([])} onClose={() => setSending(undefined)} />
      )}
    </>
  );
}
