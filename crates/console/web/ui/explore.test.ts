// Following a key, schemas, and the timeline.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Density, RecordAnswer, RecordQuery, TopicDetails } from "../src/api/types";
import { totals } from "../src/pages/timeline/buckets";
import { button, check, go, open, PHONE, rows, shows } from "./browser";
import { api, Cluster, IS_FULL } from "./cluster";
import { java } from "./programs";
import { openShop, order } from "./shop";

const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
beforeAll(async () => {
  await cluster.addThree(["--broker-session-timeout-ms", "30000", "--offsets-topic-num-partitions", "6"]);
  await openShop(cluster);
});
afterAll(() => cluster.stop());

async function paste(page: Page, schema: string): Promise<void> {
  await page.getByRole("button", { name: /(Add|Edit) schema/ }).click();
  await page.getByLabel("Avro schema or .proto files").fill(schema);
}

test("one order is followed through four topics, one of which has another partitioner", async () => {
  await cluster.run(["topic", "create", "emails", "--partitions", "6"]);
  const now = Date.now();
  const step = (value: string, seconds: number) => ({ key: "o-17", value, timestamp_ms: now + seconds * 1000 });
  await cluster.produce("orders", [step("ordered", 0)]);
  await cluster.produce("payments", [step("declined", 2), step("paid", 5), { key: "o-170", value: "other" }]);
  await cluster.produce("shipments", [step("shipped", 9)]);
  const { partition } = JSON.parse(await cluster.run(["consume", "shipments", "--from", "beginning", "--json"]));
  await cluster.produce("emails", [{ ...step("mailed", 10), partition: (partition + 1) % 6 }]);
  const page = await open(url("#/topics/orders"));
  await rows(page, "Records").filter({ hasText: "ordered" }).click();
  await page.getByRole("link", { name: "Follow this key" }).click();
  await shows(page.locator("h1"), "o-17 has 5 records in 4 topics.");
  await page.mouse.move(0, 0);
  await shows(
    rows(page, "Records"),
    /orders.*ordered.*\+2\.0 s\s+payments.*declined.*paid.*shipments.*shipped.*\+10 s\s+emails.*mailed/s,
  );
  await check(page, "follow");
  expect((await cluster.shell(await page.locator(".command code").innerText())).trim().split("\n").length).toBe(5);
  await page.getByLabel("Topics, at most 20").fill("payments; missing");
  await button(page, "Follow").click();
  await shows(page, /o-17 has 2 records in 1 topic\..*There is no topic missing/s);
});

test("a pasted Protobuf schema decodes values, and one that does not fit says why", async () => {
  await cluster.produce("trees", [{ value_hex: "0a01611203 0a0162 188180808080808010".replaceAll(" ", "") }]);
  const page = await open(url("#/topics/trees/records?record=0/0"));
  await shows(rows(page, "Records"), "0x0a01");
  await paste(page, "message Tree {");
  await shows(page.getByRole("alert"), "The schema is invalid");
  await page
    .getByLabel("Avro schema or .proto files")
    .fill('syntax = "proto3"; message Tree { string name = 1; repeated Tree children = 2; int64 id = 3; }');
  await shows(page.locator("dialog"), "It decodes 1 of 1 value in the newest records.");
  await check(page, "schema");
  await button(page, "Save").click();
  await page.reload();
  await shows(rows(page, "Records"), '{"name":"a","children":[{"name":"b"}],"id":"9007199254740993"}');
  await go(page, "#/topics/trees/records?json.name=a&record=0/0");
  await shows(page, /1 record\. The only offset is read.*Decoded as Protobuf with the pasted schema/s);
  await paste(page, '"long"');
  await button(page, "Save").click();
  await shows(page.locator(".details"), /The value is not decoded\..*1 of 17 bytes.*0a 01 61/s);
});

