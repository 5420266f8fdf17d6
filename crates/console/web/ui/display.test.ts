// What the pages show on a laptop's screen, also when clients have chosen text with hidden characters.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { RecordAnswer } from "../src/api/types";
import { groupHref, href, subjectHref, topicHref } from "../src/lib/address";
import { button, check, go, open, rows, saved, shows } from "./browser";
import { api, Cluster } from "./cluster";
import { CLUSTER_PAGES, pagesOf, visit } from "./pages";

const LAPTOP = { viewport: { width: 1366, height: 768 }, permissions: ["clipboard-read", "clipboard-write"] };
const [NAME, SHOWN] = ["\u202egnp.exe", "⟨U+202E⟩gnp.exe"];
const KEPT = "\n👩\u200d👧";
const VALUE = `${NAME}\u001b${KEPT}`;
const PAGES = [...CLUSTER_PAGES, ...pagesOf({ topic: "files", group: NAME, subject: NAME, key: NAME })];

const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
beforeAll(async () => {
  await cluster.add(["--offsets-topic-num-partitions", "2"]);
  const timestamp_ms = Date.now() - 600_000;
  await cluster.produce("files", [{ key: NAME, value: VALUE, headers: { [NAME]: NAME }, timestamp_ms }]);
  await cluster.produce("files", [{ value: JSON.stringify({ [NAME]: [NAME] }) }]);
  await cluster.addGroup(NAME, "files");
  await cluster.run(["schema", "register", NAME, "-"], JSON.stringify({ type: "record", name: "A", doc: NAME, fields: [] }));
  await cluster.run(["quota", "set", "--user", NAME, "--client", NAME, "producer_byte_rate=9MB"]);
});
afterAll(() => cluster.stop());

/** The title, the text and the tooltips of the page. */
function allText(page: Page): Promise<string> {
  return page.evaluate(() => {
    const labelled = [...document.querySelectorAll("[title], [aria-label]")];
    const labels = labelled.flatMap((it) => [it.getAttribute("title"), it.getAttribute("aria-label")]);
    return [document.title, document.body.textContent, ...labels].join("\n");
  });
}

test("no page contains a direction override, or is wider than the window", async () => {
  const page = await open(url(""), LAPTOP);
  await shows(page, `${SHOWN} has a lag`);
  for (const fragment of PAGES) {
    await visit(page, fragment);
    expect.soft(await allText(page), fragment).not.toContain("\u202e");
    // The narrowest window with all columns comes first.
    for (const width of [1100, LAPTOP.viewport.width]) {
      await page.setViewportSize({ ...LAPTOP.viewport, width });
      expect.soft(await page.evaluate(() => document.documentElement.scrollWidth), fragment).toBeLessThanOrEqual(width);
    }
  }
  for (const [fragment, where, text] of [
    ["#/groups", "tbody", SHOWN],
    [href(["groups"], { filter: NAME }), ".panel > header", `hidden characters: ${SHOWN}`],
    [groupHref(NAME), "h1", SHOWN],
    [subjectHref(NAME), "pre", `"doc": "${SHOWN}"`],
    ["#/access/quotas", "tbody", `${SHOWN}\t${SHOWN}`],
    [topicHref("files", "records", { record: "0/1" }), "[data-part=value]", `"${SHOWN}": [`],
    [groupHref(`no ${NAME}`), "[role=alert]", `no ${SHOWN}`],
  ] as const) {
    await go(page, fragment);
    await shows(page.locator(where), text);
  }
  await expect.poll(() => page.title()).toBe(`no ${SHOWN} · dlog`);
});

