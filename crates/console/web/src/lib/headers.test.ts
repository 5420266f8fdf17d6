import { expect, test } from "vitest";
import { headerLines, parseHeaders } from "./headers";

const ORIGINALS = [
  { key: "id", value_hex: "00ff" },
  { key: "none", value: null },
  { key: "trace", value: " a\nb " },
  { key: "trace", value: " a\rb " },
  { key: "a=b", value: "" },
  { key: "", value: "x" },
  { key: "name:hex", value: "text" },
];

test("unchanged lines keep their headers when others are added or removed", () => {
  const lines = headerLines(ORIGINALS);
  expect(parseHeaders(`new = 1\n${lines}\n`, ORIGINALS)).toEqual([{ key: "new", value: "1" }, ...ORIGINALS]);
  expect(parseHeaders(lines.slice(lines.indexOf("\n")), ORIGINALS)).toEqual(ORIGINALS.slice(1));
});

test("binary and null headers can be typed, and a line without = is rejected", () => {
  expect(parseHeaders("id:hex=00ff\nnone:null=", [])).toEqual(ORIGINALS.slice(0, 2));
  expect(() => parseHeaders("id", [])).toThrow("name=value");
});
