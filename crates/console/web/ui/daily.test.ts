// The pages of daily work, on three nodes.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { GroupDetails, RecordAnswer } from "../src/api/types";
import { groupHref } from "../src/lib/address";
import { button, check, go, loseAnswer, open, PHONE, proxy, rows, saved, shows } from "./browser";
import { api, Cluster, end, request } from "./cluster";
import { ORDERS, openShop, order } from "./shop";

const cluster = new Cluster();
const url = (fragment = "") => cluster.node(1).url + fragment;
beforeAll(async () => {
  await cluster.addThree(["--console-access", "open", "--cluster-name", "shop-eu", "--broker-session-timeout-ms", "30000"]);
  await openShop(cluster);
  await cluster.untilHealthy();
});
afterAll(() => cluster.stop());

async function addFilter(page: Page, kind: string, text: string): Promise<void> {
  await page.getByLabel("Kind of filter").selectOption({ label: kind });
  await page.getByLabel(kind, { exact: true }).fill(text);
  await button(page, "Add filter").click();
}

async function offsets(id: string): Promise<string[]> {
  const { partitions } = await api<GroupDetails>(cluster.node(1), `group?id=${id}`);
  return partitions.map((it) => `${it.topic},${it.partition},${it.committed}`).sort();
}

test("the overview leads to the group with the highest lag", async () => {
  const load = cluster.begin(["produce", "payments", "--rate", "200"]);
  load.stdin?.on("error", () => {}).write("paid\n".repeat(12_000));
  const ledger = cluster.begin(["consume", "payments", "--group", "ledger", "--from", "beginning"]);
  const page = await open(url());
  await shows(page, /billing has a lag of (19|2\d) min.* in orders/);
  await shows(rows(page, "Busiest topics").first(), /payments\s+\d{2,3}\s.*ledger/s);
  await shows(page.locator(".top"), "shop-eu · node 1");
  await shows(page.locator(".last-events"), /topics? created/);
  await check(page, "overview");
  await page.locator(".problem", { hasText: "billing" }).getByRole("link").click();
  await shows(page.locator("h1"), /billing has no members and a lag of (19|2\d) min/);
  await check(page, "group");
  for (const [keys, table, first] of [
    ["gg", "Groups", /billing.*(19|2\d) min.*1200/s],
    ["gn", "Nodes", /node 1.*yes/s],
    ["gt", "Topics", /orders\s+in sync\s+6\s+3\s+1200\s.*billing/s],
  ] as const) {
    await page.keyboard.type(keys);
    await shows(rows(page, table).first(), first);
    await check(page, table.toLowerCase());
  }
  await button(page, "Records/s").click();
  await shows(rows(page, "Topics").first(), "payments");
  await page.getByLabel("Filter topics").fill("SHIP");
  await shows(page.locator("h1"), "1 topic with this filter.");
  await page.locator("h1").click();
  await page.keyboard.type("j");
  await page.keyboard.press("Enter");
  await shows(page, "The topic has no records");
  await page.keyboard.type("/");
  await page.getByLabel("Topic, group or node").fill("ledg");
  await shows(page.getByRole("dialog"), "ledger");
  await check(page, "search");
  await page.keyboard.press("Enter");
  await shows(page.locator("h1"), /ledger has 1 member/);
  await go(page, "#/topics/payments/clients");
  await shows(rows(page, "Clients"), "127.0.0.1");
  await Promise.all([end(load, "SIGKILL"), end(ledger, "SIGINT")]);
});

test("records are browsed, searched and saved", async () => {
  const page = await open(url("#/topics/orders"));
  await shows(rows(page, "Records").first(), order(ORDERS - 1).value);
  await shows(page, /100 records\. \d+ of 1,200 offsets are read, back to/);
  await button(page, "Continue").click();
  await shows(rows(page, "Records").nth(199), order(ORDERS - 200).value);
  await addFilter(page, "Value contains", "declined");
  await shows(page, "24 records. All 1,200 offsets are read.");
  await addFilter(page, "Key is", "c-81707");
  await shows(page, "6 records. All 1,200 offsets are read.");
  await rows(page, "Records").last().click();
  await shows(page.locator("[data-part=value]"), /"order": 9007199254741000,\s+"status": "declined",\s+"amount": 8\.10,/);
  await check(page, "records");
  await cluster.run(["topic", "create", "copy", "--partitions", "6"]);
  await cluster.run(["produce", "copy", "--input", "json"], await saved(page, () => button(page, "Save results").click()));
  const copied = await cluster.run(["consume", "copy", "--from", "beginning"]);
  expect(copied).toBe([7, 207, 407, 607, 807, 1007].map((at) => `${order(at).value}\n`).join(""));
  await go(page, "#/topics/orders/records?json.order=9007199254740993&header.source=web");
  await shows(page, "1 record. All 1,200");
  await shows(rows(page, "Records"), '{"order":9007199254740993,"status":"paid","amount":1.10,');
});

