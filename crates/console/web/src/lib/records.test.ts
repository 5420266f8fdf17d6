import { expect, test } from "vitest";
import { parseComparison } from "./comparison";

test.each([
  ["state!=paid", "state", "not_equal", "paid"],
  [" state <> 'a or b' ", "state", "not_equal", "a or b"],
  ['$.items[*].sku == "a\\"b"', "$.items[*].sku", "equal", 'a"b'],
  ['labels["a=b c"]===x y', 'labels["a=b c"]', "equal", "x y"],
  ["total>=-1.5e3", "total", "at_least", "-1.5e3"],
  ["at<2026-12-26T10:00:00Z", "at", "less", "2026-12-26T10:00:00Z"],
  ["token=YQ==", "token", "equal", "YQ=="],
  ["name=O'Brien", "name", "equal", "O'Brien"],
  ["tags!=[]", "tags", "not_equal", "[]"],
  ["note=", "note", "equal", ""],
])("%s is a comparison", (expression, name, test, text) => {
  expect(parseComparison("json", expression)).toEqual({ name, test, text });
});

test("other notations are refused", () => {
  const operators = ["a", "=1", "a:1", "a=~b", "a~=b", "a=>1", "a=!b", "a^=b", "a$=b", "a*=b", "a in (1)", "a is null", "!a=1"];
  const names = ["not a=1", "len(a)>1", "a+b>1", "a|length>1", "a[?(@.b==1)]", "(a=1)"];
  const values = ["a=1 && b=2", "a=1 OR 2", "a=1,b=2", "1<a<5", "a=b*", "a=/b/", 'a="b', "a='b' or 'c'", "a>1,000", "a>b", "a>"];
  for (const text of [...operators, ...names, ...values]) expect(() => parseComparison("json", text), text).toThrow();
});
