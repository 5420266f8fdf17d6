// Writes copies of records to their targets.

import { change, readIfExists, topicPath } from "../../api/client";
import type { KeyHash, NewRecord, Produced, ShownRecord, TopicDetails } from "../../api/types";
import { isRetryHeader } from "../../lib/dead-letters";
import { sizeText } from "../../lib/format";
import type { Letter } from "./letters";
import { headersOf, MAX_BYTES } from "./produce";
import { bytesOf, field, wholeRecord } from "./save";
import { recordId } from "./table";

/** The limit of records in one request. */
export const MAX_RECORDS = 100;

export interface Copy extends Letter {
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

export function byTarget(copies: Copy[]): [string, Copy[]][] {
  const targets = new Set(copies.map((it) => it.target));
  return [...targets].map((target) => [target, copies.filter((it) => it.target === target)]);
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
  for (const { record: preview, source, original, delayHeader, target, partition } of copies.slice(0, MAX_RECORDS)) {
    const isBack = target === source?.topic;
    const record = checkSize(await (isBack && original ? wholeRecord(target, original) : wholeRecord(topic, preview)));
    room -= bytesOf(record);
    if (room < 0) break;
    const headers = headersOf(record).filter(({ key }) => !isBack || !(isRetryHeader(key) || key === delayHeader));
    batch.push({ ...field("key", record.key), ...field("value", record.value), headers, partition });
  }
  return batch;
}

/** Checks all targets, and then sends the copies that `progress` lacks. `topic` has the originals. */
export async function sendCopies(topic: string, copies: Copy[], progress: Progress, partitioner?: KeyHash): Promise<void> {
  for (const { record, source, target, original, refusal } of copies) {
    const isBack = target === source?.topic;
    if (isBack && refusal) throw new Error(`Offset ${record.offset} cannot be sent back to ${target}. ${refusal}`);
    checkSize((isBack && original) || record);
  }
  const targets = byTarget(copies.filter((it) => !progress.sent.has(copyId(it))));
  for (const [target, rest] of targets) await checkTarget(target, rest);
  for (const [target, rest] of targets) {
    while (rest.length > 0) {
      const records = await firstBatch(topic, rest);
      if (progress.stop.aborted) return;
      const { warning } = await change<Produced>("POST", topicPath(target, "/records"), { body: { records, partitioner } });
      progress.warning ??= warning;
      for (const copy of rest.splice(0, records.length)) progress.sent.add(copyId(copy));
    }
  }
}
