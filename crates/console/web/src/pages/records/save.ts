// Saves records as the JSON lines that `dlog consume --json --decode` writes and `dlog produce --input json` reads.

import { read, readFile, topicPath } from "../../api/client";
import type { Preview, RecordAnswer, ShownRecord } from "../../api/types";
import { CONTROLS, hexOf } from "../../lib/format";
import { type PartName, pastedSchemas } from "./schemas";

export function recordPath(topic: string, record: ShownRecord): string {
  return topicPath(topic, `/records/${record.partition}/${record.offset}`);
}

/** The preview of the record at an offset. Throws an error if there is none. */
export async function recordAt(topic: string, partition: number, offset: string): Promise<ShownRecord> {
  const range = { partitions: [partition], from_offset: offset, until_offset: String(BigInt(offset) + 1n) };
  const body = { order: "oldest", ...range, schemas: pastedSchemas(topic) };
  const [record] = (await read<RecordAnswer>(topicPath(topic, "/records/query"), { body })).records;
  if (!record) throw new Error("It was deleted or compacted, or its partition cannot be read now.");
  return record;
}

/** The whole JSON of a decoded key or value, or the line of the record with its decoded parts. */
export async function readDecoded(topic: string, record: ShownRecord, part: PartName | "record"): Promise<string> {
  const file = await readFile(`${recordPath(topic, record)}/decoded`, { part }, { schemas: pastedSchemas(topic) });
  return new TextDecoder().decode(file);
}

/** Whether the preview has all bytes of the record. */
export function isWhole({ key, value, headers, header_count }: ShownRecord): boolean {
  const parts = [key, value, ...headers.flatMap((header) => [header.key, header.value])];
  return headers.length === header_count && !parts.some((part) => part?.is_cut);
}

type Pair = Partial<Record<"key" | "key_hex" | "value" | "value_hex", string | null>>;

function previewOf(text?: string | null, hex?: string | null): Preview | null {
  if (hex != null) return { bytes: hex.length / 2, is_cut: false, hex };
  if (text == null) return null;
  const bytes = new TextEncoder().encode(text);
  return { bytes: bytes.length, is_cut: false, text, hex: text.search(CONTROLS) < 0 ? undefined : hexOf(bytes) };
}

/** The record without cuts. It is read again if its preview lacks a part. */
export async function wholeRecord(topic: string, record: ShownRecord): Promise<ShownRecord> {
  if (isWhole(record)) return record;
  const file = await readFile(recordPath(topic, record), { part: "record" });
  const line: Pair & { headers: Pair[] } = JSON.parse(new TextDecoder().decode(file));
  const pair = (it: Pair) => ({ key: previewOf(it.key, it.key_hex), value: previewOf(it.value, it.value_hex) });
  const { key, value } = pair(line);
  return {
    ...record,
    key: key && { ...key, decoded: record.key?.decoded },
    value: value && { ...value, decoded: record.value?.decoded },
    headers: line.headers.map(pair) as ShownRecord["headers"],
  };
}

/** The bytes of the key, the value and the headers in a preview. */
export function bytesOf({ key, value, headers }: ShownRecord): number {
  const parts = [key, value, ...headers.flatMap((header) => [header.key, header.value])];
  return parts.reduce((sum, part) => sum + (part?.bytes ?? 0), 0);
}

/** A key or a value in the form of the API and of `dlog produce --input json`. */
export function field(name: string, preview: Preview | null | undefined): object {
  return preview?.hex == null ? { [name]: preview?.text ?? null } : { [`${name}_hex`]: preview.hex };
}

function decodedFields(name: PartName, preview: Preview | null | undefined): string {
  if (!preview?.decoded) return "";
  const { text, schema_id } = preview.decoded;
  return `,"${name}_decoded":${text}${schema_id == null ? "" : `,"${name}_schema_id":${schema_id}`}`;
}

function line(topic: string, record: ShownRecord): string {
  const pair = ({ key, value }: Pick<ShownRecord, "key" | "value">): object => ({
    ...field("key", key),
    ...field("value", value),
  });
  const rest = JSON.stringify({ topic, partition: record.partition, ...pair(record), headers: record.headers.map(pair) });
  // Numbers and decoded values are joined as text, so that they are not rounded.
  const decoded = decodedFields("key", record.key) + decodedFields("value", record.value);
  return `{"offset":${record.offset},"timestamp_ms":${record.timestamp_ms},${rest.slice(1, -1)}${decoded}}\n`;
}

/** The line of a record in a file. A record whose preview is cut is read again, unless `stop` is aborted. */
export async function lineOf(topic: string, record: ShownRecord, stop: AbortSignal): Promise<string | undefined> {
  const isCut = !isWhole(record) || record.key?.decoded?.is_cut || record.value?.decoded?.is_cut;
  if (!isCut) return line(topic, record);
  return stop.aborted ? undefined : readDecoded(topic, record, "record");
}
