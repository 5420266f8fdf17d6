// Reads the bytes of a key or a value. Each read checks its length, and each value counts against the limits.

import { hexOf } from "../format";

/** A schema may refer to itself, so values have limits of their own. */
const MAX_DEPTH = 200;
const BASE_VALUES = 1000;
const VALUES_PER_BYTE = 8;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Decodes all remaining bytes to JSON text. It throws an error that says why they do not fit. */
export type Decoder = (input: Input) => string;

export class Input {
  at = 0;

  constructor(
    readonly bytes: Uint8Array,
    private readonly used = { values: 0, limit: BASE_VALUES + VALUES_PER_BYTE * bytes.length },
  ) {}

  get remaining(): number {
    return this.bytes.length - this.at;
  }

  /** Counts one value at this depth. */
  count(depth: number): void {
    if (depth > MAX_DEPTH) throw new Error(`it has more than ${MAX_DEPTH} levels`);
    if (++this.used.values > this.used.limit) throw new Error(`it has more than ${this.used.limit} values`);
  }

  take(length: number | bigint): Uint8Array {
    if (length < 0 || length > this.remaining)
      throw new Error(`it needs ${length} bytes at byte ${this.at}, and ${this.remaining} remain`);
    this.at += Number(length);
    return this.bytes.subarray(this.at - Number(length), this.at);
  }

  /** The next bytes as an input of their own, within the same limits. */
  part(length: number | bigint): Input {
    return new Input(this.take(length), this.used);
  }

  view(length: number): DataView {
    const { buffer, byteOffset } = this.take(length);
    return new DataView(buffer, byteOffset, length);
  }

  /** An unsigned number of up to 64 bits, in groups of seven bits. */
  varint(): bigint {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      const [byte = 0] = this.take(1);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asUintN(64, value);
    }
    throw new Error(`the number before byte ${this.at} is too long`);
  }

  /** A varint whose lowest bit is the sign. */
  zigzag(): bigint {
    const value = this.varint();
    return (value >> 1n) ^ -(value & 1n);
  }
}

export function textJson(bytes: Uint8Array): string {
  try {
    return JSON.stringify(UTF8.decode(bytes));
  } catch {
    throw new Error("a string is not UTF-8");
  }
}

export function bytesJson(bytes: Uint8Array): string {
  return `"0x${hexOf(bytes)}"`;
}

/** JSON has no infinite numbers, so these become strings. */
export function doubleJson(value: number): string {
  return Number.isFinite(value) ? String(value) : `"${value}"`;
}

/** The shortest text that stands for a number of 32 bits: 0.1, not 0.10000000149011612. */
export function floatJson(value: number): string {
  const rounded = [1, 2, 3, 4, 5, 6, 7, 8, 9].map((digits) => Number(value.toPrecision(digits)));
  return doubleJson(rounded.find((it) => Math.fround(it) === value) ?? value);
}

export function objectJson(fields: Iterable<[string, string]>): string {
  return `{${Array.from(fields, ([name, json]) => `${JSON.stringify(name)}:${json}`).join(",")}}`;
}
