// The headers of a record as lines of text that the user can edit.

import type { NewHeader } from "../api/types";
import { parsePairs } from "./format";

function lineOf({ key, value, value_hex }: NewHeader): string {
  const line = value_hex != null ? `${key}:hex=${value_hex}` : value == null ? `${key}:null=` : `${key}=${value}`;
  return line.replace(/[\r\n]/g, " ");
}

export function headerLines(headers: NewHeader[]): string {
  return headers.map(lineOf).join("\n");
}

function parseLine(line: string): NewHeader[] {
  return parsePairs(line, "header").map(([name, value]) => {
    if (name.endsWith(":hex")) return { key: name.slice(0, -":hex".length), value_hex: value };
    if (name.endsWith(":null") && !value) return { key: name.slice(0, -":null".length), value: null };
    return { key: name, value };
  });
}

/** A line that is unchanged stands for its original, whose line breaks and spaces it cannot express. Throws for a wrong line. */
export function parseHeaders(text: string, originals: NewHeader[]): NewHeader[] {
  const unused = [...originals];
  return text.split("\n").flatMap((line) => {
    const at = unused.findIndex((it) => lineOf(it) === line);
    return at < 0 ? parseLine(line) : unused.splice(at, 1);
  });
}
