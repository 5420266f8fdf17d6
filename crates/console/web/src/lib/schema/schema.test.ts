import { expect, test } from "vitest";
import { compile } from "./decode";

function decode(schema: unknown, hex: string, message = ""): string {
  const text = typeof schema === "string" ? schema : JSON.stringify(schema);
  return compile({ text, message })(Buffer.from(hex.replaceAll(" ", ""), "hex")).json;
}

const LIST = {
  type: "record",
  name: "List",
  namespace: "shop",
  fields: [
    { name: "n", type: "long" },
    { name: "next", type: ["null", "List"] },
  ],
};

test("Avro values keep their digits", () => {
  expect(decode('"long"', "82 80 80 80 80 80 80 20")).toBe("9007199254740993");
  expect(decode('"float"', "cd cc cc 3d")).toBe("0.1");
  expect(decode({ type: "bytes", logicalType: "decimal", scale: 2 }, "02 92")).toBe("-1.10");
  expect(decode({ type: "long", logicalType: "timestamp-micros" }, "82 89 7a")).toBe('"1970-01-01T00:00:01.000001Z"');
  expect(decode({ type: "map", values: { type: "array", items: "int" } }, "02 02 61 03 04 02 01 00 00")).toBe('{"a":[1,-1]}');
});

test("recursive schemas are decoded, with and without a prefix", () => {
  for (const prefix of ["", "00 00 00 00 07", "c3 01 11 22 33 44 55 66 77 88"]) {
    expect(decode(LIST, `${prefix} 02 02 04 00`)).toBe('{"n":1,"next":{"n":2,"next":null}}');
  }
  expect(decode({ id: 7, schema: JSON.stringify(LIST) }, "00 02 00 02 00 00")).toBe(
    '{"n":0,"next":{"n":0,"next":{"n":0,"next":null}}}',
  );
  expect(decode("message Tree { string name = 1; repeated Tree children = 2; }", "0a 01 61 12 03 0a 01 62 12 00")).toBe(
    '{"name":"a","children":[{"name":"b"},{}]}',
  );
});

test("values without an end are refused quickly", () => {
  expect(() => decode({ type: "record", name: "A", fields: [{ name: "a", type: "A" }] }, "")).toThrow("200 levels");
  expect(() => decode({ type: "array", items: "null" }, "fe ff ff ff ff ff ff ff 7f")).toThrow("1072 values");
  expect(() => decode('"string"', "fe ff ff ff ff ff ff ff 7f")).toThrow("0 remain");
});

test("bytes that do not fit say why", () => {
  expect(() => decode(LIST, "02 00 00")).toThrow("1 bytes remain");
  expect(() => decode(LIST, "02 06")).toThrow("3 is no branch");
  expect(() => decode("message M { string s = 1; }", "08 01")).toThrow("the field s has another type");
  expect(() => decode("message M { string s = 1; }", "10 01")).toThrow("no field of M");
  expect(() => decode({ type: "array", items: "Missing" }, "")).toThrow("Missing is not defined");
  expect(() => decode("message M { Missing m = 1; }", "")).toThrow("Missing is not defined");
});

test("Protobuf schemas may have several files, and a record may name its message", () => {
  const files = `\uFEFF// Orders.\r\nsyntax = "proto3";\r\npackage shop;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto"; import "money.proto";
    message Other {}
    message Order {
      enum State { NEW = 0; PAID = 1; }
      int64 order_id = 1; State state = 2; repeated sint32 steps = 3; map<int32, string> notes = 4;
      google.protobuf.Timestamp at = 5; base.Money price = 6;
    }
    syntax = "proto3"; package base; message Money { uint32 cents = 1; }`;
  const hex = "08 81 80 80 80 80 80 80 10 10 01 1a 02 01 04 18 06 22 05 08 07 12 01 78 2a 02 08 09 32 02 08 6e 48 05";
  const json =
    '{"order_id":9007199254740993,"state":"PAID","steps":[-1,2,3],"notes":{"7":"x"},"at":{"seconds":9},"price":{"cents":110},"#9":5}';
  expect(decode(files, hex, "Order")).toBe(json);
  expect(decode(files, `00 00 00 00 01 02 02 ${hex}`)).toBe(json);
});

test("Avro schemas are taken as people have them, or the format is named", () => {
  const state = '{"type": "enum", "name": "shop.State", "doc": "see http://x/{", "symbols": ["NEW"]}';
  const order = '{"type": "record", "name": "Order", "namespace": "shop", "fields": [{"name": "s", "type": "State"}]}';
  expect(decode(`/* Licence. */\r\n${order}\n// The reference.\n${state}`, "00")).toBe('{"s":"NEW"}');
  expect(decode(JSON.stringify(state), "00")).toBe('"NEW"');
  for (const [text, hint] of [
    [order, "Paste its schema below"],
    ['@namespace("a") protocol P {}', "Avro IDL"],
    ['{"protocol": "P"}', "Avro protocol"],
    ['{"$schema": "x"}', "JSON Schema"],
    ["{", "not closed"],
  ])
    expect(() => decode(text, "")).toThrow(hint);
});
