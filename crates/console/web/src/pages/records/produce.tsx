import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, Failure, now, read, readIfExists, topicPath } from "../../api/client";
import { useOnce } from "../../api/poll";
import { SUBJECT_LIST, type SubjectList } from "../../api/registry";
import type {
  ChosenSchema,
  KeyHash,
  NewHeader,
  NewRecord,
  NewRecords,
  Preview,
  Produced,
  RecordAnswer,
  RecordQuery,
  ShownRecord,
} from "../../api/types";
import { dlog } from "../../frame/state";
import { hexOf, parseWhole, sentence, whole } from "../../lib/format";
import { headerLines, parseHeaders } from "../../lib/headers";
import { type Change, ChangeDialog, Dialog, Field } from "../../parts/dialog";
import { Failed, Warning } from "../../parts/layout";
import { encodingOf, isNull, keepsBytes, recordFields, type Start, schemaHeader, startOf } from "./draft";
import { DraftField } from "./draft-field";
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

const KEY_HASHES: [KeyHash, string][] = [
  ["murmur2", "Java"],
  ["crc32", "librdkafka"],
  ["fnv1a", "Sarama"],
];

/** The options of a field that `hashOf` reads. */
export function KeyHashOptions(): JSX.Element {
  return (
    <>
      <option value="key">By the key</option>
      {KEY_HASHES.map(([hash, client]) => (
        <option key={hash} value={hash}>
          By the key, always as {client} ({hash})
        </option>
      ))}
    </>
  );
}

export function hashOf(option: string): KeyHash | undefined {
  return KEY_HASHES.find(([hash]) => hash === option)?.[0];
}

export function withWarning(report: string, warning?: string | null): string {
  return warning ? `${report} ${sentence(warning)}` : report;
}

const PARTS = ["key", "value"] as const;
/** The subjects of a topic that the dialog offers. */
const MAX_SUBJECTS = 200;
/** The page's knowledge of the node's clock may be off by the time that an answer takes. */
const CLOCK_MARGIN_MS = 1000;

