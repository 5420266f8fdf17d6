// The schemas that the user has pasted. This browser keeps them, by cluster and topic. No node sees them.

import { signal } from "@preact/signals";
import { Failure } from "../../api/client";
import type { Preview } from "../../api/types";
import { session, store, stored } from "../../frame/state";
import { compile, type Decode, type Decoded, type Schema } from "../../lib/schema/decode";

export type PartName = "key" | "value";

/** The schemas that this page has read or changed. They also last if the browser's storage is full or forbidden. */
const loaded = new Map<string, { schema: Schema; decode: Decode } | undefined>();
const changes = signal(0);
const results = new WeakMap<Preview, [Decode, Decoded | Failure]>();

function storageKey(topic: string, part: PartName): string {
  return `schema.${session.value?.cluster_id}.${part}.${topic}`;
}

/** A component that calls this is drawn again when a schema changes. */
export function schemaOf(topic: string, part: PartName): { schema: Schema; decode: Decode } | undefined {
  const key = storageKey(topic, part);
  void changes.value;
  if (!loaded.has(key)) {
    try {
      const schema: Schema | null = JSON.parse(stored(key) ?? "null");
      loaded.set(key, schema ? { schema, decode: compile(schema) } : undefined);
    } catch {
      loaded.set(key, undefined);
    }
  }
  return loaded.get(key);
}

/** Sets or removes a schema. Returns whether it outlives this page. Throws an error for a wrong one. */
export function setSchema(topic: string, part: PartName, schema: Schema | undefined): boolean {
  loaded.set(storageKey(topic, part), schema && { schema, decode: compile(schema) });
  changes.value++;
  return store(storageKey(topic, part), JSON.stringify(schema ?? null));
}

export function tryDecode(decode: Decode, { text, hex = "" }: Preview): Decoded | Failure {
  const bytes =
    text == null ? Uint8Array.from(hex?.match(/../g) ?? [], (byte) => Number.parseInt(byte, 16)) : new TextEncoder().encode(text);
  try {
    return decode(bytes);
  } catch (error) {
    return Failure.of(error);
  }
}

/** `undefined` without a schema, and for a preview that lacks a part of the bytes. */
export function decoded(topic: string, part: PartName, preview: Preview | null | undefined): Decoded | Failure | undefined {
  const decode = schemaOf(topic, part)?.decode;
  if (!decode || !preview || preview.is_cut) return undefined;
  if (results.get(preview)?.[0] !== decode) results.set(preview, [decode, tryDecode(decode, preview)]);
  return results.get(preview)?.[1];
}

/** The preview as JSON text if its schema fits, otherwise as it is. */
export function decodedPreview(topic: string, part: PartName, preview: Preview | null | undefined): Preview | null | undefined {
  const found = decoded(topic, part, preview);
  return found && "json" in found ? { bytes: found.json.length, is_cut: false, text: found.json } : preview;
}
