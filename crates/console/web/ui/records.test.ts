// Records as real clients write them: other partitioners, escapes, integer keys, transactions and dead letters.

import { afterAll, beforeAll, expect, test, vi } from "vitest";
import type { GroupList, Produced, RecordAnswer } from "../src/api/types";
import { button, check, go, loseAnswer, open, rows, shows } from "./browser";
import { api, Cluster } from "./cluster";
import { librdkafka } from "./programs";

const KEYS = ["c-1", "c-2", "c-3", "c-4", "c-5", "c-6"];
const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
beforeAll(async () => {
  await cluster.add(["--offsets-topic-num-partitions", "2", "--transaction-state-log-num-partitions", "2"]);
  await cluster.run(["topic", "create", "customers", "--partitions", "60"]);
  await cluster.run(["topic", "create", "ledger", "retried"]);
  const writer = await librdkafka(cluster, [
    { kind: "keys", topic: "customers", keys: KEYS },
    { kind: "abort", topic: "ledger" },
  ]);
  await vi.waitFor(() => expect(writer.lines.toSorted()).toEqual(["written keys", "written transactions"]), 120_000);
});
afterAll(() => cluster.stop());

/** The records of a topic in a template of `dlog consume`, sorted. */
async function printed(topic: string, template: string): Promise<string[]> {
  const text = await cluster.run(["consume", topic, "--from", "beginning", "--template", `${template}\\n`]);
  return text.split("\n").filter(Boolean).sort();
}

test.each([
  ["crc32", undefined],
  ["murmur2", "murmur2_random"],
  ["fnv1a", "fnv1a_random"],
])("the partitioner %s places keys as librdkafka does", async (hash, partitioner) => {
  const keys = Array.from({ length: 100 }, (_, at) => `${"ü".repeat(at % 9)}${at}`);
  await cluster.run(["topic", "create", hash, "--partitions", "7"]);
  const writer = await librdkafka(cluster, [{ kind: "keys", topic: hash, keys, partitioner }]);
  await expect.poll(() => writer.lines).toEqual(["written keys"]);
  const expected = await printed(hash, "%k %p");
  const records = keys.map((key) => ({ key, value: "v" }));
  await cluster.produce(hash, records, ["--partitioner", hash]);
  await api(cluster.node(1), `topics/${hash}/records`, { records, partitioner: hash });
  expect(await printed(hash, "%k %p")).toEqual(expected.flatMap((line) => [line, line, line]));
});

test("a tombstone goes to the partitions of its key", async () => {
  await cluster.run(["topic", "create", "users", "--partitions", "7", "--config", "cleanup.policy=compact"]);
  const writer = await librdkafka(cluster, [{ kind: "keys", topic: "users", keys: KEYS }]);
  await expect.poll(() => writer.lines).toEqual(["written keys"]);
  await cluster.run(["topic", "alter", "users", "--partitions", "9"]);
  await cluster.produce("users", [{ key: "c-1", value: "moved", partition: 8 }]);
  const values = await printed("users", "%k %p -1");
  const page = await open(url("#/topics/users/records?key=c-2"));
  await rows(page, "Records").getByRole("link").click();
  await button(page, "Produce again…").click();
  await page.locator("textarea[name=key]").fill("c-1");
  await button(page.getByLabel("Form of the value"), "Null").click();
  await check(page, "tombstone");
  await button(page, "Produce").click();
  await shows(page, "The record is written to partition");
  const erase = (keys: string[]) =>
    api<Produced>(cluster.node(1), "topics/users/records", { records: keys.map((key) => ({ key })) });
  expect((await erase(KEYS.slice(1, 3))).warning).toBeUndefined();
  await cluster.produce(
    "users",
    KEYS.slice(3).map((key) => ({ key, value: null })),
  );
  expect((await printed("users", "%k %p %S")).filter((line) => line.endsWith(" -1"))).toEqual(values);
  expect((await erase(["unknown"])).warning).toMatch("no partition has a value");
});

test("filters evaluate comparisons and paths, and refuse other notations", async () => {
  const carts = ["paid", "open", "open", "open", "lost", "open"].map((state, at) => ({
    value: JSON.stringify({ state, total: 4 * at, items: [{ sku: at === 2 ? "b" : "a" }] }),
    headers: { tries: String(at) },
  }));
  await cluster.produce("carts", carts);
  const page = await open(url("#/topics/carts/records?value.has=state!=paid"));
  const add = async (label: string, text: string, expected: string) => {
    await page.getByLabel("Kind of filter").selectOption({ label });
    await page.getByLabel(label, { exact: true }).fill(text);
    await button(page, "Add filter").click();
    await shows(page, expected);
  };
  await shows(page, "choose the filter “JSON field”");
  await go(page, "#/topics/carts/records?json.state!=paid");
  await shows(page, "5 records. All");
  await add("JSON field", 'state != "lost"', "4 records. All");
  await add("JSON field", "items[0].sku=b", "1 record. All");
  await add("JSON field", "items[0].sku=a", "3 records. All");
  await add("JSON field", "$.total >= 5", "2 records. All");
  await add("Header", "tries<5", "1 record. All");
  await add("JSON field", "state=~op", "Write a name, one of");
  await check(page, "comparisons");
  await add("JSON field", "items[0:2].sku=a", "items[0:2].sku is not supported");
});