test.runIf(IS_FULL)("an Avro record of a Java client is read", async () => {
  const line = {
    type: "record",
    name: "Line",
    fields: [
      { name: "item", type: "string" },
      { name: "parts", type: { type: "array", items: "Line" } },
    ],
  };
  const fields = [
    { name: "id", type: "long" },
    { name: "state", type: { type: "enum", name: "State", symbols: ["NEW", "PAID"] } },
    { name: "amount", type: { type: "bytes", logicalType: "decimal", precision: 9, scale: 2 } },
    { name: "at", type: { type: "long", logicalType: "timestamp-millis" } },
    { name: "note", type: ["null", "string"] },
    { name: "weights", type: { type: "map", values: "float" } },
    { name: "line", type: line },
  ];
  const schema = { type: "record", name: "Order", namespace: "shop", fields };
  const value = `{"id":9007199254740993,"state":"PAID","amount":"n","at":1700000000001,"note":{"string":"grüß <b>"},"weights":{"box":0.1},
    "line":{"item":"desk","parts":[{"item":"leg","parts":[]}]}}`;
  const writer = await java(cluster, [{ kind: "avro", topic: "avro", schema, value }]);
  await expect.poll(() => writer.lines).toEqual(["written"]);
  const page = await open(url("#/topics/avro/records?record=0/1"));
  await paste(page, JSON.stringify(schema, null, 2));
  await button(page, "Save").click();
  const json =
    '{"id":9007199254740993,"state":"PAID","amount":"1.10","at":"2023-11-14T22:13:20.001Z","note":"grüß <b>","weights":{"box":0.1},"line":{"item":"desk","parts":[{"item":"leg","parts":[]}]}}';
  for (const at of [0, 1]) await shows(rows(page, "Records").nth(at), json);
  await shows(page.locator(".details"), "Decoded as Avro with the pasted schema, schema id 42.");
  await check(page, "avro");
});

test("a peak is selected, and exactly its records are read", async () => {
  await cluster.run(["topic", "create", "clicks", "--partitions", "4"]);
  const beganMs = Date.now() - 1_200_000;
  const quiet = Array.from({ length: 2400 }, (_, at) => beganMs + at * 500);
  const times = [...quiet, ...Array.from({ length: 6000 }, (_, at) => beganMs + 600_000 + at * 10)].sort(
    (one, other) => one - other,
  );
  // The producer writes a few large batches, and the peak lies inside them.
  await cluster.produce(
    "clicks",
    times.map((timestamp_ms, at) => ({ value: `click ${at}`, partition: at % 4, timestamp_ms })),
  );
  const whole = await api<Density>(cluster.node(2), `topics/clicks/density?from_ms=${beganMs}&until_ms=${beganMs + 1_200_000}`);
  expect(totals(whole)).toEqual(Array.from({ length: 120 }, (_, at) => (at >= 60 && at < 66 ? 1020 : 20)));
  await cluster.run(["group", "reset-offsets", "counter", "--topic", "clicks", "--to-offset", "1900", "--execute"]);
  const page = await open(url("#/topics/clicks/timeline?span=30m"));
  await shows(page, /counter.*The plot has about 8,400 offsets/s);
  const { x = 0, y = 0, width = 0 } = (await page.locator(".selector").boundingBox()) ?? {};
  await page.mouse.move(x + width * 0.64, y + 20);
  await page.mouse.down();
  await page.mouse.move(x + width * 0.72, y + 40);
  await page.mouse.up();
  const selected = () => {
    const query = new URLSearchParams(page.url().split("?")[1]);
    const [from = 0, until = 0] = ["from", "until"].map((name) => Date.parse(query.get(name) ?? ""));
    return { from, until, count: times.filter((ms) => ms >= from && ms < until).length };
  };
  await page.getByRole("link", { name: "Read them" }).waitFor();
  expect(selected().count).toBeGreaterThan(6000);
  await shows(page.locator(".panel [role=status]"), `${selected().count.toLocaleString("en")} offsets`);
  await check(page, "timeline");
  await button(page, "Select the peak").click();
  await expect.poll(() => selected().until - selected().from).toBeLessThanOrEqual(75_000);
  const { from, until, count } = selected();
  await shows(page.locator(".panel [role=status]"), `${count.toLocaleString("en")} offsets`);
  const { partitions } = await api<Density>(cluster.node(2), `topics/clicks/density?from_ms=${from}&until_ms=${until}`);
  const estimate = partitions.flatMap((it) => it.counts ?? []).reduce((sum, count) => sum + count);
  expect(estimate).toBe(count);
  expect((await cluster.shell(await page.locator(".command code").innerText())).trim().split("\n")).toHaveLength(count);
  await page.getByRole("link", { name: "Read them" }).click();
  await shows(page, `of ${times.filter((ms) => ms >= from).length.toLocaleString("en")} offsets are read`);
  await shows(rows(page, "Records").first(), `click ${times.findIndex((ms) => ms >= from)}`);
  await page.getByRole("img", { name: /Records by time/ }).waitFor();
});