test("a record is shown with symbols, but is copied, downloaded and produced again unchanged", async () => {
  const page = await open(url(topicHref("files", "records", { record: "0/0" })), LAPTOP);
  const clipboard = () => page.evaluate(() => navigator.clipboard.readText());
  const value = page.locator("[data-part=value]");
  await expect.poll(() => value.innerText()).toBe(`${SHOWN}⟨U+001B⟩${KEPT}`);
  await shows(rows(page, "Records").last(), `${SHOWN}\t${SHOWN}⟨U+001B⟩`);
  await shows(page.locator(".headers"), `${SHOWN}: ${SHOWN}`);
  await check(page, "symbols");

  await button(page, "Copy key").click();
  await expect.poll(clipboard).toBe(NAME);
  await value.selectText();
  await page.keyboard.press("ControlOrMeta+c");
  await expect.poll(clipboard).toBe(VALUE);
  const download = page.getByRole("link", { name: `Download ${Buffer.byteLength(VALUE)} B` });
  expect(String(await saved(page, () => download.click()))).toBe(VALUE);

  await button(page, "Produce again…").click();
  await shows(page.getByRole("dialog"), `This text contains hidden characters: ${SHOWN}`);
  await page.locator("textarea[name=value]").fill(`${VALUE} edited`);
  await check(page, "symbols-produce");
  await button(page, "Produce").click();
  await shows(page, "written to partition 0, offset 2");
  const { records } = await api<RecordAnswer>(cluster.node(1), "topics/files/records/query", {
    order: "oldest",
    from_offset: "2",
  });
  expect(records).toMatchObject([
    { key: { text: NAME }, value: { text: `${VALUE} edited` }, headers: [{ key: { text: NAME }, value: { text: NAME } }] },
  ]);
});

test("an open record has at least 22 lines for its value, whose objects and arrays collapse", async () => {
  const cart = { customer: { id: 7, city: "Oslo" }, items: Array.from({ length: 12 }, (_, at) => ({ sku: at })), tags: [] };
  await cluster.produce("carts", [{ key: "c-7", value: JSON.stringify(cart) }]);
  const page = await open(url("#/topics/carts"), LAPTOP);
  await rows(page, "Records").click();
  const value = page.locator("[data-part=value]");
  await expect.poll(() => value.innerText()).toBe(JSON.stringify(cart, null, 2));
  const visibleLines = await value.evaluate((pre) => {
    const [{ x, top }, lineHeight] = [pre.getBoundingClientRect(), Number.parseFloat(getComputedStyle(pre).lineHeight)];
    const bottoms = Array.from({ length: 50 }, (_, line) => top + (line + 1) * lineHeight - 1);
    return bottoms.filter((y) => pre.contains(document.elementFromPoint(x + 1, y))).length;
  });
  expect(visibleLines).toBeGreaterThanOrEqual(22);
  await check(page, "tree");

  const items = button(page, '"items": 12 items');
  await items.press("Enter");
  await shows(value, /"city": "Oslo"\n {2}\},\n {2}"items": \[\s*12 items\s*\],\n {2}"tags": \[\]\n\}$/);
  expect(await items.getAttribute("aria-expanded")).toBe("false");
  await button(page, "Expand all").click();
  await shows(value, '"sku": 11');
  await button(page, "Collapse all").click();
  await shows(value, /^\{\n {2}"customer": \{\s*2 fields\s*\},\n {2}"items": \[\s*12 items\s*\],/);
  await check(page, "tree-collapsed");
  await button(page, "Copy value").click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe(JSON.stringify(cart));
});

test("the header of a topic shows its retention and cleanup policy", async () => {
  await cluster.run(["topic", "create", "users", "--config", "retention.ms=2d"]);
  const page = await open(url("#/topics/users/settings?filter=cleanup.policy"), LAPTOP);
  await shows(page.locator(".head"), "retention 2 d · cleanup policy delete");
  await button(page, "cleanup.policy: Change…").click();
  await page.getByLabel("New value").fill("compact");
  await button(page, "Save").click();
  await shows(page.locator(".head"), "retention unlimited · cleanup policy compact");
});

test("a protected topic says so, and offers no deletion", async () => {
  await cluster.run(["topic", "create", "ledger", "--config", "dlog.deletion.protection=true"]);
  const page = await open(url("#/topics/ledger/partitions"), LAPTOP);
  await shows(page.locator(".head"), /protected from deletion.*The topic is protected/s);
  for (const name of ["Delete…", "Delete records…"]) expect(await button(page, name).isDisabled(), name).toBe(true);
  await check(page, "protected");
});

test("the overview shows a warning about the configuration", async () => {
  await cluster.run(["quota", "set", "--user", "Group:finance", "producer_byte_rate=1MB"]);
  const page = await open(url(""), LAPTOP);
  await shows(page.locator(".problem"), /Check the configuration\..*Group:finance/);
  await check(page, "configuration");
});
