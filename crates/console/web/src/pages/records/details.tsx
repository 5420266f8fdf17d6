// One record, beside the list.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { apiAddress, Failure } from "../../api/client";
import type { Preview, ShownRecord } from "../../api/types";
import { setQuery, zone } from "../../frame/state";
import { href, type Query, topicHref } from "../../lib/address";
import { integerOf, sizeText, whole } from "../../lib/format";
import { timeText } from "../../lib/time";
import { Icon } from "../../parts/icon";
import { Action, Copy, Failed, Panel } from "../../parts/layout";
import { Num } from "../../parts/values";
import { DecodedDownload, MAX_SHOWN_BYTES, Part } from "./part";
import { headersOf, MAX_BYTES } from "./produce";
import { bytesOf, recordAt, recordPath, wholeRecord } from "./save";
import { recordId, Uncommitted } from "./table";

const MAX_HEADERS = 200;

/** The record that the address names. It is read on its own if the list does not have it. */
function useRecord(topic: string, id: string, listed: ShownRecord[]): { record?: ShownRecord; failure?: Failure } {
  const [state, setState] = useState<{ record?: ShownRecord; failure?: Failure }>({
    record: listed.find((it) => recordId(it) === id),
  });
  useEffect(() => {
    if (state.record) return;
    const find = async (): Promise<ShownRecord> => {
      const [, partition, offset] = /^(\d+)\/(\d+)$/.exec(id) ?? [];
      if (!offset) throw new Error("The URL contains no partition and offset.");
      return recordAt(topic, Number(partition), offset);
    };
    find().then(
      (record) => setState({ record }),
      (error) => setState({ failure: Failure.of(error) }),
    );
  }, []);
  return state;
}

interface Props {
  topic: string;
  id: string;
  listed: ShownRecord[];
  /** The reason why the user cannot produce. */
  blocked?: string;
  onProduce: (record: ShownRecord) => void;
  onSend: (record: ShownRecord) => void;
}

export function Details({ topic, id, listed, blocked, onProduce, onSend }: Props): JSX.Element {
  const { record, failure } = useRecord(topic, id, listed);
  const [refusal, setRefusal] = useState<Failure>();
  const produce = async (preview: ShownRecord): Promise<void> => {
    const like = await wholeRecord(topic, preview);
    // This throws for headers that the dialog cannot take.
    headersOf(like);
    onProduce(like);
  };
  const tooLarge = record && bytesOf(record) > MAX_BYTES ? `The limit is ${sizeText(MAX_BYTES)}` : undefined;
  const close = (): void => setQuery({ record: null });
  useEffect(() => {
    const onKey = (event: KeyboardEvent): unknown => event.key === "Escape" && !document.querySelector("dialog") && close();
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  const tools = (
    <>
      <Copy text={new URL(topicHref(topic, "records", { record: id }), location.href).href} label="Link" />
      <button type="button" class="plain" aria-label="Close the record" onClick={close}>
        <Icon name="close" />
      </button>
    </>
  );
  const title = record ? [`Partition ${record.partition} · offset `, <Num key="offset" of={record.offset} />] : "Record";
  return (
    <div class="details">
      <Panel title={title} tools={tools}>
        <Failed action="Cannot show the record" failure={failure} />
        {record && <Parts topic={topic} record={record} />}
        <Failed action="Cannot produce the record again" failure={refusal} />
        {record && (
          <footer>
            <Action blocked={blocked ?? tooLarge} onClick={() => produce(record).catch((error) => setRefusal(Failure.of(error)))}>
              Produce again…
            </Action>
            <Action blocked={tooLarge} onClick={() => onSend(record)}>
              Send to…
            </Action>
            {record.key && !record.key.is_cut && (
              <a href={href(["follow"], { ...followed(record.key), origin: topic })}>Follow this key</a>
            )}
          </footer>
        )}
      </Panel>
    </div>
  );
}

/** A key of the registry is followed by its JSON, because its bytes have a schema id that other topics may lack. */
function followed({ decoded, hex, text }: Preview): Query {
  if (!decoded || decoded.is_pasted || decoded.is_cut) return { key: hex ?? text, hex: hex != null };
  return { key: decoded.text.startsWith('"') ? JSON.parse(decoded.text) : decoded.text };
}

function Parts({ topic, record }: { topic: string; record: ShownRecord }): JSX.Element {
  const [failure, setFailure] = useState<Failure>();
  return (
    <>
      <p class="item row">
        <span class="grow">
          <Uncommitted of={record} />
          {timeText(Number(record.timestamp_ms), zone.value)} {zone.value}
        </span>
        {record.key?.decoded || record.value?.decoded ? (
          <DecodedDownload topic={topic} record={record} part="record" onFailure={setFailure}>
            Download as JSON
          </DecodedDownload>
        ) : (
          <a href={apiAddress(recordPath(topic, record), { part: "record" })} download>
            Download as JSON
          </a>
        )}
      </p>
      <Failed action="Cannot download the record" failure={failure} />
      <Part topic={topic} record={record} part="key" />
      <Part topic={topic} record={record} part="value" />
      {record.header_count > 0 && <Headers topic={topic} preview={record} />}
    </>
  );
}

/** The headers of a record. Long ones, such as stack traces, are read again unless the record is large. */
function Headers({ topic, preview }: { topic: string; preview: ShownRecord }): JSX.Element {
  const [{ headers, header_count }, setRecord] = useState(preview);
  const [failure, setFailure] = useState<Failure>();
  useEffect(() => {
    const isCut = headers.length < header_count || headers.some(({ key, value }) => key.is_cut || value?.is_cut);
    if (isCut && bytesOf(preview) <= MAX_BYTES)
      wholeRecord(topic, preview).then(setRecord, (error) => setFailure(Failure.of(error)));
  }, []);
  const shown = headers.slice(0, MAX_HEADERS);
  const text = (of: Preview): string => (of.hex == null ? (of.text ?? "") : `0x${of.hex}`);
  return (
    <div class="item headers">
      <h3>Headers{header_count > shown.length && `, ${whole(shown.length)} of ${whole(header_count)}`}</h3>
      {shown.map(({ key, value }, at) => (
        <div key={at} class="row">
          <pre class="grow">
            <bdi class="dim">{text(key)}</bdi>:{" "}
            {value ? <bdi>{text(value).slice(0, MAX_SHOWN_BYTES)}</bdi> : <i class="faint">null</i>}
            {value?.hex && integerOf(value.hex) && <span class="dim"> · {integerOf(value.hex)}</span>}
            {value && (value.is_cut || text(value).length > MAX_SHOWN_BYTES) && (
              <span class="dim">… {sizeText(value.bytes)}</span>
            )}
          </pre>
          {value && !value.is_cut && <Copy text={text(value)} />}
        </div>
      ))}
      <Failed action="Cannot read the whole headers" failure={failure} />
    </div>
  );
}