test("each dead letter goes back to its own topic and partition", async () => {
  await cluster.run(["topic", "create", "bills", "--partitions", "4"]);
  const spring = [
    // A preview has 32 headers.
    ...Array.from({ length: 32 }, () => ({ key: "retry_topic-attempts", value_hex: "00000004" })),
    { key: "kafka_original-topic", value: "mails" },
    { key: "kafka_original-partition", value_hex: "00000002" },
    { key: "kafka_exception-message", value: "failed" },
    { key: "trace", value: "7" },
  ];
  const connect = (partition: string) => ({ "__connect.errors.topic": "bills", "__connect.errors.partition": partition });
  await cluster.produce(
    "failed",
    [connect("3"), spring, connect("1"), {}].map((headers, at) => ({ key: "k", value: `v${at}`, headers })),
  );
  const page = await open(url("#/topics/failed"));
  await button(page, "Select all 4").click();
  await button(page, "Send 4 to…").click();
  await shows(page.getByRole("dialog"), /2 records to bills.*leaves out 1 record.*The topic mails does not exist/s);
  await check(page, "send-back");
  await button(page, "Send").click();
  await shows(page, "2 records sent to bills. Not sent: 1 dead letter.");
  await cluster.run(["topic", "create", "mails", "--partitions", "4"]);
  await button(page, "Select all 4").click();
  await button(page, "Send 4 to…").click();
  await shows(page.getByRole("dialog"), /1 record to mails.*Already sent: 2 dead letters/s);
  await loseAnswer(page, "POST", /failed\/redrive$/, true);
  await button(page, "Send").click();
  await shows(page, "The dead letters were sent.");
  expect(await cluster.run(["topic", "redrive", "failed", "--execute"])).toContain("skipped 3 dead letters: already sent");
  expect(await printed("bills", "%v %p")).toEqual(["v0 3", "v2 1"]);
  expect(await printed("mails", "%v %p %h")).toEqual(["v1 2 trace=7"]);
});

test("the keys of librdkafka are found first, and those of other partitioners later", async () => {
  await cluster.produce(
    "customers",
    Array.from({ length: 60 }, (_, partition) => ({ key: "everywhere", value: "v", partition })),
  );
  const query = (text: string) =>
    api<RecordAnswer>(cluster.node(1), "topics/customers/records/query", { filters: [{ field: "key", test: "is", text }] });
  for (const key of KEYS) {
    const { records, read } = await query(key);
    expect([records.length, read.length <= 3], key).toEqual([1, true]);
  }
  const page = await open(url("#/topics/customers/records?key=everywhere"));
  await shows(page, "60 records. All 66 offsets are read.");
});

test("a slow search for a key offers an index, and then uses it", async () => {
  await cluster.produce("parcels", [{ key: "p-1", value: "sent" }]);
  const page = await open(url("#/topics/parcels/records"));
  // The scan seems endless until the index exists.
  await page.route(/records\/query$/, async (route) => {
    const response = await route.fetch({ postData: { ...route.request().postDataJSON(), cursor: undefined } });
    const json: RecordAnswer = await response.json();
    const isScan = json.key_index?.is_enabled === false;
    await route.fulfill({ response, json: isScan ? { ...json, records: [], cursor: "more" } : json });
  });
  await go(page, "#/topics/parcels/records?key=p-1");
  await button(page, "Add a key index…").click();
  await check(page, "key-index");
  await button(page, "Add the index").click();
  await shows(page, "The key index of parcels is being built.");
  await shows(rows(page, "Records"), "sent");
  await page.unrouteAll({ behavior: "wait" });
});

test("a search finds the escapes of Python's JSON, and can ignore case", async () => {
  const page = await open(url("#/topics/customers/records?value.has=Müller"));
  await shows(rows(page, "Records").nth(5), String.raw`M\u00fcller`);
  await go(page, "#/topics/customers/records?value.has=MÜLLER");
  await shows(page, "0 records. All");
  await go(page, "#/topics/customers/records?value.like=MÜLLER");
  await shows(page, "6 records. All");
});