test("unusual records stay as they are", async () => {
  await cluster.run(["topic", "create", "odd", "--config", "max.message.bytes=30MB"]);
  const [html, large] = ['<img src=x onerror="alert(1)"><b>bold</b>', "0123456789".repeat(2_000_000)];
  await cluster.produce("odd", [
    { value: html },
    { key: "gone", value: null },
    { key_hex: "00ff", value_hex: "c328" },
    { key: "large", value: large },
  ]);
  const page = await open(url("#/topics/odd/records?order=oldest"));
  await shows(page, "4 records.");
  const texts = await rows(page, "Records").allInnerTexts();
  expect(texts.map((text) => text.split("\t").slice(2).join(" "))).toEqual([
    `null ${html}`,
    "gone null",
    "0x00ff 0xc328",
    `large ${large.slice(0, 200)}`,
  ]);
  await rows(page, "Records").nth(2).click();
  await page.getByRole("group", { name: "Format of the value" }).getByText("Text").click();
  await shows(page.locator(".details"), /not UTF-8 text, so it is shown as hex\.\s+c3 28/);
  await button(page, "Produce again…").click();
  await check(page, "produce");
  await button(page, "Produce").click();
  await shows(page, "written to partition 0, offset 4");
  await shows(rows(page, "Records").nth(4), /0x00ff\s+0xc328/);
  await go(page, "#/topics/odd/records?key=none&record=0/3");
  await shows(page.locator(".details"), "These are the first 2 KiB.");
  const file = await saved(page, () => page.getByRole("link", { name: "Download 19.1 MiB" }).click());
  expect(file.toString() === large).toBe(true);
  await go(page, "#/topics/odd/records?key=large");
  await shows(page, "1 record.");
  expect(JSON.parse(String(await saved(page, () => button(page, "Save results").click()))).value === large).toBe(true);
});

test("records that are deleted during a search are a gap", async () => {
  await cluster.produce(
    "short",
    Array.from({ length: 300 }, (_, at) => ({ value: `record ${at}` })),
  );
  const page = await open(url("#/topics/short/records?order=oldest"));
  await shows(page, "100 records.");
  await cluster.run(["topic", "delete-records", "short", "--before", "250", "--execute"]);
  await button(page, "Continue").click();
  await shows(page, /150 records\. All 300.*Offsets 100 to 249 of partition 0 were deleted/s);
});

test("a search without matches shows its progress, and Stop ends the reading", async () => {
  await cluster.run(
    ["produce", "bulk", "--compression", "lz4", "--batch-bytes", "500000"],
    `${"x".repeat(999)}\n`.repeat(50_000),
  );
  const page = await open(url("#/topics/bulk/records?value.has=never"), {}, (page) =>
    // The second request waits, so that the search cannot end before the click.
    page.route(/query$/, (route) => (route.request().postDataJSON().cursor ? undefined : route.fallback())),
  );
  await shows(page, /0 records\. [1-9][\d,]* of 50,000 offsets are read/);
  await Promise.all([page.waitForEvent("requestfailed"), button(page, "Stop").click()]);
  await page.unrouteAll();
  await button(page, "Continue").click();
  await shows(page, "0 records. All 50,000 offsets are read.");
  const { cursor } = await api<RecordAnswer>(cluster.node(1), "topics/bulk/records/query", { limit: 1 });
  expect((await request(cluster.node(1), "POST", "topics/orders/records/query", { cursor })).status).toBe(409);
});

test("a stopped consumer is rewound by ten minutes, catches up, and a reset is undone", async () => {
  const consume = () => cluster.begin(["consume", "orders", "--group", "mailer", "--from", "beginning"]);
  let consumer = consume();
  // The clock of this browser is an hour ahead.
  const page = await open(url(groupHref("mailer")), {}, (page) => page.clock.setSystemTime(Date.now() + 3_600_000));
  await shows(page.locator("h1"), "has 1 member and no lag");
  await button(page, "Reset offsets…").click();
  await shows(page, "The group has 1 member");
  expect(await button(page, "Reset offsets").isDisabled()).toBe(true);
  await end(consumer, "SIGINT");
  const atEnd = await offsets("mailer");
  await shows(page.getByRole("dialog"), /reads up to [1-6]\d\d records again in 6 partitions/);
  await button(page, "Reset offsets").click({ trial: true });
  await check(page, "reset");
  await button(page, "Reset offsets").click();
  await shows(page.locator("h1"), /no members and a lag of (9|10) min/);
  expect(
    String(await saved(page, () => button(page, "Save as CSV").click()))
      .trim()
      .split("\n")
      .sort(),
  ).toEqual(atEnd);
  await page.reload();
  await button(page, "Undo…").click();
  await button(page, "Restore offsets").click();
  await shows(page, "6 offsets restored.");
  expect(await offsets("mailer")).toEqual(atEnd);

  await button(page, "Reset offsets…").click();
  await button(page, "Reset offsets").click();
  await shows(page.locator("h1"), /a lag of/);
  await cluster.produce("orders", [order(ORDERS)]);
  consumer = consume();
  await shows(page.locator("h1"), "has 1 member and no lag");
  await end(consumer, "SIGINT");
  await button(page, "Undo…").click();
  await shows(page.getByRole("dialog"), /committed offsets since the reset.*reads up to 1 record again/s);
});

