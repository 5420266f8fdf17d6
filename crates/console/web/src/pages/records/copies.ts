// Writes copies of records to a topic.

import { change, readIfExists, topicPath } from "../../api/client";
import type { KeyHash, NewRecord, NewRecords, Produced, ShownRecord, TopicDetails } from "../../api/types";
import { sizeText } from "../../lib/format";
import { headersOf, MAX_BYTES } from "./produce";
import { bytesOf, field, wholeRecord } from "./save";
import { recordId } from "./table";

/** The limit of records in one request. */
export const MAX_RECORDS = 100;

export interface Copy {
  record: ShownRecord;
  target: string;
  /** Without it the key decides. */
  partition?: number;
}

/** The state of a dialog's attempts. A further attempt continues behind the copies that were acknowledged. */
export interface Progress {
  /** By `copyId`. */
  sent: Set<string>;
  warning?: string | null;
  stop: AbortSignal;
}

export function copyId({ record, target }: Copy): string {
  return `${target}/${recordId(record)}`;
}

function checkSize(record: ShownRecord): ShownRecord {
  if (bytesOf(record) <= MAX_BYTES) return record;
  throw new Error(
    `The record at offset ${record.offset} exceeds ${sizeText(MAX_BYTES)}. Save the results, and use dlog produce --input json.`,
  );
}

async function checkTarget(target: string, copies: Copy[]): Promise<void> {
  const found = await readIfExists<TopicDetails>(topicPath(target), { limit: 0 });
  if (!found) throw new Error(`There is no topic ${target}.`);
  if (found.missing_rights.includes("WRITE")) throw new Error(`Sending needs WRITE on the topic ${target}.`);
  const outside = copies.find(({ partition = 0 }) => partition >= found.partition_count);
  if (outside) throw new Error(`The topic ${target} has no partition ${outside.partition}. Choose the partition by the key.`);
}

/** The first copies, as many as fit into one request. */
async function firstBatch(topic: string, copies: Copy[]): Promise<NewRecord[]> {
  const batch: NewRecord[] = [];
  let room = MAX_BYTES;
  for (const { record: preview, partition } of copies.slice(0, MAX_RECORDS)) {
    const record = checkSize(await wholeRecord(topic, preview));
    room -= bytesOf(record);
    if (room < 0) break;
    batch.push({ ...field("key", record.key), ...field("value", record.value), headers: headersOf(record), partition });
  }
  return batch;
}

/** Checks the target that all copies share, and then sends those that `progress` lacks. `topic` has the originals. */
export async function sendCopies(topic: string, copies: Copy[], progress: Progress, partitioner?: KeyHash): Promise<void> {
  for (const { record } of copies) checkSize(record);
  const rest = copies.filter((it) => !progress.sent.has(copyId(it)));
  const target = rest[0]?.target;
  if (target === undefined) return;
  await checkTarget(target, rest);
  while (rest.length > 0) {
    const records = await firstBatch(topic, rest);
    if (progress.stop.aborted) return;
    const body: NewRecords = { records, partitioner, must_exist: true };
    const { warning } = await change<Produced>("POST", topicPath(target, "/records"), { body });
    progress.warning ??= warning;
    for (const copy of rest.splice(0, records.length)) progress.sent.add(copyId(copy));
  }
}
