// Decodes keys and values with a schema that the user has pasted. The bytes may begin with the prefix of a schema registry.

import { avroDecoder } from "./avro";
import { type Decoder, Input } from "./input";
import { protobufDecoders } from "./protobuf";

export const MAX_SCHEMA_CHARS = 1 << 20;

export interface Schema {
  text: string;
  /** The Protobuf message; empty for the first one, or the one that a record names. */
  message: string;
}

export interface Decoded {
  json: string;
  /** The format, with the id of the schema that the bytes name. */
  format: string;
}

/** Throws an error that says why the bytes do not fit. */
export type Decode = (bytes: Uint8Array) => Decoded;

/** Confluent's prefix: a zero, and the id of the schema in four bytes. */
function registryId(input: Input): number | undefined {
  return input.remaining >= 5 && input.bytes[0] === 0 ? input.view(5).getUint32(1) : undefined;
}

function avro(decoder: Decoder): Decode {
  return (bytes) => {
    const input = new Input(bytes);
    const id = registryId(input);
    // Avro's own prefix has a fingerprint of eight bytes.
    if (bytes.length >= 10 && bytes[0] === 0xc3 && bytes[1] === 1) input.take(10);
    const hasPrefix = input.at > 0;
    try {
      return { json: decoder(input), format: id === undefined ? "Avro" : `Avro, schema id ${id}` };
    } catch (error) {
      // A value without a prefix may begin with the same bytes.
      if (!hasPrefix) throw error;
      try {
        return { json: decoder(new Input(bytes)), format: "Avro" };
      } catch {
        throw error;
      }
    }
  };
}

/** No message begins with a zero. After the id, the prefix has the indexes of the message. */
function protobuf(decoderAt: (indexes: number[]) => Decoder): Decode {
  return (bytes) => {
    const input = new Input(bytes);
    const [id, indexes] = [registryId(input), [] as number[]];
    for (let left = id === undefined ? 0n : input.zigzag(); left > 0; left--) indexes.push(Number(input.zigzag()));
    return {
      json: decoderAt(indexes.length > 0 ? indexes : [0])(input),
      format: id === undefined ? "Protobuf" : `Protobuf, schema id ${id}`,
    };
  };
}

const COMMENT = /\/\/.*|\/\*[\s\S]*?(?:\*\/|$)/;
const JSON_PART = new RegExp(`"[^"\\\\]*(?:\\\\.[^"\\\\]*)*"?|${COMMENT.source}|[^]`, "g");

/** Parses JSON values that follow each other. Avro's own parser allows comments. */
function jsonValues(text: string): unknown[] {
  const values: unknown[] = [];
  let [depth, value] = [0, ""];
  for (const part of text.match(JSON_PART) ?? []) {
    if (/^\/[/*]/.test(part) || (depth === 0 && /^[\s,]$/.test(part))) continue;
    value += part;
    depth += Number(part === "{" || part === "[") - Number(part === "}" || part === "]");
    if (depth !== 0) continue;
    values.push(JSON.parse(value));
    value = "";
  }
  if (value) throw new Error("a bracket is not closed");
  return values;
}

/** The text of the schema in a registry's answer, or in the string that was copied from one. */
function unwrapped(json: unknown): string | undefined {
  const inner = typeof json === "string" ? json : (json as { schema?: unknown } | null)?.schema;
  return typeof inner === "string" && /[{[]/.test(inner) ? inner : undefined;
}

/** Takes Avro schemas, the text of `.proto` files, or a registry's answer with one of them. Throws an error for other text. */
export function compile({ text: given, message }: Schema): Decode {
  const text = given.replace(/^\uFEFF/, "").trim();
  if (text.length > MAX_SCHEMA_CHARS) throw new Error("the schema has more than a million characters");
  const code = text.replace(new RegExp(COMMENT, "g"), "").trim();
  if (/^(@|namespace\s|protocol\s|record\s|schema\s)/.test(code)) throw new Error("this is Avro IDL. Paste its .avsc schema");
  if (!/^[{["]/.test(code)) return protobuf(protobufDecoders(text, message.trim()));
  const values = jsonValues(text);
  const inner = unwrapped(values[0]);
  if (inner) return compile({ text: inner, message });
  const first = Object(values[0]);
  if ("protocol" in first) throw new Error("this is an Avro protocol. Paste the schema of one record from its types");
  if ("$schema" in first || "properties" in first) throw new Error("this is a JSON Schema. JSON values are shown without one");
  return avro(avroDecoder(values));
}
