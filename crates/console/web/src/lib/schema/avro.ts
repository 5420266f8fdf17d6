// Decodes Avro's binary encoding. A union appears as the value of its branch.
//
// The libraries for Avro compile schemas with `eval`, which the page's content security policy forbids.

import { hexOf } from "../format";
import { bytesJson, type Decoder, doubleJson, floatJson, type Input, objectJson, textJson } from "./input";

type Read = (input: Input, depth: number) => string;

interface Schema {
  type?: unknown;
  name?: string;
  namespace?: string;
  fields?: { name?: string; type?: unknown }[];
  symbols?: string[];
  items?: unknown;
  values?: unknown;
  size?: number;
  logicalType?: string;
  scale?: number;
}

/** A longer decimal, or one with a larger scale, is shown as bytes. */
const MAX_DECIMAL_BYTES = 64;
const MAX_SCALE = 200;

/** The digits of the fraction of a second, by logical type. */
const TIMESTAMP_DIGITS = new Map([
  ["timestamp-millis", 3],
  ["timestamp-micros", 6],
  ["timestamp-nanos", 9],
]);

function int(input: Input): bigint {
  const value = input.zigzag();
  if (BigInt.asIntN(32, value) !== value) throw new Error(`${value} is no int`);
  return value;
}

function chosen<T>(all: T[], index: bigint, what: string): T {
  const found = all[Number(index)];
  if (found === undefined) throw new Error(`${index} is no ${what}`);
  return found;
}

const PRIMITIVES = new Map<string, Read>([
  ["null", () => "null"],
  ["boolean", (input) => chosen(["false", "true"], BigInt(input.view(1).getUint8(0)), "boolean")],
  ["int", (input) => String(int(input))],
  ["long", (input) => String(input.zigzag())],
  ["float", (input) => floatJson(input.view(4).getFloat32(0, true))],
  ["double", (input) => doubleJson(input.view(8).getFloat64(0, true))],
  ["bytes", (input) => bytesJson(input.take(input.zigzag()))],
  ["string", (input) => textJson(input.take(input.zigzag()))],
]);

function decimalJson(bytes: Uint8Array, scale: number): string {
  if (bytes.length === 0 || bytes.length > MAX_DECIMAL_BYTES || !(scale >= 0 && scale <= MAX_SCALE)) return bytesJson(bytes);
  const value = BigInt.asIntN(bytes.length * 8, BigInt(`0x${hexOf(bytes)}`));
  const digits = String(value < 0 ? -value : value).padStart(scale + 1, "0");
  const point = digits.length - scale;
  return `${value < 0 ? "-" : ""}${digits.slice(0, point)}${scale > 0 ? "." : ""}${digits.slice(point)}`;
}

/** A time before 1970 or after the year 9999 stays a number. */
function timestampJson(value: bigint, digits: number): string {
  const unit = 10n ** BigInt(digits);
  if (value < 0 || value / unit >= 253_402_300_800n) return String(value);
  return `"${new Date(Number(value / unit) * 1000).toISOString().slice(0, 20)}${String(value % unit).padStart(digits, "0")}Z"`;
}

function logical({ type, logicalType = "", scale = 0, size = 0 }: Schema): Read | undefined {
  const digits = TIMESTAMP_DIGITS.get(logicalType);
  if (digits && type === "long") return (input) => timestampJson(input.zigzag(), digits);
  if (logicalType === "decimal" && type === "bytes") return (input) => decimalJson(input.take(input.zigzag()), scale);
  if (logicalType === "decimal" && type === "fixed") return (input) => decimalJson(input.take(size), scale);
  if (logicalType !== "date" || type !== "int") return undefined;
  return (input) => {
    const days = int(input);
    return new Date(Number(days) * 86_400_000).toJSON()?.replace(/(.*)T.*/, '"$1"') ?? String(days);
  };
}

/** The items of an array or a map, which come in blocks. */
function blocks(input: Input, item: () => string): string {
  const items: string[] = [];
  for (let count = input.zigzag(); count !== 0n; count = input.zigzag()) {
    // The size of the block follows a negative count.
    if (count < 0) input.zigzag();
    for (let left = count < 0 ? -count : count; left > 0; left--) items.push(item());
  }
  return items.join(",");
}

class Compiler {
  private readonly named = new Map<string, Read>();

  compile(schema: unknown, space: string): Read {
    const read = this.plain(schema, space);
    return (input, depth) => {
      input.count(depth);
      return read(input, depth + 1);
    };
  }

  private plain(schema: unknown, space: string): Read {
    if (typeof schema === "string") {
      const found = PRIMITIVES.get(schema) ?? this.named.get(`${space}.${schema}`) ?? this.named.get(schema);
      if (!found) throw new Error(`the type ${schema} is not defined. Paste its schema below this one`);
      return found;
    }
    if (Array.isArray(schema)) {
      const branches = schema.map((branch) => this.compile(branch, space));
      return (input, depth) => chosen(branches, input.zigzag(), "branch of the union")(input, depth - 1);
    }
    if (typeof schema !== "object" || schema === null) throw new Error("a type is missing");
    const given: Schema = schema;
    if (given.type === "array") {
      const item = this.compile(given.items, space);
      return (input, depth) => `[${blocks(input, () => item(input, depth))}]`;
    }
    if (given.type === "map") {
      const value = this.compile(given.values, space);
      return (input, depth) => `{${blocks(input, () => `${textJson(input.take(input.zigzag()))}:${value(input, depth)}`)}}`;
    }
    const isNamed = ["record", "error", "enum", "fixed"].includes(given.type as string);
    return isNamed ? this.define(given, space) : (logical(given) ?? this.plain(given.type, space));
  }

  private define(schema: Schema, outer: string): Read {
    const { type, name, namespace = outer, symbols, size, fields } = schema;
    if (typeof name !== "string") throw new Error(`a ${type} has no name`);
    const full = name.includes(".") || !namespace ? name : `${namespace}.${name}`;
    const parts: [string, Read][] = [];
    let read: Read = (input, depth) => objectJson(parts.map(([field, read]) => [field, read(input, depth)]));
    if (type === "enum" && Array.isArray(symbols))
      read = (input) => JSON.stringify(chosen(symbols, input.zigzag(), `symbol of ${name}`));
    else if (type === "fixed" && Number.isInteger(size)) read = logical(schema) ?? ((input) => bytesJson(input.take(size ?? 0)));
    else if (!Array.isArray(fields)) throw new Error(`the ${type} ${name} lacks its fields, symbols or size`);
    // The fields may refer to this record.
    this.named.set(full, read);
    const space = full.slice(0, Math.max(0, full.lastIndexOf(".")));
    for (const field of fields ?? []) parts.push([String(field?.name), this.compile(field?.type, space)]);
    return read;
  }
}

/** The schemas are parsed JSON. Each may refer to the types of those after it. Throws an error if one is no Avro schema. */
export function avroDecoder([main, ...referenced]: unknown[]): Decoder {
  const compiler = new Compiler();
  for (const schema of referenced.toReversed()) compiler.compile(schema, "");
  const read = compiler.compile(main, "");
  return (input) => {
    const json = read(input, 0);
    if (input.remaining > 0) throw new Error(`${input.remaining} bytes remain after the value`);
    return json;
  };
}
