// Records with schemas of the registry, and the pages of subjects.

import type { Locator, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { subjectHref } from "../src/lib/address";
import { button, check, go, open, PHONE, rows, saved, shows } from "./browser";
import { api, Cluster } from "./cluster";

const MARKUP = '<img src=x onerror="alert(1)"><b>bold</b>';
const FIELDS = [
  { name: "id", type: "long" },
  { name: "status", type: { type: "enum", name: "Status", symbols: ["PAID", "DECLINED"] } },
  { name: "amount", type: { type: "bytes", logicalType: "decimal", precision: 24, scale: 2 } },
];
const NOTE = { name: "note", type: ["null", "string"], default: null, doc: "Shown on the invoice" };
const EXACT = '{"id":9007199254740993,"status":"DECLINED","amount":"12345678901234567890.10","note":null}';
const PROTO = 'syntax = "proto3"; package shop; message Sent { string item = 1; } message Lost { int32 count = 1; }';

const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
const order = (fields: object[], doc?: string) =>
  JSON.stringify({ type: "record", name: "Order", namespace: "shop", doc, fields });
const register = (subject: string, schema: string, ...flags: string[]) =>
  cluster.run(["schema", "register", subject, "-", ...flags], schema);
const field = (page: Page, name: string): Locator => page.getByRole("dialog").getByRole("textbox", { name, exact: true });

async function encode(topic: string, values: string[], message?: string): Promise<void> {
  await cluster.run(["topic", "create", topic]);
  const records = values.map((value) => ({ value, value_schema: { subject: `${topic}-value`, message } }));
  await api(cluster.node(1), `topics/${topic}/records`, { records });
}

/** The records of a topic as JSON lines. */
async function lines(topic: string, ...flags: string[]): Promise<string[]> {
  return (await cluster.run(["consume", topic, "--from", "beginning", "--json", ...flags])).trim().split("\n");
}

async function bytes(topic: string): Promise<string[]> {
  return (await lines(topic)).map((line) => JSON.parse(line)).map((it) => it.value_hex ?? Buffer.from(it.value).toString("hex"));
}

beforeAll(() => cluster.add(["--offsets-topic-num-partitions", "1"]));
afterAll(() => cluster.stop());

test("the first subject is registered, and an incompatible change is refused", async () => {
  const page = await open(url("#/schemas"));
  await shows(page, `schema.registry.url=${url("registry")}`);
  await check(page, "schemas-empty");
  await button(page, "New subject…").click();
  await field(page, "Subject").fill("orders-value");
  await field(page, "Schema").fill('{\n"type": }');
  await shows(page.getByRole("alert"), "line 2");
  await field(page, "Schema").fill(order(FIELDS));
  await button(page, "Register").click();
  await shows(page, /registered in orders-value, with the id 1.*"name": "amount"/s);
  await button(page, "New version…").click();
  await shows(page, "Version 1 has this schema already.");
  await field(page, "Schema").fill(order([...FIELDS, { name: "note", type: "string" }]));
  await shows(page.getByRole("dialog"), /not compatible.*note.*no default/s);
  expect(await button(page, "Register").isDisabled()).toBe(true);
  await check(page, "incompatible");
  await field(page, "Schema").fill(order([...FIELDS, NOTE]));
  await button(page, "Register").click();
  await shows(page, /2 versions.*Shown on the invoice/s);
});

test("a filter finds decoded records, and their numbers stay exact", async () => {
  const long = `{"id":2,"status":"DECLINED","amount":"0.50","note":"${"n".repeat(3000)} the end"}`;
  await encode("orders", [EXACT, '{"id":9007199254740992,"status":"PAID","amount":"1.10"}', long]);
  const page = await open(url("#/topics/orders/records?json.id=9007199254740993"));
  await shows(page, "1 record. All 3");
  await shows(rows(page, "Records"), EXACT);
  await go(page, "#/topics/orders/records?value.has=DECLINED&order=oldest&record=0/0");
  await shows(page, "2 records. All 3");
  await shows(page.locator("[data-part=value]"), /"id": 9007199254740993,.*"amount": "12345678901234567890\.10"/s);
  await shows(page.locator(".details"), "Decoded as Avro, schema id 2: orders-value, version 2.");
  await check(page, "decoded");
  expect(String(await saved(page, () => button(page, "Download JSON").click())).trim()).toBe(EXACT);
  await button(page, "Hex").click();
  const file = await saved(page, () => page.getByRole("link", { name: /Download \d+ B/ }).click());
  const [first, , third] = await bytes("orders");
  expect(file.toString("hex")).toBe(first);

  const results = await saved(page, () => button(page, "Save results").click());
  for (const json of [EXACT, long]) expect(String(results)).toContain(`"value_decoded":${json}`);
  await cluster.run(["produce", "copy", "--input", "json"], results);
  expect(await bytes("copy")).toEqual([first, third]);

  await go(page, "#/topics/orders/records?record=0/2");
  await button(page, "Show all").click();
  await shows(page.locator("[data-part=value]"), "the end");
  await shows(page.locator(".command"), "--decode");
  expect(await cluster.shell(await page.locator(".command code").innerText())).toContain(EXACT);
});

test("JSON is encoded, an error names its field, and raw text gets a warning", async () => {
  const page = await open(url("#/topics/orders"));
  await button(page, "Produce…").click();
  await field(page, "Value").fill('{\n"id": 7,\n"status": "LOST",\n"amount": "1.00"}');
  await button(page, "Produce").click();
  await shows(page.getByRole("alert"), /line 3.*status|status.*line 3/is);
  await check(page, "encode");
  const forms = page.getByRole("group", { name: "Form of the value" });
  await button(forms, "Text").click();
  await shows(page.getByRole("dialog"), "This value is sent as it is, without the schema orders-value.");
  await button(forms, "JSON with schema").click();
  await page.getByLabel("Version of the value").selectOption("1");
  const json = '{"id":9007199254740995,"status":"PAID","amount":"1.00"}';
  await field(page, "Value").fill(json);
  const command = await page.getByRole("dialog").locator("code").innerText();
  expect(command).toContain("dlog produce orders --schema orders-value:1");
  await button(page, "Produce").click();
  await shows(rows(page, "Records"), json);
  await cluster.shell(`echo '${json}' | ${command}`);
  const [byPage, byCommand] = (await bytes("orders")).slice(3);
  expect([byPage?.slice(0, 10), byCommand]).toEqual(["0000000001", byPage]);
});

test("a record that is produced again keeps its bytes, or its schema and message", async () => {
  await register("parcels-value", PROTO);
  await encode("parcels", ['{"count":1}'], "shop.Lost");
  // Protobuf's encoders leave out a zero, so these bytes differ from those of their JSON.
  const unusual = `${(await bytes("parcels"))[0]?.slice(0, -2)}00`;
  await cluster.produce("parcels", [{ value_hex: unusual }]);
  const page = await open(url("#/topics/parcels/records?record=0/1"));
  await button(page, "Produce again…").click();
  await shows(page.getByRole("dialog"), "keeps its bytes");
  await button(page, "Produce").click();
  await shows(page, "written to partition 0, offset 2");
  await button(page, "Produce again…").click();
  await field(page, "Value").fill('{"count": 5}');
  await shows(page.getByRole("dialog"), "--schema parcels-value:1 --message shop.Lost");
  await check(page, "produce-decoded");
  await button(page, "Produce").click();
  await shows(page, "written to partition 0, offset 3");
  expect((await bytes("parcels")).slice(2)).toEqual([unusual, `${unusual.slice(0, -2)}05`]);
});

test("an encoded key is followed into a topic with plain keys", async () => {
  await register("accounts-key", '"string"');
  await cluster.run(["topic", "create", "accounts"]);
  await cluster.produce("mails", [{ key: "c-7", value: "mailed" }]);
  const page = await open(url("#/topics/accounts"));
  await button(page, "Produce…").click();
  await field(page, "Key").fill('"c-7"');
  await button(page, "Produce").click();
  await rows(page, "Records").click();
  await page.getByRole("link", { name: "Follow this key" }).click();
  await shows(page.locator("h1"), "c-7 has 2 records in 2 topics.");
});

test("a subject shows the difference of two versions and its topics, and its level changes", async () => {
  const page = await open(url("#/topics/orders"));
  await page.locator(".head").getByRole("link", { name: "orders-value" }).click();
  await page.getByRole("link", { name: "Changes since 1" }).click();
  await shows(page, /1 line added, 0 removed.*Topics that use it\s+orders/s);
  await shows(page.locator(".diff ins"), '"name": "note"');
  await check(page, "subject");
  expect(await cluster.shell(await page.locator(".command code").innerText())).toContain("note");
  await button(page, "Change…").click();
  await page.getByRole("dialog").getByRole("combobox").selectOption("FULL_TRANSITIVE");
  await button(page, "Save").click();
  // The dialog shows the same description before the change is saved.
  await shows(page, "has the level FULL_TRANSITIVE");
  await shows(page.locator("main .item"), "all versions must read each other's data");
  expect(await cluster.run(["schema", "level", "orders-value"])).toContain("FULL_TRANSITIVE");
  await button(page, "Change…").click();
  await page.getByRole("dialog").getByRole("combobox").selectOption({ label: "The default" });
  await button(page, "Save").click();
  await shows(page, "has the default level");
  expect(await cluster.run(["schema", "level", "orders-value"])).toContain("BACKWARD");
});

test("names and documentation stay text, and a deletion needs a confirmation", async () => {
  const page = await open(url("#/schemas"), PHONE);
  for (const subject of [`a/b %2F:1 ${MARKUP}`, ".."]) {
    await register(subject, order(FIELDS));
    await register(subject, order(FIELDS, MARKUP));
    await go(page, `#/schemas?filter=${encodeURIComponent(subject)}`);
    await shows(page, "1 subject with this filter.");
    await check(page, "phone-schemas");
    await rows(page, "Subjects").tap();
    await shows(page.locator("pre"), "<b>bold</b>");
    expect(await page.locator("h1").innerText()).toBe(subject);
    await page.getByLabel("Changes since").selectOption("1");
    await shows(page.locator(".diff ins"), "<b>bold</b>");
    expect(await page.locator("main img").count()).toBe(0);
    await check(page, "phone-subject");
    await button(page, "Delete…").tap();
    await button(page, "Delete").tap();
    await shows(page, `The subject ${subject} is deleted.`);
  }
  expect(await cluster.run(["schema", "list"])).not.toMatch(/bold|\.\./);
});

test("two large schemas without a common field are compared", async () => {
  const wide = (prefix: string) => order(Array.from({ length: 28_000 }, (_, at) => ({ name: prefix + at, type: "string" })));
  await cluster.run(["schema", "level", "wide", "--set", "NONE"]);
  for (const prefix of ["a", "b"]) await register("wide", wide(prefix));
  const page = await open(url(subjectHref("wide", { from: 1 })));
  await shows(page, "28,000 lines added, 28,000 removed.");
  await button(page, "Show more").click();
  await expect.poll(() => page.locator(".diff > *").count()).toBe(2000);
});

test("committed offsets are decoded, and an unknown schema id is named", async () => {
  await cluster.addGroup("billing", "orders");
  await cluster.produce("foreign", [{ value_hex: "000001e24002" }]);
  const page = await open(url("#/topics/__consumer_offsets/records?key.has=billing"));
  await shows(rows(page, "Records"), /"billing".*"orders".*"offset":0/);
  await go(page, "#/topics/foreign/records?record=0/0");
  await shows(page.locator(".details"), /The value is not decoded\..*123456.*00 00 01 e2 40 02/s);
});