test("a reset is refused if a member joins or an offset changes after its plan", async () => {
  const node = cluster.node(2);
  await cluster.addGroup("late", "shipments");
  const { moves } = await api<{ moves: object[] }>(node, "group/offsets/plan?id=late", { to: "latest" });
  const execute = async () => (await (await request(node, "POST", "group/offsets?id=late", { moves })).json()).error;
  const member = cluster.begin(["consume", "shipments", "--group", "late"]);
  await expect.poll(async () => (await api<GroupDetails>(node, "group?id=late")).member_count).toBe(1);
  expect(await execute()).toBe("has_members");
  await end(member, "SIGINT");
  await cluster.produce("shipments", [{ value: "new" }]);
  await cluster.run(["group", "reset-offsets", "late", "--all-topics", "--to-latest", "--execute"]);
  expect(await execute()).toBe("changed");
});

test("a topic is created, changed and deleted, also when answers are lost", async () => {
  const page = await open(url("#/topics"));
  await button(page, "Create topic…").click();
  expect(await page.getByLabel("Replicas").getAttribute("placeholder")).toBe("default: 3");
  await page.getByLabel("Name").fill("returns");
  await page.getByLabel("Settings").fill("retention.ms = soon");
  await button(page, "Create").click();
  await shows(page.getByRole("alert"), /Create failed.*retention\.ms/s);
  await check(page, "create");
  await page.getByLabel("Settings").fill("retention.ms = 2d");
  await loseAnswer(page, "POST", /topics$/, false);
  await button(page, "Create").click();
  await shows(page, "the current state does not show the change");
  await loseAnswer(page, "POST", /topics$/, true);
  await button(page, "Try again").click();
  await shows(page, "The topic returns is created.");

  await button(page, "Produce…").click();
  await page.getByLabel("Value", { exact: true }).fill("first\nsecond");
  await loseAnswer(page, "POST", /records$/, true);
  await button(page, "Produce").click();
  await shows(page, "the topic now contains a matching record");
  expect(await cluster.run(["consume", "returns", "--from", "beginning"])).toBe("first\nsecond\n");

  await page.getByRole("link", { name: "Partitions" }).click();
  await button(page, "Add partitions…").click();
  await page.getByLabel("New number of partitions").fill("4");
  await button(page, "Add partitions").click();
  await shows(rows(page, "Partitions").nth(3), /partition 3\s+node \d.*0\s+0\s+0 B/s);
  await check(page, "partitions");

  await page.locator(".tabs").getByRole("link", { name: "Settings" }).click();
  await shows(rows(page, "Settings").first(), /retention\.ms\s+172800000 \(2 d\)\s+this topic/);
  await check(page, "settings");
  await rows(page, "Settings").first().getByRole("button").click();
  await cluster.run(["topic", "alter", "returns", "--config", "retention.ms=3d"]);
  await page.getByLabel("New value").fill("1h");
  await button(page, "Save").click();
  await shows(page.getByRole("dialog"), /It is 259200000 now.*Nothing was changed/s);
  await button(page, "Save").click();
  await shows(rows(page, "Settings").first(), "3600000 (1 h)");

  const consumer = cluster.begin(["consume", "returns", "--group", "refunds", "--from", "beginning"]);
  await button(page, "Delete…").click();
  await shows(page.getByRole("dialog"), /Groups\s+refunds.*Connections\s+dlog.* 127\.0\.0\.1/s);
  expect(await button(page, "Delete").isDisabled()).toBe(true);
  await check(page, "delete");
  await end(consumer, "SIGINT");
  await page.getByLabel("Type the name").fill("returns");
  await button(page, "Delete").click();
  await shows(page, "The topic returns is deleted.");
  expect(await cluster.run(["topic", "list"])).not.toContain("returns");
});

