// The key or the value of a new record: its first content, and the fields that it becomes in a request.

import { read } from "../../api/client";
import { type SchemaVersion, type VersionName, versionPath, versionWithId } from "../../api/registry";
import type { ChosenSchema, Preview, ShownRecord } from "../../api/types";
import { hexOf } from "../../lib/format";
import { indentedText } from "../../lib/json";
import { messageAt, messagesOf } from "../../lib/protobuf";
import { field, readDecoded } from "./save";
import type { PartName } from "./schemas";

/** `schema` is JSON that the node encodes. `empty` is a key without bytes. */
export type Form = "schema" | "text" | "hex" | "empty" | "null";

export interface Draft {
  form: Form;
  text: string;
  /** The schema of the form `schema`. Without it, that form is not offered. */
  choice?: ChosenSchema;
}

export interface Start {
  draft: Draft;
  /** The subject that readers of the topic expect for this part. */
  expected?: string;
  /** The part of the record that is produced again. */
  original?: Preview | null;
}

/** The bytes before the indexes of a Protobuf message: in a key or value, and in a header with a GUID. */
const [PREFIX_BYTES, GUID_PREFIX_BYTES] = [5, 17];

/** The header in which a serializer may name the schema of a part. */
export function schemaHeader(part: PartName): string {
  return `__${part}_schema_id`;
}

export function hexOfPreview({ hex, text }: Preview): string {
  return hex ?? hexOf(new TextEncoder().encode(text ?? ""));
}

/** Values may also have subjects that are named after their record. */
function expectedSubject(topic: string, part: PartName, subjects: string[]): string | undefined {
  if (subjects.includes(`${topic}-${part}`)) return `${topic}-${part}`;
  return part === "value" ? subjects.find((it) => it.startsWith(`${topic}-`) && it !== `${topic}-key`) : undefined;
}

/** Text fields would drop carriage returns, so such text begins as hex. */
function bytesDraft(part: PartName, preview: Preview | null | undefined): Draft {
  if (!preview) return { form: "null", text: "" };
  if (part === "key" && preview.bytes === 0) return { form: "empty", text: "" };
  if (preview.hex == null && preview.text != null && !preview.text.includes("\r")) return { form: "text", text: preview.text };
  return { form: "hex", text: hexOfPreview(preview) };
}

async function messageOf(like: ShownRecord, part: PartName, preview: Preview, name: VersionName): Promise<string | undefined> {
  const { schema } = await read<SchemaVersion>(versionPath(name.subject, name.version));
  const header = like.headers.findLast(({ key }) => key.text === schemaHeader(part))?.value;
  const indexes = hexOfPreview(header ?? preview).slice(2 * (header ? GUID_PREFIX_BYTES : PREFIX_BYTES));
  return messageAt(messagesOf(schema), indexes)?.name;
}

/** The JSON of a part with its schema, if the registry has a version for it. */
async function decodedDraft(topic: string, part: PartName, like: ShownRecord): Promise<Draft | undefined> {
  const preview = like[part];
  const decoded = preview?.decoded;
  if (!preview || decoded?.schema_id == null || decoded.is_pasted) return undefined;
  const name = await versionWithId(decoded.schema_id, topic, part);
  if (!name) return undefined;
  const json = decoded.is_cut ? await readDecoded(topic, like, part) : decoded.text;
  const message = decoded.format === "protobuf" ? await messageOf(like, part, preview, name) : undefined;
  return { form: "schema", text: indentedText(json), choice: { ...name, message } };
}

/** `subjects` are those of the topic. `like` is a whole record that is produced again. */
export async function startOf(topic: string, part: PartName, subjects: string[], like?: ShownRecord): Promise<Start> {
  const expected = expectedSubject(topic, part, subjects);
  const choice = expected ? { subject: expected } : undefined;
  if (like) {
    const draft = (await decodedDraft(topic, part, like)) ?? { ...bytesDraft(part, like[part]), choice };
    return { draft, expected, original: like[part] };
  }
  return { draft: { form: choice ? "schema" : part === "key" ? "null" : "text", text: "", choice }, expected };
}

/** Whether the draft stands for the bytes of the original. Encoding its JSON again could give other bytes. */
export function keepsBytes(draft: Draft, { draft: first, original }: Start): boolean {
  if (!original) return false;
  if (draft.form === "hex") return draft.text === hexOfPreview(original);
  if (draft.form !== first.form || draft.text !== first.text) return false;
  return draft.form !== "schema" || JSON.stringify(draft.choice) === JSON.stringify(first.choice);
}

/** A key whose field is blank is null. All records with an empty key would go to one partition, and compact each other. */
export function isNull(part: PartName, draft: Draft, start: Start): boolean {
  const isBlank = draft.form !== "empty" && !(draft.form === "text" ? draft.text : draft.text.trim());
  return draft.form === "null" || (part === "key" && isBlank && !keepsBytes(draft, start));
}

/** The schema with which the node encodes the draft. */
export function encodingOf(part: PartName, draft: Draft, start: Start): ChosenSchema | undefined {
  return draft.form === "schema" && !isNull(part, draft, start) && !keepsBytes(draft, start) ? draft.choice : undefined;
}

export function recordFields(part: PartName, draft: Draft, start: Start): object {
  if (keepsBytes(draft, start)) return field(part, start.original);
  if (isNull(part, draft, start)) return {};
  if (draft.form === "empty") return { [part]: "" };
  if (draft.form === "text") return { [part]: draft.text };
  if (draft.form === "hex") return { [`${part}_hex`]: draft.text };
  const choice = encodingOf(part, draft, start);
  return choice ? { [part]: draft.text, [`${part}_schema`]: choice } : {};
}
