// Sends copies of records to a topic, for example dead letters back to their source.

import type { JSX } from "preact";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { change, readIfExists, topicPath } from "../../api/client";
import type { NewRecord, ShownRecord } from "../../api/types";
import { counted, sizeText } from "../../lib/format";
import { type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Warning } from "../../parts/layout";
import { headersOf, MAX_BYTES, written } from "./produce";
import { bytesOf, field, wholeRecord } from "./save";

/** The limit of records in one request. */
const MAX_RECORDS = 100;
/** The headers in which Spring and Kafka Connect name the source of a dead letter. */
const SOURCE_HEADERS = ["kafka_dlt-original-topic", "__connect.errors.topic"];

function checkSize(record: ShownRecord): ShownRecord {
  if (bytesOf(record) <= MAX_BYTES) return record;
  throw new Error(
    `Offset ${record.offset} has more than ${sizeText(MAX_BYTES)}. Save the results, and use dlog produce --input json.`,
  );
}

/** The first records, as many as fit into one request. */
async function firstBatch(topic: string, records: ShownRecord[]): Promise<ShownRecord[]> {
  const batch: ShownRecord[] = [];
  let room = MAX_BYTES;
  for (const preview of records.slice(0, MAX_RECORDS)) {
    const record = checkSize(await wholeRecord(topic, preview));
    room -= bytesOf(record);
    if (room < 0) break;
    batch.push(record);
  }
  return batch;
}

function copyOf(record: ShownRecord, keepsPartition: boolean): NewRecord {
  const partition = keepsPartition ? record.partition : null;
  return { ...field("key", record.key), ...field("value", record.value), headers: headersOf(record), partition };
}

interface Props {
  topic: string;
  records: ShownRecord[];
  onDone: () => void;
  onClose: () => void;
}

export function SendDialog({ topic, records, onDone, onClose }: Props): JSX.Element {
  // A further attempt continues behind the records that were acknowledged.
  const sent = useRef({ target: "", count: 0 });
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);
  const inOrder = records.toSorted(
    (one, other) => one.partition - other.partition || Number(BigInt(one.offset) - BigInt(other.offset)),
  );
  const source = records[0]?.headers.find(({ key }) => SOURCE_HEADERS.includes(key.text ?? ""))?.value?.text;
  const prepare = (given: (name: string) => string): Change => {
    const [target, keepsPartition] = [given("topic").trim(), given("partition") === "same"];
    inOrder.forEach(checkSize);
    if (sent.current.target !== target) sent.current = { target, count: 0 };
    const progress = sent.current;
    return {
      send: async () => {
        if (!(await readIfExists(topicPath(target), { limit: 0 }))) throw new Error(`There is no topic ${target}.`);
        while (progress.count < inOrder.length && !closed.signal.aborted) {
          const batch = await firstBatch(topic, inOrder.slice(progress.count));
          await change("POST", topicPath(target, "/records"), {
            body: { records: batch.map((it) => copyOf(it, keepsPartition)) },
          });
          progress.count += batch.length;
        }
      },
      isMade: () => Promise.reject(new Error("A copy cannot be told from an equal record.")),
      done: () => {
        if (target === topic) written.value++;
        onDone();
        const part = progress.count < inOrder.length ? `Cancelled: ${progress.count} of ` : "";
        return `${part}${counted(inOrder.length, "record")} sent to ${target}.`;
      },
    };
  };
  return (
    <ChangeDialog
      title={`Send ${counted(records.length, "record")} to a topic`}
      submit="Send"
      prepare={prepare}
      onClose={onClose}
    >
      <Field label="Topic" hint="The copies have the same keys, values and headers, and a new time. The originals stay.">
        <input name="topic" required autocomplete="off" autocapitalize="none" defaultValue={source ?? ""} />
      </Field>
      <Field label="Partition">
        <select name="partition">
          <option value="key">By the key, as with Java's client</option>
          <option value="same">The same number as here</option>
        </select>
      </Field>
      {records.some((it) => it.uncommitted) && <Warning>Some records are not committed. All readers get their copies.</Warning>}
      {sent.current.count > 0 && (
        <Warning>
          {counted(sent.current.count, "record")} sent to {sent.current.target} so far. Another attempt continues there, and may
          repeat up to {MAX_RECORDS}.
        </Warning>
      )}
    </ChangeDialog>
  );
}
