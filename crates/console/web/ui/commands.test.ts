// Each command that a page suggests must work in the state in which it is suggested.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { button, go, open, shows } from "./browser";
import { Cluster } from "./cluster";
import { CLUSTER_PAGES, pagesOf, visit } from "./pages";

const cluster = new Cluster();
const url = (fragment: string) => cluster.node(1).url + fragment;
beforeAll(() => cluster.add(["--offsets-topic-num-partitions", "2", "--transaction-state-log-num-partitions", "2"]));
afterAll(() => cluster.stop());

/** The commands in a part of the page. */
async function commandsIn(page: Page, selector: string): Promise<string[]> {
  const texts = await page.locator(`${selector} code`).allInnerTexts();
  return texts.filter((text) => /^(dlog|curl|echo) /.test(text));
}

/** Runs the command in the bottom bar of each page. */
async function runBarCommands(page: Page, fragments: string[]): Promise<void> {
  const done = new Set<string>();
  for (const fragment of fragments) {
    await visit(page, fragment);
    const [line = `echo "${fragment} has no command" >&2; false`] = await commandsIn(page, ".command");
    if (!done.has(line)) await expect.soft(cluster.shell(line.replace("curl ", "curl --fail ")), line).resolves.toBeDefined();
    done.add(line);
  }
}

/** Submits the open dialog by running its command. */
async function runDialog(page: Page): Promise<void> {
  const line = await page.locator("dialog .well code").innerText();
  // A person confirms this command on the terminal.
  await cluster.shell(line.replace("schema delete", "schema delete --yes"));
  await button(page, "Cancel").click();
}

test("the commands of a cluster without topics work", async () => {
  const page = await open(url(""));
  await runBarCommands(page, CLUSTER_PAGES);
  await visit(page, "#/groups");
  await shows(page.locator(".empty"), "A group appears");
  expect(await commandsIn(page, "main")).toEqual([]);
  await go(page, "#/topics");
  await cluster.shell(await page.locator(".empty code").innerText());
  await shows(page.locator("h1"), "1 topic.");
  // This comes last, because it creates the registry's topic.
  await visit(page, "#/schemas");
  const [register] = await commandsIn(page, "main");
  await cluster.shell(`cd '${cluster.folder}' && echo '"string"' > order.avsc && ${register}`);
});

test("an empty topic suggests only a record that it accepts", async () => {
  await cluster.run(["topic", "create", "users", "--config", "cleanup.policy=compact"]);
  await cluster.run(["topic", "create", "ledger", "--config", "dlog.append.condition=required"]);
  const page = await open(url(""));
  for (const topic of ["orders", "users"]) {
    await visit(page, `#/topics/${topic}`);
    await cluster.shell(await page.locator(".empty code").innerText());
    expect(await cluster.run(["consume", topic, "--from", "beginning"])).toBe("hello\n");
  }
  await visit(page, "#/topics/ledger");
  await shows(page.locator("main"), /cleanup policy.*The topic has no records\./s);
});

test("the commands of topics, groups and subjects work", async () => {
  const page = await open(url("#/groups"));
  // This command runs until it is interrupted.
  const consumer = cluster.begin((await page.locator(".empty code").innerText()).replace(/^dlog | -b .*/g, "").split(" "));
  await go(page, "#/group?id=billing");
  await shows(page.locator("h1"), "has 1 member");
  await runBarCommands(page, pagesOf({ topic: "orders", group: "billing", subject: "orders-value", key: "k" }));

  await go(page, "#/group?id=billing");
  for (const change of ["Reset offsets…", "Delete…"]) {
    await button(page, change).click();
    await shows(page.locator("dialog"), "The group has 1 member");
    expect(await commandsIn(page, "dialog"), change).toEqual([]);
    await button(page, "Cancel").click();
  }
  consumer.kill("SIGINT");
  await shows(page.locator("h1"), "has no members");
  await cluster.addGroup("billing", "orders");
  for (const [fragment, change, label, text] of [
    ["#/group?id=billing", "Reset offsets…"],
    ["#/group?id=billing", "Delete…"],
    ["#/topics", "Create topic…", "Name", "returns"],
    ["#/topics/returns/partitions", "Add partitions…", "New number of partitions", "3"],
    ["#/topics/returns/settings", "retention.ms: Change…", "New value", "2d"],
    ["#/topics/returns", "Delete…"],
    ["#/subject?name=orders-value", "Change…"],
    ["#/subject?name=orders-value", "Delete…"],
  ] as const) {
    await visit(page, fragment);
    await button(page, change).click();
    if (label) await page.getByLabel(label).fill(text);
    await runDialog(page);
  }
});

test("the commands follow the settings that disable the creation and the deletion of topics", async () => {
  const strict = new Cluster();
  onTestFinished(() => strict.stop());
  const node = await strict.add(["--auto-create-topics-enable", "false", "--delete-topic-enable", "false"]);
  const page = await open(node.url);
  await shows(page, "First create the topic");
  const [create, produce] = await page.locator("pre").allInnerTexts();
  await strict.shell(`${create} && ${produce}`);
  await go(page, "#/topics/greetings");
  await button(page, "Delete…").click();
  await shows(page.locator("dialog"), "because delete.topic.enable is false");
  expect([await commandsIn(page, "dialog"), await button(page, "Delete").isDisabled()]).toEqual([[], true]);
});
