import { expect, test } from "vitest";
import { type DiffLine, diff, folded } from "./diff";
import { indentedText } from "./json";
import { messageAt, messagesOf } from "./protobuf";

const SLOW = { timeout: 60_000 };
const SIGNS = { same: " ", removed: "-", added: "+", skipped: "~" };
const signed = (lines: DiffLine[]) => lines.map(({ kind, text }) => SIGNS[kind] + text);
const without = (lines: DiffLine[], kind: string) => lines.filter((line) => line.kind !== kind).map((line) => line.text);
const numbered = (count: number, word: string) => Array.from({ length: count }, (_, at) => `${word} ${at}`);

function longestCommon(old: string[], next: string[]): number {
  let row: number[] = Array(next.length + 1).fill(0);
  for (const line of old) {
    const below = [0];
    for (const [at, other] of next.entries())
      below.push(line === other ? (row[at] ?? 0) + 1 : Math.max(row[at + 1] ?? 0, below[at] ?? 0));
    row = below;
  }
  return row.at(-1) ?? 0;
}

test("the difference of any two short texts is complete and the shortest", SLOW, () => {
  const texts = Array.from({ length: 127 }, (_, at) => [...(at + 1).toString(2).slice(1)]);
  for (const old of texts) {
    const results = texts.map((next) => diff(old, next).lines);
    expect(results.map((lines) => without(lines, "added"))).toEqual(texts.map(() => old));
    expect(results.map((lines) => without(lines, "removed"))).toEqual(texts);
    const kept = results.map((lines) => lines.length - without(lines, "same").length);
    expect(kept).toEqual(texts.map((next) => longestCommon(old, next)));
  }
});

test("a new last field is one added line, and distant lines are left out", () => {
  expect(signed(diff(["a"], ["a,", "b"]).lines)).toEqual([" a,", "+b"]);
  const old = numbered(30, "n");
  const shown = signed(folded(diff(old, old.with(10, "new")).lines));
  expect(shown).toEqual(["~7", " n 7", " n 8", " n 9", "-n 10", "+new", " n 11", " n 12", " n 13", "~16"]);
});

test("large texts get the shortest difference, or a coarse one if they have little in common", SLOW, () => {
  const old = numbered(200_000, "old");
  const few = diff(old, old.with(5, "x").with(199_990, "y"));
  expect([few.isShortest, without(few.lines, "same").length]).toEqual([true, 4]);
  const next = ["old 0", ...numbered(200_000, "new")];
  const many = diff(old, next);
  expect([many.isShortest, many.lines.length]).toEqual([false, 400_000]);
  expect(without(many.lines, "removed").join()).toBe(next.join());
});

test("short objects of a schema stay on one line", () => {
  const schema = '{"name":"Order","fields":[{"name":"id","type":"long"},{"name":"n","type":["null","int"]}]}';
  expect(indentedText(schema, 40)).toBe(
    '{\n  "name": "Order",\n  "fields": [\n    {"name": "id", "type": "long"},\n    {"name": "n", "type": ["null", "int"]}\n  ]\n}',
  );
});

test("the indexes of a record name a Protobuf message", () => {
  const messages = messagesOf(`package shop.v1; // message No {
    message A { string message = 1 [json_name = "message No {"]; map<string, E> m = 2; enum E { X = 0; } message In { oneof o { int32 a = 1; } } }
    message /* the second */ B {}`);
  expect(messages.map((it) => it.name)).toEqual(["shop.v1.A", "shop.v1.A.In", "shop.v1.B"]);
  const names = ["000a", "02000a", "0400020a", "02020a", "0204"].map((hex) => messageAt(messages, hex)?.name);
  expect(names).toEqual(["shop.v1.A", "shop.v1.A", "shop.v1.A.In", "shop.v1.B", undefined]);
  expect(
    messageAt(
      messagesOf(
        numbered(70, "")
          .map((_, at) => `message M${at} {}`)
          .join(""),
      ),
      "028001",
    )?.name,
  ).toBe("M64");
});
