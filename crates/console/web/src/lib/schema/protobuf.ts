// Decodes Protobuf messages. protobufjs reads the schema. Its decoders need `eval`, which the page's content security policy forbids.

import protobuf from "protobufjs";
import { bytesJson, type Decoder, doubleJson, floatJson, type Input, objectJson, textJson } from "./input";

const [VARINT, FIXED64, LENGTH, GROUP, GROUP_END, FIXED32] = [0, 1, 2, 3, 4, 5];

/** The wire type of a value, and the function that reads it. */
type Reader = [number, (input: Input, depth: number) => string];

const BYTES: Reader = [LENGTH, (input) => bytesJson(input.take(input.varint()))];
const SCALARS = new Map<string, Reader>([
  ["double", [FIXED64, (input) => doubleJson(input.view(8).getFloat64(0, true))]],
  ["float", [FIXED32, (input) => floatJson(input.view(4).getFloat32(0, true))]],
  ["int32", [VARINT, (input) => String(BigInt.asIntN(32, input.varint()))]],
  ["int64", [VARINT, (input) => String(BigInt.asIntN(64, input.varint()))]],
  ["uint32", [VARINT, (input) => String(BigInt.asUintN(32, input.varint()))]],
  ["uint64", [VARINT, (input) => String(input.varint())]],
  ["sint32", [VARINT, (input) => String(input.zigzag())]],
  ["sint64", [VARINT, (input) => String(input.zigzag())]],
  ["fixed32", [FIXED32, (input) => String(input.view(4).getUint32(0, true))]],
  ["fixed64", [FIXED64, (input) => String(input.view(8).getBigUint64(0, true))]],
  ["sfixed32", [FIXED32, (input) => String(input.view(4).getInt32(0, true))]],
  ["sfixed64", [FIXED64, (input) => String(input.view(8).getBigInt64(0, true))]],
  ["bool", [VARINT, (input) => String(input.varint() !== 0n)]],
  ["string", [LENGTH, (input) => textJson(input.take(input.varint()))]],
  ["bytes", BYTES],
]);

/** The types that fields without a definition are shown as, by wire type. */
const UNKNOWN = new Map([
  [VARINT, "uint64"],
  [FIXED64, "fixed64"],
  [LENGTH, "bytes"],
  [FIXED32, "fixed32"],
]);

interface Field {
  name: string;
  reader: Reader;
  /** The brackets around the values of a list or a map. */
  brackets?: "[]" | "{}";
}

type Fields = Map<number, Field>;

/** The values by name. Later values of a single field replace earlier ones. */
function readFields(input: Input, fields: Fields, depth: number, isGroup = false): Map<string, string> {
  const found = new Map<string, [Field, string[]]>();
  while (input.remaining > 0 || isGroup) {
    const tag = input.varint();
    const [number, wire] = [Number(tag >> 3n), Number(tag & 7n)];
    if (isGroup && wire === GROUP_END) break;
    const unknown = SCALARS.get(UNKNOWN.get(wire) ?? "");
    const field = fields.get(number) ?? (unknown && number > 0 ? { name: `#${number}`, reader: unknown } : undefined);
    if (!field) throw new Error(`the bytes before byte ${input.at} are no field`);
    const [expected, read] = field.reader;
    const isPacked = wire === LENGTH && expected !== LENGTH && field.brackets === "[]";
    if (wire !== expected && !isPacked) throw new Error(`the field ${field.name} has another type`);
    const [, values] = (field.brackets && found.get(field.name)) || [field, [] as string[]];
    const from = isPacked ? input.part(input.varint()) : input;
    for (let count = 0; isPacked ? from.remaining > 0 : count < 1; count++) {
      input.count(depth);
      values.push(read(from, depth + 1));
    }
    found.set(field.name, [field, values]);
  }
  return new Map(
    Array.from(found, ([name, [{ brackets = "" }, values]]) => [
      name,
      `${brackets[0] ?? ""}${values.join(",")}${brackets[1] ?? ""}`,
    ]),
  );
}

class Compiler {
  private readonly known = new Map<protobuf.Type, Fields>();

  fields(type: protobuf.Type): Fields {
    const fields: Fields = this.known.get(type) ?? new Map();
    if (this.known.has(type)) return fields;
    // The fields may refer to this message.
    this.known.set(type, fields);
    for (const field of type.fieldsArray) {
      const reader = this.reader(type, field);
      const { name, id } = field;
      if (field instanceof protobuf.MapField)
        fields.set(id, { name, reader: entryReader(field.keyType, reader), brackets: "{}" });
      else fields.set(id, { name, reader, brackets: field.repeated ? "[]" : undefined });
    }
    return fields;
  }