test("an integer key is shown, searched and followed", async () => {
  await cluster.produce("numbers", [
    { key_hex: "000000000000002a", value: "answer" },
    { key_hex: "0000000000000001", value: "one" },
  ]);
  const page = await open(url("#/topics/numbers"));
  await page.getByLabel("Kind of filter").selectOption({ label: "Key is the 64-bit integer" });
  await page.getByLabel("Key is the 64-bit integer").fill("42");
  await button(page, "Add filter").click();
  await shows(page, "1 record. All 2");
  await shows(rows(page, "Records"), "42 · 0x000000000000002a");
  await rows(page, "Records").click();
  await shows(page.locator(".details"), /00 00 00 00 00 00 00 2a\s+As a big-endian integer: 42/);
  await page.getByRole("link", { name: "Follow this key" }).click();
  await shows(page.locator("h1"), "has 1 record in 1 topic.");
});

test("records of aborted and open transactions are marked", async () => {
  const writer = await librdkafka(cluster, [{ kind: "transact", id: "waits", topics: ["ledger", "ledger"] }]);
  await expect.poll(() => writer.lines).toEqual(["open waits"]);
  const page = await open(url("#/topics/ledger/records?order=oldest"));
  await shows(page, "4 records. All");
  const values = await rows(page, "Records").locator("td.wide").allInnerTexts();
  expect(values.map((text) => text.trim())).toEqual([
    "aborted undone",
    "done",
    "not committed yet open",
    "not committed yet open",
  ]);
  await check(page, "aborted");
  // This fetch begins inside the open batch.
  await go(page, "#/topics/ledger/records?order=oldest&offset=5");
  await shows(rows(page, "Records"), /^[^\n]*not committed yet open$/);
});

test("dead letters are shown whole, and sent to another topic", async () => {
  const trace = `java.lang.IllegalStateException\n${"\tat shop.Billing.charge(Billing.java:42)\n".repeat(80)}Caused by: the end`;
  const headers = [
    { key: "kafka_dlt-original-topic", value: "retried" },
    { key: "kafka_dlt-original-offset", value_hex: "0000000000000007" },
    { key: "kafka_dlt-exception-stacktrace", value: trace },
  ];
  await cluster.produce(
    "dead",
    Array.from({ length: 130 }, (_, at) => ({ key: `k${at}`, value: `letter ${at}`, headers })),
  );
  const page = await open(url("#/topics/dead/records?order=oldest&record=0/0"), {
    permissions: ["clipboard-read", "clipboard-write"],
  });
  await shows(page.locator(".headers"), /0x0000000000000007 · 7.*Caused by: the end/s);
  await button(page, "Copy value").click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe("letter 0");
  await button(page, "Produce again…").click();
  await button(page, "Produce").click();
  await shows(page, "written to partition 0, offset 130");
  await shows(page, "100 records.");
  await page.getByLabel("Select partition 0, offset 1", { exact: true }).check();
  await shows(page, "Send 1 to…");
  await button(page, "Select all").click();
  await button(page, "Send 131 to…").click();
  await button(page, "To one topic").click();
  await check(page, "send");
  await page.getByRole("dialog").getByLabel("Topic", { exact: true }).fill("retired");
  await button(page, "Send").click();
  await shows(page.getByRole("alert"), "There is no topic retired.");
  await page.getByRole("dialog").getByLabel("Topic", { exact: true }).fill("retried");
  await button(page, "Send").click();
  await shows(page, "131 records sent to retried.");
  const contents = async (topic: string) => {
    const lines = (await cluster.run(["consume", topic, "--from", "beginning", "--json"])).trim().split("\n");
    return lines.map((line) => JSON.parse(line)).map(({ key, value, headers }) => ({ key, value, headers }));
  };
  const [originals, copies] = [await contents("dead"), await contents("retried")];
  expect(copies).toEqual(originals);
  expect(originals[130]).toEqual(originals[0]);
});

test("a lag says that it leaves out partitions without an offset, and many groups are one finding", async () => {
  await cluster.run(["topic", "create", "events", "--partitions", "6"]);
  const timestamp_ms = Date.now() - 600_000;
  await cluster.produce(
    "events",
    Array.from({ length: 600 }, (_, at) => ({ value: "v", partition: at % 6, timestamp_ms })),
  );
  await cluster.run(["group", "reset-offsets", "new", "--topic", "events:0,1", "--to-earliest", "--execute"]);
  const lag = async () => (await api<GroupList>(cluster.node(1), "groups?topic=events")).groups[0]?.lag;
  await expect.poll(lag).toMatchObject({ records: "200", uncommitted_partitions: 4 });
  const page = await open(url("#/groups"));
  await shows(rows(page, "Groups").first(), /new.*at least 10 min.*at least 200/s);
  await go(page, "#/group?id=new");
  await shows(page, /a lag of at least 10 min.*no committed offset in 4 partitions/s);
  for (const id of ["a", "b", "c"]) await cluster.addGroup(id, "events");
  await go(page, "#/");
  await shows(page.locator(".problem", { hasText: "behind" }), /^\s*4 groups are behind\./);
});
