// The headers that frameworks add to a record whose processing has failed.

import type { Preview, ShownRecord } from "../api/types";

/** The place from which a dead letter was consumed. */
export interface Source {
  topic: string;
  partition?: number;
}

const SPRING_RETRY = "kafka_original-";
/** The headers of Spring for Kafka, Spring Cloud Stream, Connect, Streams and Quarkus, without `topic` or `partition`. */
const PREFIXES = [SPRING_RETRY, "kafka_dlt-original-", "x-original-", "__connect.errors.", "__streams.errors.", "dead-letter-"];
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
  return TOPIC_NAME.test(topic) ? { topic, partition: partitionIn(named("partition")) } : undefined;
}

/** Whether a header has the state of Spring's retries. With it, a record that is sent back would count as exhausted or unreadable. */
export function isRetryHeader(name: string): boolean {
  return /^(retry_topic-|kafka_(original-|(key-)?exception-|deliveryAttempt$)|springDeserializerException)/.test(name);
}
