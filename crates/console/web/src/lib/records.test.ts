import { expect, test } from "vitest";
import { parseComparison } from "./comparison";
import { type Source, sourceOf } from "./dead-letters";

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

test.each<[string, Source | undefined]>([
  ["kafka_dlt-original-topic=a kafka_dlt-original-partition=0x00000102", { topic: "a", partition: 258 }],
  ["__connect.errors.topic=a __connect.errors.partition=1234", { topic: "a", partition: 1234 }],
  ["kafka_original-topic=a kafka_original-topic=a-retry-0", { topic: "a" }],
  ["kafka_dlt-original-topic=a kafka_dlt-original-topic=b", { topic: "b" }],
  ["dead-letter-topic=a dead-letter-partition=1 __streams.errors.topic=b", { topic: "b" }],
  ["x-original-topic=a x-original-partition=0xffffffff", { topic: "a" }],
  [
    "__dlq.errors.topic=a __dlq.errors.partition=2 __dlq.errors.offset=9007199254740993 __dlq.errors.group=g",
    { topic: "a", partition: 2, queue: { group: "g", offset: "9007199254740993", hasWrongDelay: false } },
  ],
  ["__dlq.errors.topic=a __dlq.errors.partition=-1 __dlq.errors.offset=../1", { topic: "a", queue: { hasWrongDelay: false } }],
  ["__dlq.errors.topic=a/b", undefined],
  ["kafka_original-topic=..", undefined],
  ["topic=a", undefined],
])("the source in %s", (line, source) => {
  const preview = (text = "") => ({ bytes: 0, is_cut: false, ...(text.startsWith("0x") ? { hex: text.slice(2) } : { text }) });
  const pairs = line.split(" ").map((pair) => pair.split("="));
  expect(sourceOf(pairs.map(([key, value]) => ({ key: preview(key), value: preview(value) })))).toEqual(source);
});
