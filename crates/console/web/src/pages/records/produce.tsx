import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, Failure, now, read, topicPath } from "../../api/client";
import type { NewHeader, NewRecord, Preview, Produced, RecordAnswer, RecordQuery, ShownRecord } from "../../api/types";
import { hexOf, parsePairs, parseWhole } from "../../lib/format";
import { type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Pick, Warning } from "../../parts/layout";
import { field as fieldOf } from "./save";

/** The limit of the keys, values and headers in one request. */
export const MAX_BYTES = 1 << 20;

/** Counts the writes of this page, so that a list of records can read them. */
export const written = signal(0);

/** The headers of a whole record, as the API takes them. */
export function headersOf({ headers }: ShownRecord): NewHeader[] {
  return headers.map(({ key, value }) => {
    if (key.text == null)
      throw new Error("The name of a header is not text. Save the results, and use dlog produce --input json.");
    return { key: key.text, ...fieldOf("value", value) };
  });
}

const FORMS = [
  ["text", "Text"],
  ["hex", "Hex"],
  ["null", "Null"],
] as const;
type Form = (typeof FORMS)[number][0];

/** The page's knowledge of the node's clock may be off by the time that an answer takes. */
const CLOCK_MARGIN_MS = 1000;

/** The first form and text of a field. Text fields would drop carriage returns, so such text begins as hex. */
function initial(preview: Preview | null | undefined): [Form, string] {
  if (!preview) return ["null", ""];
  if (preview.hex == null && preview.text != null && !preview.text.includes("\r")) return ["text", preview.text];
  return ["hex", preview.hex ?? hexOf(new TextEncoder().encode(preview.text ?? ""))];
}

function Bytes({ title, rows, start }: { title: string; rows: number; start: [Form, string] }): JSX.Element {
  const [form, setForm] = useState(start[0]);
  const name = title.toLowerCase();
  return (
    <div class="bytes">
      <Field label={title}>
        <textarea
          name={name}
          rows={rows}
          defaultValue={start[1]}
          placeholder={form === "null" ? "null" : ""}
          onInput={() => form === "null" && setForm("text")}
        />
      </Field>
      <input type="hidden" name={`${name}.form`} value={form} />
      <Pick label={`Form of the ${name}`} options={FORMS} value={form} onPick={setForm} />
    </div>
  );
}

/** Whether a record with this key and value was written since a time. */
async function isWritten(topic: string, record: NewRecord, sinceMs: number): Promise<boolean> {
  const has = (preview: Preview | null | undefined, text?: string | null, hex?: string | null): boolean => {
    if (!preview) return text == null && hex == null;
    const asHex = (text?: string | null): string => hexOf(new TextEncoder().encode(text ?? ""));
    const [shown, given] = [preview.hex ?? asHex(preview.text), hex?.replace(/\s/g, "").toLowerCase() ?? asHex(text)];
    return (text ?? hex) != null && (preview.is_cut ? given.startsWith(shown) : given === shown);
  };
  const query: RecordQuery = { order: "oldest", from_ms: String(Math.round(sinceMs - CLOCK_MARGIN_MS)) };
  do {
    const answer = await read<RecordAnswer>(topicPath(topic, "/records/query"), { body: query });
    if (answer.records.some((it) => has(it.key, record.key, record.key_hex) && has(it.value, record.value, record.value_hex)))
      return true;
    if (answer.gaps.some((gap) => gap.reason === "unavailable"))
      throw new Failure({ error: "unavailable", message: "", help: "" });
    query.cursor = answer.cursor;
  } while (query.cursor);
  return false;
}

interface Props {
  topic: string;
  /** A record to write again. */
  like?: ShownRecord;
  onClose: () => void;
}

export function ProduceDialog({ topic, like, onClose }: Props): JSX.Element {
  const headers = like ? headersOf(like) : [];
  const headerLines = headers.map(({ key, value }) => `${key}=${value?.replace(/[\r\n]/g, " ") ?? ""}`).join("\n");
  const prepare = (field: (name: string) => string): Change => {
    const bytes = (name: string): object =>
      ({ text: { [name]: field(name) }, hex: { [`${name}_hex`]: field(name) } })[field(`${name}.form`)] ?? {};
    const record: NewRecord = {
      ...bytes("key"),
      ...bytes("value"),
      headers:
        field("headers") === headerLines
          ? headers
          : parsePairs(field("headers"), "header").map(([key, value]) => ({ key, value })),
      partition: field("partition").trim() ? Number(parseWhole(field("partition"), "The partition")) : null,
    };
    const sentMs = now();
    let produced: Produced | undefined;
    return {
      send: async () => {
        produced = await change<Produced>("POST", topicPath(topic, "/records"), { body: { records: [record] } });
      },
      isMade: () => isWritten(topic, record, sentMs),
      done: () => {
        written.value++;
        const [batch] = produced?.batches ?? [];
        return batch
          ? `The record is written to partition ${batch.partition}, offset ${batch.offset}.`
          : "The answer was lost, but the topic has such a record now.";
      },
    };
  };
  return (
    <ChangeDialog title={`Produce to ${topic}`} submit="Produce" prepare={prepare} onClose={onClose}>
      <Bytes title="Key" rows={1} start={initial(like?.key)} />
      <Bytes title="Value" rows={6} start={like ? initial(like.value) : ["text", ""]} />
      <div class="halves">
        <Field label="Headers" hint="name=value, one on each line.">
          <textarea name="headers" rows={2} defaultValue={headerLines} />
        </Field>
        <Field label="Partition" hint="Without it the key decides.">
          <input name="partition" inputmode="numeric" defaultValue={like ? String(like.partition) : ""} />
        </Field>
      </div>
      {headers.some((header) => header.value == null || /[\r\n]/.test(header.value)) && (
        <Warning>Some headers are not text, or have several lines. They stay as they are unless you edit the headers.</Warning>
      )}
    </ChangeDialog>
  );
}
