// Reads a comparison such as `state != paid`. Text that may mean something else is refused, because it would match no record.

import type { Test } from "../api/types";

export interface Comparison {
  /** The name of a header, or a path, which the node reads. */
  name: string;
  test: Test;
  text: string;
}

/** Each test with its words and its operators. */
const TESTS: [Test, string, ...string[]][] = [
  ["equal", "is", "=", "==", "==="],
  ["not_equal", "is not", "!=", "!==", "<>", "≠"],
  ["less", "is below", "<"],
  ["at_most", "is at most", "<=", "≤"],
  ["greater", "is above", ">"],
  ["at_least", "is at least", ">=", "≥"],
];

const PARTS = /^((?:"(?:[^"\\]|\\.)*"|'[^']*'|[^"'=!<>~≠≤≥])+)([=!<>~≠≤≥]+)(.*)$/s;
const QUOTED_OR_INDEX = /"(?:[^"\\]|\\.)*"|'[^']*'|\[[\s\d*-]*\]|(?:^|\.)\*(?=$|[.[])/g;
/** A further condition, a list, a pattern, a function or a stray quote. Base64 may end with `=`. */
const NOT_A_VALUE = /&&|[|*<>"“”(]|=[^=]|\s(and|or)\s|^['‘=!~[{]|^\/.+\/$/i;
const NUMBER_OR_TIME = /^([-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d{1,9})?|\d{4}-\d\d[\d\sTZ:.+-]*|\d\d:\d\d[\d:.]*)$/i;

export function wordsOf(test: Test): string {
  return TESTS.find(([it]) => it === test)?.[1] ?? "is";
}

function parsedJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Double quotes have the escapes of JSON, and single quotes have none. */
function unquoted(text: string): string | undefined {
  const json = parsedJson(text);
  return typeof json === "string" ? json : /^'([^']*)'$/.exec(text)?.[1];
}

function operand(text: string, test: Test): string {
  const inQuotes = unquoted(text);
  if (inQuotes !== undefined) return inQuotes;
  if (NOT_A_VALUE.test(text) && parsedJson(text) === undefined)
    throw new Error(
      "A filter compares with one value, without patterns. Add a filter for each condition, or put the value in quotes.",
    );
  if (test !== "equal" && test !== "not_equal" && !NUMBER_OR_TIME.test(text))
    throw new Error("Compare with a number such as 1000.5, a date such as 2026-12-26, or text in quotes.");
  return text;
}

/** Throws an error that says what to write. */
export function parseComparison(field: "json" | "header", expression: string): Comparison {
  const [, name = "", operator = "", value = ""] = PARTS.exec(expression)?.map((part) => part.trim()) ?? [];
  const [test] = TESTS.find(([, , ...operators]) => operators.includes(operator)) ?? [];
  if (!name || !test) throw new Error("Write a name, one of = != < <= > >=, and a value, as in state!=paid.");
  if (/[\s(){}|&?*+%^,`“”]|.[$:]$/.test(name.replace(QUOTED_OR_INDEX, "")))
    throw new Error("A filter has no functions, patterns or calculations. Put a name with spaces or symbols in quotes.");
  return { name: field === "header" ? (unquoted(name) ?? name) : name, test, text: operand(value, test) };
}