/** Whether a record with this key and value was written since a time. */
async function isWritten(topic: string, record: NewRecord, sinceMs: number): Promise<boolean> {
  if (record.key_schema || record.value_schema) throw new Error("Only the node knows the bytes of an encoded record.");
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

function writing(topic: string, record: NewRecord, options: Omit<NewRecords, "records">): Change {
  const sentMs = now();
  let produced: Produced | undefined;
  return {
    send: async () => {
      produced = await change<Produced>("POST", topicPath(topic, "/records"), { body: { records: [record], ...options } });
    },
    isMade: () => isWritten(topic, record, sentMs),
    done: () => {
      written.value++;
      if (!produced) return "The response was lost, but the topic now contains a matching record.";
      const places = produced.batches.map(({ partition, offset }) => `partition ${partition}, offset ${offset}`);
      return withWarning(`The record is written to ${places.join(" and to ")}.`, produced.warning);
    },
  };
}

/** The command that encodes lines in the same way. */
function encodeCommand(topic: string, key?: ChosenSchema, value?: ChosenSchema, partitioner?: KeyHash): string | undefined {
  // The end of a subject such as `a:1` would be read as a version.
  const word = ({ subject, version }: ChosenSchema): string =>
    version || /:(\d+|latest)$/.test(subject) ? `${subject}:${version ?? "latest"}` : subject;
  if (!key && !value) return undefined;
  return dlog("produce", [topic], {
    "--schema": value && word(value),
    "--message": value?.message ?? undefined,
    "--key-schema": key && word(key),
    "--partitioner": key && partitioner,
    "--key-separator": key && "\\t",
  });
}

interface Props {
  topic: string;
  /** A whole record to write again. */
  like?: ShownRecord;
  onClose: () => void;
}

interface Prepared {
  /** Whether the topic existed when the dialog was opened. The dialog creates only a topic that it has announced. */
  exists: boolean;
  subjects: string[];
  /** The number of all subjects of the topic. */
  subjectCount: number;
  starts: Record<"key" | "value", Start>;
  /** The reason why the subjects are unknown. Records can be written without the registry. */
  failure?: Failure;
}

async function prepared(topic: string, like?: ShownRecord): Promise<Prepared> {
  const [list, details] = await Promise.all([
    read<SubjectList>(SUBJECT_LIST, { query: { topic, limit: MAX_SUBJECTS } }).catch(Failure.of),
    readIfExists(topicPath(topic), { limit: 0 }),
  ]);
  const subjects = list instanceof Failure ? [] : list.subjects.map((it) => it.subject);
  const [key, value] = await Promise.all([startOf(topic, "key", subjects, like), startOf(topic, "value", subjects, like)]);
  const [subjectCount, failure] = list instanceof Failure ? [0, list] : [list.total, undefined];
  return { exists: details !== undefined, subjects, subjectCount, starts: { key, value }, failure };
}

export function ProduceDialog(props: Props): JSX.Element | null {
  const { data, failure } = useOnce(() => prepared(props.topic, props.like), []);
  if (data) return <ProduceForm {...props} {...data} />;
  if (!failure) return null;
  return (
    <Dialog title={`Produce to ${props.topic}`} onClose={props.onClose}>
      <div>
        <Failed action="Cannot read the topic or the record's schema" failure={failure} />
        {failure.isTemporary && "The console keeps retrying."}
      </div>
    </Dialog>
  );
}

function ProduceForm({ topic, like, exists, subjects, subjectCount, starts, failure, onClose }: Props & Prepared): JSX.Element {
  const [drafts, setDrafts] = useState({ key: starts.key.draft, value: starts.value.draft });
  const [keyChoice, valueChoice] = PARTS.map((part) => encodingOf(part, drafts[part], starts[part]));
  // An encoded part gets the id of its schema as a prefix. A header with the old schema would contradict it.
  const outdated = [keyChoice && schemaHeader("key"), valueChoice && schemaHeader("value")];
  const headers = like ? headersOf(like) : [];
  const hasKey = !isNull("key", drafts.key, starts.key);
  // Another key may belong in another partition.
  const isSameKey = like?.key ? keepsBytes(drafts.key, starts.key) : !hasKey;
  const [typedPartition, setTypedPartition] = useState<string>();
  const partition = typedPartition ?? (like && isSameKey ? String(like.partition) : "");
  const prepare = (field: (name: string) => string): Change => {
    const given = parseHeaders(field("headers"), headers);
    const record = {
      ...recordFields("key", drafts.key, starts.key),
      ...recordFields("value", drafts.value, starts.value),
      headers: given.filter(({ key }) => !outdated.includes(key)),
      partition: partition.trim() ? Number(parseWhole(partition, "The partition")) : null,
    };
    return writing(topic, record, { partitioner: hashOf(field("hash")), must_exist: exists });
  };
  const command = (field: (name: string) => string): string | undefined =>
    encodeCommand(topic, keyChoice, valueChoice, hashOf(field("hash")));
  return (
    <ChangeDialog title={`Produce to ${topic}`} submit="Produce" prepare={prepare} command={command} onClose={onClose}>
      {!exists && <Warning>The topic {topic} does not exist. This record creates it, with the default settings.</Warning>}
      {subjectCount > subjects.length && (
        <Warning>
          Only the first {subjects.length} of the topic's {whole(subjectCount)} subjects are offered.
        </Warning>
      )}
      {failure && <Warning>The schemas of this topic are unknown, so nothing is encoded. {sentence(failure.message)}</Warning>}
      {PARTS.map((part) => (
        <DraftField
          key={part}
          part={part}
          subjects={subjects}
          start={starts[part]}
          draft={drafts[part]}
          onChange={(draft) => setDrafts((last) => ({ ...last, [part]: draft }))}
        />
      ))}
      <div class="halves">
        <Field label="Headers" hint="name=value, name:hex=00ff or name:null=, one on each line.">
          <textarea name="headers" rows={Math.min(6, headers.length + 2)} defaultValue={headerLines(headers)} />
        </Field>
        <Field label="Partition" hint="By default, the key determines the partition.">
          <input
            name="partition"
            inputmode="numeric"
            value={partition}
            onInput={(event) => setTypedPartition(event.currentTarget.value)}
          />
        </Field>
      </div>
      {!partition.trim() && hasKey && (
        <Field
          label="Partitioner"
          hint="The default matches the Java client. A tombstone for a compacted topic goes to the partitions that contain its key."
        >
          <select name="hash" aria-label="Partitioner">
            <KeyHashOptions />
          </select>
        </Field>
      )}
      {headers.some((header) => /[\r\n]/.test(header.value ?? "")) && (
        <Warning>Line breaks in headers are shown as spaces. A header keeps them unless you edit its line.</Warning>
      )}
    </ChangeDialog>
  );
}
