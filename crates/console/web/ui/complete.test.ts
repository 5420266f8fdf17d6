// A count or a result is complete, or the page says what it leaves out.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Density, RecordAnswer } from "../src/api/types";
import { totals } from "../src/pages/timeline/buckets";
import { button, check, go, open, rows, saved, shows } from "./browser";
import { api, Cluster } from "./cluster";

const [MINUTE, HOUR] = [60_000, 3_600_000];
const INDEXED = ["--config", "dlog.key.index=true"];
const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
const iso = (ms: number) => new Date(ms).toISOString();
const many = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at));
beforeAll(() => cluster.add(["--log-cleaner-backoff-ms", "100"]));
afterAll(() => cluster.stop());

function linesOf(text: string | Buffer): Record<string, unknown>[] {
  return String(text)
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
}

async function addFilter(page: Page, label: string, text: string): Promise<void> {
  await page.getByLabel("Kind of filter").selectOption({ label });
  await page.getByLabel(label, { exact: true }).fill(text);
  await button(page, "Add filter").click();
}

test("all matches are saved, or the dialog says what the file lacks", async () => {
  const values = many(2080, (at) => `${at % 2 ? "declined" : "paid"} ${at}`);
  await cluster.run(["produce", "payments"], values.join("\n"));
  const page = await open(url("#/topics/payments/records?value.has=declined"));
  await shows(page, "100 records.");
  const save = async (choice: string) => linesOf(await saved(page, () => button(page, choice).click())).map((it) => it.value);
  const declined = values.filter((it) => it.startsWith("declined"));
  await button(page, "Save results").click();
  await shows(page.getByRole("dialog"), /has loaded 100 records, and [\d,]+ offsets remain unread/);
  await check(page, "save");
  expect(await save("Save all matches")).toEqual(declined);
  await shows(page, "1,040 records saved.");
  await button(page, "Save results").click();
  expect(await save("Save only these 100")).toEqual(declined.slice(-100));

  // The records after the first response are deleted before they are read.
  await page.route(/records\/query$/, async (route) => {
    if (route.request().postDataJSON().cursor)
      await cluster.run(["topic", "delete-records", "payments", "--before", "2000", "--execute"]);
    await route.fallback();
  });
  await button(page, "Save results").click();
  await button(page, "Save all matches").click();
  await shows(page.getByRole("dialog"), /The file is incomplete\. It contains 540 records.*to 1999 of partition 0 were deleted/s);
  await check(page, "save-incomplete");
  expect(await save("Save the incomplete file")).toEqual([...declined.slice(0, 500), ...declined.slice(-40)]);
});

test("a key is followed to its oldest record, and a count that stops early is a lower bound", async () => {
  await cluster.produce("visits", [
    ...many(250, () => ({ key: "often", value: "v" })),
    ...many(1001, () => ({ key: "always", value: "v" })),
    ...many(8, (at) => ({ key: "daily", value: `day ${at}`, timestamp_ms: Date.now() - (7 - at) * 20 * HOUR })),
  ]);
  const page = await open(url("#/topics/visits/records?record=0/1258"));
  await page.getByRole("link", { name: "Follow this key" }).click();
  await shows(page.locator("h1"), "daily has 8 records in 1 topic.");
  await page.getByLabel("From, UTC").fill("-24h");
  await button(page, "Follow").click();
  await shows(page.locator("h1"), "daily has 2 records in 1 topic since 20");
  await go(page, "#/follow?key=often&topics=visits");
  await shows(page.locator("h1"), "often has 250 records in 1 topic.");
  await go(page, "#/follow?key=always&topics=visits");
  await shows(
    page,
    /always has at least 1,000 records in 1 topic\.\s+The search is incomplete in 1 topic.*Continue in the topic/s,
  );
});