test("timestamps from 1970 and from next year, and compacted topics, are labelled", async () => {
  await cluster.run([
    "topic",
    "create",
    "odd",
    "--config",
    "cleanup.policy=compact",
    "--config",
    "message.timestamp.after.max.ms=400d",
  ]);
  // Each record has its own key, so that a compaction during the test removes none.
  for (const [timestamp_ms, count] of [
    [5, 3],
    [Date.now() - 60_000, 10],
    [Date.now() + 31_536_000_000, 1],
    [Date.now(), 4],
  ])
    await cluster.produce(
      "odd",
      Array.from({ length: count ?? 0 }, (_, at) => ({ key: `${timestamp_ms} ${at}`, value: "v", timestamp_ms })),
    );
  const page = await open(url("#/topics/odd/timeline?span=5m"), PHONE);
  await shows(page, /not shown: about 1 offset\..*about 14 offsets.*About 3 are older\. Compaction removes records/s);
  await check(page, "phone-timeline");
  await go(page, "#/topics/orders/timeline");
  await shows(page.locator(".readers"), "billing");
  expect((await page.locator(".readers .name").boundingBox())?.width).toBeGreaterThan(30);
  await go(page, "#/topics/odd/timeline?span=5m");
  await button(page, "All").tap();
  await shows(page, /1970-01-01.*about 17 offsets/s);
});

test.runIf(IS_FULL)("the timeline of 1,000 partitions draws the visible ones", { timeout: 400_000 }, async () => {
  await cluster.run(["topic", "create", "wide", "--partitions", "1000", "--replicas", "1", "--timeout", "300"]);
  await cluster.produce(
    "wide",
    Array.from({ length: 3000 }, (_, at) => ({ value: "v", partition: at % 1000 })),
  );
  const page = await open(url("#/topics/wide/timeline?after=992"));
  await shows(page, /999 · node.*a sample of 33 of 1,000 partitions.*993 to 1,000 of 1,000/s);
  expect(await page.locator(".lanes > svg").count()).toBe(10);
  await page.getByLabel("From, UTC").fill("-1h");
  await page.getByLabel("Until").fill("-0s");
  await button(page, "Select").click();
  await shows(page.locator(".panel [role=status]"), "3,000 offsets");
});

test.runIf(IS_FULL)("240 buckets of 200,000 records in 12 partitions are counted", async () => {
  await cluster.run(["topic", "create", "dense", "--partitions", "12"]);
  const beganMs = Date.now() - 2_000_000;
  const records = Array.from({ length: 200_000 }, (_, at) => ({
    ...order(at),
    partition: at % 12,
    timestamp_ms: beganMs + at * 10,
  }));
  // Each batch covers 5 s.
  for (let at = 0; at < records.length; at += 500) await cluster.produce("dense", records.slice(at, at + 500));
  const path = `topics/dense/density?buckets=240&from_ms=${beganMs}&until_ms=${beganMs + 2_000_000}`;
  const began = performance.now();
  const { partitions, step_ms } = await api<Density>(cluster.node(1), path);
  const ms = performance.now() - began;
  const counts = Array.from({ length: 240 }, (_, at) => partitions.reduce((sum, it) => sum + (it.counts?.[at] ?? 0), 0));
  const before = (bucket: number) => Math.min(200_000, Math.ceil((bucket * Number(step_ms)) / 10));
  const error = Math.max(...counts.map((count, at) => Math.abs(count / (before(at + 1) - before(at)) - 1)));
  console.log(`2,892 lookups: ${ms.toFixed(0)} ms; the worst bucket is off by ${(error * 100).toFixed(2)}%`);
  expect(counts.reduce((sum, count) => sum + count)).toBe(200_000);
  expect(error).toBeLessThan(0.01);
});

test("a key is followed completely while a leader is killed, with and without the index", async () => {
  const records = Array.from({ length: 1800 }, (_, at) => ({ key: at % 2 ? "t-1" : "other", value: "v", partition: at % 3 }));
  for (const [topic, isIndexed] of [
    ["indexed", true],
    ["scanned", false],
  ] as const) {
    await cluster.run(["topic", "create", topic, "--partitions", "3", "--config", `dlog.key.index=${isIndexed}`]);
    await cluster.produce(topic, records);
  }
  const { partitions } = await api<TopicDetails>(cluster.node(1), "topics/indexed");
  const leader = cluster.node(partitions.find((it) => it.leader !== 1)?.leader ?? 0);
  const usesIndex = new Set<boolean | undefined>();
  // Small responses leave most records for after the failure. A hex key uses the index even beside a registry.
  const page = await open(url("#/follow?key=742d31&hex=true&topics=indexed,scanned"), {}, (empty) =>
    empty.route(/records\/query$/, async (route) => {
      const query: RecordQuery = route.request().postDataJSON();
      if (query.cursor) await leader.kill();
      const response = await route.fetch({ postData: { ...query, limit: 100 } });
      usesIndex.add(((await response.json()) as Partial<RecordAnswer>).key_index?.is_enabled);
      await route.fulfill({ response });
    }),
  );
  await shows(page.locator("h1"), "742d31 has 1,800 records in 2 topics.");
  expect([leader.process?.signalCode, usesIndex.has(true), usesIndex.has(false)]).toEqual(["SIGKILL", true, true]);
});
