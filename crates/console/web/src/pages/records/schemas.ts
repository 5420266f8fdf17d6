// The schemas that the user has pasted. This browser keeps them, by cluster and topic, and sends them with its requests for records.

import { signal } from "@preact/signals";
import type { RecordQuery } from "../../api/types";
import { session, store, stored } from "../../frame/state";

export type PartName = "key" | "value";

export interface Schema {
  text: string;
  /** The Protobuf message; empty for the first one, or the one that a record names. */
  message: string;
}

/** The schemas that this page has read or changed. They also last if the browser's storage is full or forbidden. */
const loaded = new Map<string, Schema | undefined>();
/** Counts the changes of pasted schemas. */
export const schemaChanges = signal(0);

function storageKey(topic: string, part: PartName): string {
  return `schema.${session.value?.cluster_id}.${part}.${topic}`;
}

function storedSchema(key: string): Schema | undefined {
  try {
    return JSON.parse(stored(key) ?? "null") ?? undefined;
  } catch {
    return undefined;
  }
}

/** A component that calls this is drawn again when a schema changes. */
export function schemaOf(topic: string, part: PartName): Schema | undefined {
  const key = storageKey(topic, part);
  void schemaChanges.value;
  if (!loaded.has(key)) loaded.set(key, storedSchema(key));
  return loaded.get(key);
}

/** Sets or removes a schema. Returns whether it outlives this page. */
export function setSchema(topic: string, part: PartName, schema: Schema | undefined): boolean {
  loaded.set(storageKey(topic, part), schema);
  schemaChanges.value++;
  return store(storageKey(topic, part), JSON.stringify(schema ?? null));
}

export function forQuery({ text, message }: Schema): { text: string; message?: string } {
  return { text, message: message.trim() || undefined };
}

/** The field `schemas` of a request for the records of a topic. */
export function pastedSchemas(topic: string): RecordQuery["schemas"] {
  const [key, value] = [schemaOf(topic, "key"), schemaOf(topic, "value")];
  return (key || value) && { key: key && forQuery(key), value: value && forQuery(value) };
}
