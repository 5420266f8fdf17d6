// Finds the source of each dead letter, and the record that goes back there.
//
// Any producer can write the headers of a letter. They only choose requests that the user's own rights allow, and an original goes
// only to the topic that it was read from.

import { Failure, readIfExists } from "../../api/client";
import type { Causes, ShownRecord } from "../../api/types";
import { type Source, sourceOf } from "../../lib/dead-letters";
import { sentence } from "../../lib/format";
import { recordAt, wholeRecord } from "./save";

export interface Letter {
  record: ShownRecord;
  source?: Source;
  /** The record at the source offset, if the letter has no copy of it. */
  original?: ShownRecord;
  /** The name of the header that must not go back, because it was the cause of the letter. */
  delayHeader?: string;
  /** The reason why the letter cannot go back to its source. */
  refusal?: string;
}

/** The names of the delay headers, by group. */
type DelayHeaders = Map<string, Promise<string>>;

function isEmpty({ key, value }: ShownRecord): boolean {
  return !key && !value;
}

async function originalOf({ topic, partition, queue }: Source): Promise<ShownRecord> {
  if (partition === undefined || queue?.offset === undefined)
    throw new Error("It contains no copy of the record, and its headers specify no partition and offset.");
  const original = await recordAt(topic, partition, queue.offset).catch((error) => {
    throw new Error(
      `It contains no copy of the record, and the original in ${topic} is not available. ${sentence(Failure.of(error).message)}`,
    );
  });
  if (isEmpty(original) && sourceOf(original.headers)?.queue)
    throw new Error(`Its original is itself a dead letter without a copy. Send that one back from ${topic}.`);
  return original;
}

async function delayHeaderOf(group: string): Promise<string> {
  const found = await readIfExists<Causes>("group/why", { id: group });
  const setting = found?.queue?.settings.find(({ name }) => name === "dlog.share.delay.header");
  if (setting) return setting.value;
  throw new Error(
    "Its delay header is invalid. To look up that header's name, the console needs the group and DESCRIBE_CONFIGS on it.",
  );
}

/** Completes the letter of a share group. */
async function fromQueue(record: ShownRecord, source: Source, known: DelayHeaders): Promise<Letter> {
  const { group = "", hasWrongDelay } = source.queue ?? {};
  try {
    const original = isEmpty(record) ? await originalOf(source) : undefined;
    if (hasWrongDelay && !known.has(group)) known.set(group, delayHeaderOf(group));
    return { record, source, original, delayHeader: (hasWrongDelay && (await known.get(group))) || undefined };
  } catch (error) {
    return { record, source, refusal: sentence(Failure.of(error).message) };
  }
}

/** The records with their sources, in the order of each partition. A record is read again if its preview lacks headers. */
export async function lettersOf(topic: string, records: ShownRecord[], stop: AbortSignal): Promise<Letter[]> {
  const inOrder = records.toSorted(
    (one, other) => one.partition - other.partition || Number(BigInt(one.offset) - BigInt(other.offset)),
  );
  const letters: Letter[] = [];
  const delayHeaders: DelayHeaders = new Map();
  for (const record of inOrder) {
    stop.throwIfAborted();
    const { headers } = record.headers.length < record.header_count ? await wholeRecord(topic, record) : record;
    const source = sourceOf(headers);
    letters.push(source?.queue ? await fromQueue(record, source, delayHeaders) : { record, source });
  }
  return letters;
}