test("the repeated hour at the end of summer time has two names", async () => {
  const times = ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"];
  await cluster.run(["topic", "create", "autumn", "--config", "retention.ms=-1"]);
  await cluster.produce(
    "autumn",
    times.map((time) => ({ value: time, timestamp_ms: Date.parse(time) })),
  );
  const page = await open(url("#/topics/autumn"));
  await button(page, "Berlin").click();
  await shows(rows(page, "Records"), /02:30:00\.000 \+01:00.*02:30:00\.000 \+02:00/s);
  await addFilter(page, "From time", "2026-10-25 02:15");
  await shows(page.getByRole("alert"), "happened twice in Europe/Berlin");
  await addFilter(page, "From time", "2026-10-25 02:15 +01:00");
  await shows(page, "1 record.");
  expect(decodeURIComponent(page.url())).toContain("from=2026-10-25T01:15:00.000Z");
});

test("the API refuses lost updates, tails a key in new partitions, and admits a produce that has failed in part", async () => {
  const node = cluster.node(1);
  await cluster.run(["topic", "create", "small", "--partitions", "2", "--config", "max.message.bytes=1000"]);
  const statuses = ["1h", "2h", "3h"].map(
    async (value) => (await request(node, "PATCH", "topics/small", { settings: [{ name: "retention.ms", value }] })).status,
  );
  expect((await Promise.all(statuses)).sort()).toEqual([204, 409, 409]);
  const records = [
    { value: "fits", partition: 0 },
    { value: "x".repeat(2000), partition: 1 },
  ];
  const error = async (path: string, body: object) =>
    (await (await request(node, "POST", `topics/small/${path}`, body)).json()).error;
  expect([await error("records", { records }), await error("records", { records: records.slice(1) })]).toEqual([
    "uncertain",
    "invalid",
  ]);
  const tail = { order: "live", filters: [{ field: "key", test: "is", text: "a" }] };
  const { cursor } = await api<RecordAnswer>(node, "topics/small/records/query", tail);
  await request(node, "PATCH", "topics/small", { partitions: { expected: 2, total: 7 } });
  await api(node, "topics/small/records", { records: [{ key: "a", value: "new", partition: 6 }] });
  const tailed = async () => (await api<RecordAnswer>(node, "topics/small/records/query", { ...tail, cursor })).records;
  await expect.poll(tailed).toMatchObject([{ partition: 6 }]);
});

test("a record with many headers is saved whole", async () => {
  const headers = Array.from({ length: 40 }, (_, at) => (at % 2 ? { key: `"${at}`, value: null } : { key: "", value_hex: "ff" }));
  await api(cluster.node(1), "topics/headers/records", { records: [{ key_hex: "80", value: "a\nb", headers }] });
  const printed = JSON.parse(await cluster.run(["consume", "headers", "--from", "beginning", "--json"]));
  expect(await api(cluster.node(1), "topics/headers/records/0/0?part=record")).toEqual(printed);
});

const NAMES = ["..", "a/b", "<b>", "$(id)", "-x", "n".repeat(200), "קבוצה 1 (b)"];

test("groups with any name have a page, and a command that runs", async () => {
  for (const id of [...NAMES, "line\nbreak"]) await cluster.addGroup(id, "shipments");
  const page = await open(url());
  for (const id of NAMES) {
    await go(page, "#/groups");
    await page.getByRole("link", { name: id, exact: true }).click();
    await shows(page.locator("h1"), `${id} has no members`);
    const command = await page.locator(".command code").innerText();
    const stdout = await cluster.shell(command.replace("describe", "describe --json"));
    expect(JSON.parse(stdout).group).toBe(id);
  }
  await go(page, groupHref("line\nbreak"));
  await shows(page.locator(".command"), "a name contains control characters");
  await go(page, "#/groups");
  await shows(page, "קבוצה");
  await check(page, "names");
});

test("the page works on a phone, below the path of a proxy", async () => {
  const page = await open(await proxy(url), PHONE);
  for (const [name, fragment, text] of [
    ["overview", "#/", "billing has a lag"],
    ["topics", "#/topics", "payments"],
    ["groups", "#/groups", "קבוצה"],
    ["nodes", "#/nodes", "3 of 3 nodes"],
    ["group", groupHref("billing"), "orders · 0"],
    ["events", "#/events", "created"],
    ["settings", "#/settings?filter=log.retention", "log.retention.ms"],
    ["failover", "#/nodes/failover", "In sync in"],
    ["records", "#/topics/orders", "100 records"],
  ] as const) {
    await go(page, fragment);
    await shows(page, text);
    await check(page, `phone-${name}`);
  }
  await rows(page, "Records").first().tap();
  await button(page, "Produce again…").tap();
  await button(page, "Produce").tap();
  await shows(page, "The record is written");
  await button(page, "Close the record").tap();
  await button(page, "More").tap();
  await check(page, "phone-more");
});
