import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { groupHref, parseAddress, topicHref } from "./address";
import { durationText, hexOfInteger, integerOf, parsePartitions, parseWhole, rateText, sizeText, whole } from "./format";
import { branchesOf, indented, isJson } from "./json";
import { axisStep } from "./scale";
import { commandLine } from "./shell";
import { parseTime, timeText } from "./time";

const NAMES = ["..", "a/b", "<b>", "$(id)", "-x", "it's", "a\\'b", "~", "=x", "a b", "?&#%+", "שלום", "", "x".repeat(200)];

test("each name survives an address", () => {
  for (const id of NAMES) expect(parseAddress(groupHref(id))).toEqual({ path: ["group"], query: { id } });
  expect(parseAddress(topicHref("t", "records", { key: "a?b" }))).toEqual({
    path: ["topics", "t", "records"],
    query: { key: "a?b" },
  });
  expect(parseAddress("#/topics/%").path).toEqual(["topics", "%"]);
});

test("a shell gets each name as one word", () => {
  for (const name of NAMES) {
    const printed = execFileSync("sh", ["-c", commandLine("printf '[%s]'", [name]) ?? ""], { encoding: "utf8" });
    expect(printed).toBe(name.startsWith("-") ? `[--][${name}]` : `[${name}]`);
  }
  expect(commandLine("dlog", ["-x"], { "--key": "-1", "--json": true, "--no": false })).toBe("dlog --key=-1 --json -- -x");
  for (const name of ["a\nb", "\u001b[2K", "a\u202eb"]) expect(commandLine("dlog", [name])).toBeUndefined();
});

test("JSON keeps its numbers and strings", () => {
  const text = (json: string) => indented(json).reduce((all, token) => all + token.text, "");
  expect(text('{"a":9007199254740993,"b":[1.10,"x,\\"}"],"c":{}}')).toBe(
    '{\n  "a": 9007199254740993,\n  "b": [\n    1.10,\n    "x,\\"}"\n  ],\n  "c": {}\n}',
  );
  expect(text("[".repeat(10_000)).length).toBeLessThan(600_000);
  expect([isJson("{x", false), isJson('{"a":"cu', true), isJson("1", false)]).toEqual([false, true, false]);
});

test("the branches of JSON are found, also in a text that was cut", () => {
  const branches = (json: string) => [...branchesOf(indented(json))].map(([start, { end, size }]) => [start, end, size]);
  expect(branches('{"a":[1,"],"],"b":{}}')).toEqual([
    [0, 13, 2],
    [3, 7, 2],
  ]);
  expect(branches('[[1],{"cu')).toEqual([
    [0, 7, 2],
    [1, 3, 1],
    [5, 7, 1],
  ]);
  expect(branches("[".repeat(10_000))).toHaveLength(10_000);
});

test("the hour that is repeated at the end of summer time is never guessed", () => {
  const [zone, first, second] = ["Europe/Berlin", Date.parse("2026-10-25T00:30Z"), Date.parse("2026-10-25T01:30Z")];
  expect([timeText(first, zone), timeText(second, zone, second)]).toEqual([
    "2026-10-25 02:30:00.000 +02:00",
    "02:30:00.000 +01:00",
  ]);
  expect(() => parseTime("2026-10-25 02:30", zone, 0)).toThrow("Add +02:00 for the first time, or +01:00");
  expect(() => parseTime("2026-03-29 02:30", zone, 0)).toThrow("skipped");
  for (const ms of [first, second, second + 3_600_000]) expect(parseTime(timeText(ms, zone), zone, 0)).toBe(ms);
});

test("times are read as people write them", () => {
  const now = Date.parse("2026-12-26T23:30Z");
  const read = (text: string, zone = "UTC") => new Date(parseTime(text, zone, now)).toISOString();
  expect(read(" -10 min")).toBe("2026-12-26T23:20:00.000Z");
  expect(read("0:15", "Europe/Berlin")).toBe("2026-12-26T23:15:00.000Z");
  expect(read("2026-12-01T08:00:01,5-05:00")).toBe("2026-12-01T13:00:01.500Z");
  expect(read(String(now))).toBe("2026-12-26T23:30:00.000Z");
  for (const wrong of ["", "Z", "2026-02-30", "25:00", "soon"]) expect(() => read(wrong)).toThrow("is not a time");
  expect([timeText(-1, "UTC"), timeText(9e18, "Europe/Berlin")]).toEqual(["no time", "9000000000000000000 ms"]);
});

test("numbers", () => {
  expect([whole("9007199254740993"), rateText(0.01), sizeText(1536), sizeText(0)]).toEqual([
    "9,007,199,254,740,993",
    "< 0.1",
    "1.5 KiB",
    "0 B",
  ]);
  expect([300, 59_999, 372_000, 3_600_000, 9e7].map(durationText)).toEqual(["0.3 s", "59 s", "6 min 12 s", "1 h", "1 d 1 h"]);
  expect(["48 231 907", "-1,000", "+5"].map((text) => parseWhole(text, "It"))).toEqual(["48231907", "-1000", "5"]);
  expect(() => parseWhole("1.5", "It")).toThrow();
  expect(parsePartitions("3, 0 - 2;3", 10)).toEqual([3, 0, 1, 2]);
  expect(() => parsePartitions("0-999999999", 10)).toThrow("at most 10");
});

test("integer keys are read and written", () => {
  expect(["000000000000002a", "ffffffff", "00ff"].map(integerOf)).toEqual(["42", "-1", undefined]);
  expect(["42", "-1"].map(hexOfInteger)).toEqual(["000000000000002a", "ffffffffffffffff"]);
  expect(() => hexOfInteger("9223372036854775808")).toThrow("64 bits");
});

test("an axis has round steps that reach the highest value", () => {
  expect([0, 7, 200, 9412].map((highest) => axisStep(highest, false))).toEqual([0.5, 5, 100, 5000]);
  expect([0, 372_000, 500_000_000].map((highest) => axisStep(highest, true))).toEqual([1000, 300_000, 259_200_000]);
});