  private reader(parent: protobuf.Type, field: protobuf.Field): Reader {
    const scalar = SCALARS.get(field.type);
    if (scalar) return scalar;
    const type = parent.lookup(field.type, [protobuf.Type, protobuf.Enum]);
    if (type instanceof protobuf.Enum) {
      const read = (input: Input): string => {
        const number = Number(BigInt.asIntN(32, input.varint()));
        return JSON.stringify(type.valuesById[number] ?? number);
      };
      return [VARINT, read];
    }
    if (!(type instanceof protobuf.Type)) throw new Error(`the type ${field.type} is not defined. Paste its file below this one`);
    const fields = this.fields(type);
    if ("group" in type && type.group) return [GROUP, (input, depth) => objectJson(readFields(input, fields, depth, true))];
    return [LENGTH, (input, depth) => objectJson(readFields(input.part(input.varint()), fields, depth))];
  }
}

/** An entry of a map is a message with a key and a value. A default value may be left out, and appears as null. */
function entryReader(keyType: string, value: Reader): Reader {
  const fields: Fields = new Map([
    [1, { name: "key", reader: SCALARS.get(keyType) ?? BYTES }],
    [2, { name: "value", reader: value }],
  ]);
  const read = (input: Input, depth: number): string => {
    const entry = readFields(input.part(input.varint()), fields, depth);
    const key = entry.get("key") ?? (keyType === "string" ? '""' : keyType === "bool" ? "false" : "0");
    return `${keyType === "string" ? key : `"${key}"`}:${entry.get("value") ?? "null"}`;
  };
  return [LENGTH, read];
}

/** Parses one or more files. Each further one begins with its `syntax` or `edition`. Returns the namespace of the first. */
function parseFiles(text: string): protobuf.Namespace | protobuf.Root {
  const root = new protobuf.Root();
  const [before = "", ...files] = text.split(/^(?=[ \t]*(?:syntax|edition)\s*=)/m);
  const hasStart = /^\s*(syntax|edition)\s*=/.test(before);
  const parts = hasStart || files.length === 0 ? [before, ...files] : [before + files[0], ...files.slice(1)];
  // A single message is often pasted without its file. Only proto2 has `required`.
  const assumed = hasStart || files.length > 0 || /\brequired\s/.test(text) ? "" : 'syntax = "proto3"; ';
  const parsed = parts.map((part) => protobuf.parse(assumed + part, root, { keepCase: true }));
  for (const name of new Set(parsed.flatMap((file) => file.imports ?? []))) {
    const { nested } = protobuf.common.get(name) ?? {};
    addCommon(root, nested);
  }
  return parsed[0]?.package ? root.define(parsed[0].package) : root;
}

/** Adds the definitions of a well-known file, such as `google/protobuf/timestamp.proto`. */
function addCommon(root: protobuf.Root, nested: protobuf.INamespace["nested"]): void {
  const types = (nested?.google as protobuf.INamespace | undefined)?.nested?.protobuf as protobuf.INamespace | undefined;
  if (types?.nested) root.define("google.protobuf").addJSON(types.nested);
}

function messagesIn(space: protobuf.NamespaceBase): protobuf.Type[] {
  return space.nestedArray.filter((it) => it instanceof protobuf.Type);
}

/**
 * The decoder of the message at some indexes: the position in its file, then those in the enclosing messages. A `name` overrides
 * the indexes. Throws an error if the text is no schema.
 */
export function protobufDecoders(text: string, name: string): (indexes: number[]) => Decoder {
  const [space, compiled] = [parseFiles(text), new Map<protobuf.Type, Fields>()];
  const decoder = (indexes: number[]): Decoder => {
    const nested = (): protobuf.NamespaceBase | undefined =>
      indexes.reduce<protobuf.NamespaceBase | undefined>((outer, at) => outer && messagesIn(outer)[at], space);
    const type = name ? space.lookup(name, [protobuf.Type]) : nested();
    if (!(type instanceof protobuf.Type)) throw new Error(`the schema has no message ${name || `number ${indexes.join(".")}`}`);
    // A compiler that has failed has incomplete messages, so each message gets its own.
    const fields = compiled.get(type) ?? new Compiler().fields(type);
    compiled.set(type, fields);
    return (input) => {
      const found = readFields(input, fields, 0);
      if (found.size > 0 && [...found.keys()].every((name) => name.startsWith("#")))
        throw new Error(`it has no field of ${type.name}`);
      return objectJson(found);
    };
  };
  decoder([0]);
  return decoder;
}
