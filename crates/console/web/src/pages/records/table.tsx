import type { ComponentChildren, JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { now } from "../../api/client";
import type { Preview, ShownRecord } from "../../api/types";
import { zone } from "../../frame/state";
import { topicHref } from "../../lib/address";
import { CONTROLS, integerOf, whole } from "../../lib/format";
import { timeText } from "../../lib/time";
import { type Column, Table } from "../../parts/table";
import { Flag, Num } from "../../parts/values";
import type { Params } from "./query";

/** The characters of a preview that a row has room for. */
const ROW_CHARS = 200;
/** Longer text stays text in a row, also with control characters. */
const MAX_ID_BYTES = 16;
/** A live tail draws only its newest rows, so that the browser keeps up. */
const LIVE_ROWS = 100;

/** The value of the parameter `record` in the address. */
export function recordId({ partition, offset }: ShownRecord): string {
  return `${partition}/${offset}`;
}

function lineText({ decoded, text, hex, bytes }: Preview): string {
  if (decoded) return decoded.text;
  if (text != null && (hex == null || bytes > MAX_ID_BYTES)) return text;
  const number = hex && integerOf(hex);
  return `${number ? `${number} · ` : ""}0x${hex}`;
}

/** One line of a key or a value. `marked` is the text that the search asks for. */
export function Line({ of, marked }: { of: Preview | null | undefined; marked?: string }): JSX.Element {
  if (!of) return <i class="faint">null</i>;
  if (of.bytes === 0 && !of.decoded) return <i class="faint">empty</i>;
  const text = lineText(of).slice(0, ROW_CHARS).replace(CONTROLS, "·");
  const at = marked ? text.indexOf(marked) : -1;
  if (!marked || at < 0) return <bdi>{text}</bdi>;
  return (
    <bdi>
      {text.slice(0, at)}
      <mark>{marked}</mark>
      {text.slice(at + marked.length)}
    </bdi>
  );
}

/** Marks a record that readers of committed records do not get. */
export function Uncommitted({ of }: { of: ShownRecord }): JSX.Element | null {
  if (!of.uncommitted) return null;
  return (
    <>
      <Flag>{of.uncommitted === "aborted" ? "aborted" : "not committed yet"}</Flag>{" "}
    </>
  );
}

interface Props {
  /** The selected records, by `recordId`. Without `onSelect` the rows have no boxes. */
  selected?: Map<string, ShownRecord>;
  onSelect?: (record: ShownRecord) => void;
  topic: string;
  records: ShownRecord[];
  /** The parameters of the address. */
  query: Params;
  source?: string;
  empty?: ComponentChildren;
}

export function RecordTable({ topic, records, query, source, empty, selected, onSelect }: Props): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const shown = query.order === "live" && !showsAll ? records.slice(0, LIVE_ROWS) : records;
  const columns = useMemo((): Column<ShownRecord>[] => {
    const link = (record: ShownRecord): JSX.Element => (
      <>
        {onSelect && (
          <input
            type="checkbox"
            aria-label={`Select partition ${record.partition}, offset ${record.offset}`}
            checked={selected?.has(recordId(record))}
            onChange={() => onSelect(record)}
          />
        )}
        <a class="open" href={topicHref(topic, "records", { ...query, record: recordId(record) })}>
          {timeText(Number(record.timestamp_ms), zone.value, now())}
        </a>
      </>
    );
    return [
      { title: `Time, ${zone.value}`, cell: link },
      {
        title: "Partition · offset",
        class: "minor dim",
        cell: (record) => [`${record.partition} · `, <Num key="offset" of={record.offset} />],
      },
      {
        title: "Key",
        class: "key",
        cell: (record) => <Line of={record.key} marked={query["key.has"]} />,
      },
      {
        title: "Value",
        class: "wide",
        cell: (record) => (
          <>
            <Uncommitted of={record} />
            <Line of={record.value} marked={query["value.has"] ?? query["value.like"]} />
          </>
        ),
      },
    ];
  }, [topic, query, zone.value, selected]);
  const rowClass = (record: ShownRecord): string | undefined => (recordId(record) === query.record ? "chosen" : undefined);
  return (
    <div class="records">
      <Table label="Records" columns={columns} rows={shown} rowKey={recordId} rowClass={rowClass} source={source} empty={empty} />
      {shown.length < records.length && (
        <button type="button" class="link item" onClick={() => setShowsAll(true)}>
          Show all {whole(records.length)}
        </button>
      )}
    </div>
  );
}
