// The headers that share groups and frameworks add to a record whose processing has failed.

import type { Preview, ShownRecord } from "../api/types";

/** The place from which a dead letter was consumed. */
export interface Source {
  topic: string;
  partition?: number;
  /** Only in the letter of a share group. */
  queue?: QueueSource;
}

export interface QueueSource {
  group?: string;
  offset?: string;
  /** Whether the group gave the record up because of its delay header. */
  hasWrongDelay: boolean;
}

export const QUEUE_PREFIX = "__dlq.errors.";
const SPRING_RETRY = "kafka_original-";
/** The headers of share groups, Spring for Kafka, Spring Cloud Stream, Connect, Streams and Quarkus, without `topic` or `partition`. */
const PREFIXES = [
  QUEUE_PREFIX,
  SPRING_RETRY,
  "kafka_dlt-original-",
  "x-original-",
  "__connect.errors.",
  "__streams.errors.",
  "dead-letter-",
];
const TOPIC_NAME = /^(?!\.\.?$)[\w.-]{1,249}$/;

/** Spring writes a big-endian integer, and the others write digits. */
function partitionIn(value: Preview | null | undefined): number | undefined {
  if (/^\d{1,9}$/.test(value?.text ?? "")) return Number(value?.text);
  return value?.hex?.match(/^00.{6}$/) ? Number.parseInt(value.hex, 16) : undefined;
}

/** A record may also have the headers of earlier failures, so the last ones count. A chain of retry topics begins at its first. */
export function sourceOf(headers: ShownRecord["headers"]): Source | undefined {
  const prefix = headers.flatMap(({ key }) => PREFIXES.filter((it) => key.text === `${it}topic`)).at(-1);
  if (!prefix) return undefined;
  const named = (name: string): Preview | null | undefined =>
    headers.filter(({ key }) => key.text === prefix + name).at(prefix === SPRING_RETRY ? 0 : -1)?.value;
  const topic = named("topic")?.text ?? "";
  if (!TOPIC_NAME.test(topic)) return undefined;
  const source = { topic, partition: partitionIn(named("partition")) };
  if (prefix !== QUEUE_PREFIX) return source;
  const offset = named("offset")?.text?.match(/^\d{1,18}$/)?.[0];
  const hasWrongDelay = /\bdelay header\b/i.test(named("message")?.text ?? "");
  return { ...source, queue: { group: named("group")?.text ?? undefined, offset, hasWrongDelay } };
}

/**
 * Whether a header belongs to the letter of a share group, or has the state of Spring's retries. With that state, a record that is
 * sent back would count as exhausted or unreadable.
 */
export function isRetryHeader(name: string): boolean {
  if (name.startsWith(QUEUE_PREFIX)) return true;
  return /^(retry_topic-|kafka_(original-|(key-)?exception-|deliveryAttempt$)|springDeserializerException)/.test(name);
}