test("a key is found after compaction, with and without the index", async () => {
  const compacted = ["cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0", "max.compaction.lag.ms=100"];
  await cluster.run(["topic", "create", "stock", ...INDEXED, ...compacted.flatMap((it) => ["--config", it])]);
  await cluster.produce(
    "stock",
    many(300, (at) => ({ key: `k${at % 3}`, value: `count ${at}` })),
  );
  await expect
    .poll(async () => {
      await cluster.produce("stock", [{ key: "other", value: "v" }]);
      return cluster.run(["consume", "stock", "--from", "beginning", "--key", "k1"]);
    })
    .toBe("count 298\n");
  for (const filter of ["key.hex=6b31", "key=k1", "key=k1&scan=true", "key=k1&order=oldest"]) {
    const page = await open(url(`#/topics/stock/records?${filter}`));
    await shows(page, /1 record\. All \d+ offsets are read.*count 298/s);
  }
});

test("the key index finds keys with another subject's schema, or says that it leaves them out", async () => {
  await api(cluster.node(1), "registry/subjects/shared-key/versions", { schema: '"string"' });
  await cluster.run(["topic", "create", "accounts", ...INDEXED]);
  const encoded = { key: '"c-7"', key_schema: { subject: "shared-key" }, value: "encoded" };
  await api(cluster.node(1), "topics/accounts/records", { records: [encoded] });
  const fill = (count: number) => cluster.run(["produce", "accounts", "-k", ":"], `c-7:plain\n${"other:v\n".repeat(count)}`);
  await fill(100);
  const page = await open(url("#/topics/accounts/records?key=c-7"));
  await shows(page, "2 records. All 102 offsets are read.");
  await fill(50_000);
  await button(page, "Reload").click();
  await shows(page, /2 records\. All 50,103 offsets.*encoded with a schema are left out/s);
  await check(page, "encoded-keys");
  await button(page, "Search without the index").click();
  await shows(page, "3 records. All 50,103 offsets are read.");
  await go(page, "#/follow?key=c-7&topics=accounts");
  await shows(page.locator("h1"), "c-7 has at least 2 records");
  await check(page, "follow-incomplete");
  await button(page, "Search without the index").click();
  await shows(page.locator("h1"), "c-7 has 3 records in 1 topic.");
});

test("a time range includes the records that follow a later timestamp", async () => {
  const [now, stamped] = [Date.now(), (value: string, timestamp_ms: number) => ({ value, timestamp_ms })];
  const wanted = many(60, (at) => stamped(`wanted ${at}`, now - 10 * MINUTE + at));
  await cluster.produce("skewed", [
    wanted[0] ?? {},
    stamped("ahead", now + 5 * MINUTE),
    ...wanted.slice(1),
    stamped("old", now - HOUR),
  ]);
  const range = `from=${iso(now - 20 * MINUTE)}&until=${iso(now - MINUTE)}`;
  const page = await open(url(`#/topics/skewed/records?${range}`));
  await shows(page, "60 records. All 62 offsets are read.");
  await go(page, `#/topics/skewed/records?${range}&order=oldest`);
  await shows(rows(page, "Records").nth(59), "wanted 59");

  // Many later records do not delay the first results.
  await cluster.run(["produce", "skewed"], "later\n".repeat(25_000));
  const first = await api<RecordAnswer>(cluster.node(1), "topics/skewed/records/query", { until_ms: String(now - MINUTE) });
  expect(first).toMatchObject({ records: [{ offset: "0" }], total: "25062", remaining: "25061" });
  await go(page, `#/topics/skewed/records?${range}`);
  await shows(page, "60 records. All 25,062 offsets are read.");
  const file = linesOf(await saved(page, () => button(page, "Save results").click()));
  expect(file.map((it) => it.value)).toEqual(wanted.map((it) => it.value));

  await go(page, `#/topics/skewed/records?until=${iso(now - MINUTE)}&order=live`);
  await shows(page, "The tail is at the end. “Until time” has passed");
  await cluster.produce("skewed", [{ value: "too late" }, stamped("delayed", now - HOUR)]);
  await shows(page, /1 record received.*delayed/s);
});

test("the timeline counts backfilled records at their own time", async () => {
  const until = Date.now();
  const times = many(12_000, (at) => until - 12 * HOUR + at * 3600);
  const write = (topic: string, times: number[]) =>
    cluster.produce(
      topic,
      times.map((timestamp_ms) => ({ value: "v", timestamp_ms })),
    );
  await write("imported", times);
  await write("backfilled", times.slice(-1000));
  await write("backfilled", times.slice(0, -1000));
  for (const topic of ["imported", "backfilled"]) {
    const all = await api<Density>(cluster.node(1), `topics/${topic}/density?until_ms=${until}`);
    const [from, step] = [Number(all.from_ms), Number(all.step_ms)];
    expect(until - from, topic).toBeLessThan(15 * HOUR);
    expect(totals(all), topic).toEqual(many(120, (at) => times.filter((ms) => Math.floor((ms - from) / step) === at).length));
    expect(all.partitions[0]?.before, topic).toBe("0");
  }
  for (const id of "abcde") await cluster.addGroup(id, "backfilled");
  const page = await open(url(`#/topics/backfilled/timeline?from=${iso(until - 6 * HOUR)}&until=${iso(until - 3 * HOUR)}`));
  await shows(page, /\+ 1 group without marks.*About 3,000 offsets.*The plot has about 12,000 offsets/s);
  await check(page, "backfill");
});

test("a further filter is added to the first, or announces that it replaces it", async () => {
  await cluster.produce(
    "carts",
    [["a"], ["b"], ["a", "b"]].map((skus, at) => ({ key: `k${at}`, value: JSON.stringify({ skus, note: skus.join("=") }) })),
  );
  const page = await open(url("#/topics/carts"));
  await addFilter(page, "Value contains", '"a');
  await shows(page, "2 records. All");
  await addFilter(page, "Value contains", 'b"');
  await shows(page, /Value contains\s+"a.*Value contains\s+b".*1 record\. All/s);
  await button(page, "Remove the filter Value contains").first().click();
  await shows(page, "2 records. All");
  await go(page, "#/topics/carts/records?json:skus[*]=a&key=k2");
  await addFilter(page, "JSON field", "skus[*]=b");
  await shows(page.locator(".filters"), /skus\[\*\] is\s+a.*skus\[\*\] is\s+b/s);
  await page.getByLabel("Kind of filter").selectOption({ label: "Key is" });
  await page.getByLabel("Key is", { exact: true }).fill("k1");
  await shows(page, "This replaces the filter “Key is k2”");
  await check(page, "filters");
});

test("the produce dialog writes what it shows, and creates no topic unannounced", async () => {
  const headers = [
    { key: "id", value_hex: "00ff" },
    { key: "none", value: null },
    { key: "trace", value: " a\nb" },
  ];
  await cluster.produce("drafts", [{ key: "k", value: "secret", headers }]);
  const page = await open(url("#/topics/drafts/records?record=0/0"));
  const field = (name: string) => page.locator(`textarea[name=${name}]`);
  const produce = async (offset: number) => {
    await button(page, "Produce").click();
    await shows(page, `written to partition 0, offset ${offset}`);
    return linesOf(await cluster.run(["consume", "drafts", "--from", String(offset), "--json"]))[0];
  };
  await button(page, "Produce again…").click();
  await button(page.getByLabel("Form of the value"), "Null").click();
  await expect.poll(() => field("value").inputValue()).toBe("");
  await field("key").fill("");
  await field("headers").fill(`${await field("headers").inputValue()}\nretry=1`);
  await check(page, "produce-null");
  expect(await produce(1)).toMatchObject({ key: null, value: null, headers: [...headers, { key: "retry", value: "1" }] });
  await button(page, "Produce again…").click();
  await button(page.getByLabel("Form of the key"), "Empty").click();
  expect(await produce(2)).toMatchObject({ key: "", value: "secret", headers });

  await button(page, "Produce…").click();
  await field("value").fill("late");
  await cluster.run(["topic", "delete", "drafts"]);
  await button(page, "Produce").click();
  await shows(page.getByRole("dialog").getByRole("alert"), "There is no topic drafts");
  expect(await cluster.run(["topic", "list"])).not.toContain("drafts");
});
