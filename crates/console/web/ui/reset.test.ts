// Offset resets: what their plans say, and how they are undone.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { GroupDetails } from "../src/api/types";
import { button, check, open, shows } from "./browser";
import { api, Cluster } from "./cluster";

const cluster = new Cluster();
const run = (command: string) => cluster.run(command.split(" "));
const openGroup = (id: string) => open(`${cluster.node(1).url}#/group?id=${id}`);
beforeAll(() => cluster.add(["--offsets-topic-num-partitions", "2", "--share-coordinator-state-topic-num-partitions", "2"]));
afterAll(() => cluster.stop());

async function offsets(id: string): Promise<string[]> {
  const { partitions } = await api<GroupDetails>(cluster.node(1), `group?id=${id}`);
  return partitions.map((it) => `${it.partition}:${it.committed}`).sort();
}

async function reset(page: Page, target: string, plan: RegExp): Promise<void> {
  await button(page, "Reset offsets…").click();
  await button(page, target).click();
  await shows(page.getByRole("dialog"), plan);
  await button(page, "Reset offsets").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

test("a plan counts the records that it skips in partitions without a commit", async () => {
  await run("topic create half --partitions 2");
  await cluster.produce(
    "half",
    [0, 1, 1, 1].map((partition) => ({ value: "v", partition })),
  );
  await run("group reset-offsets half --topic half:0 --to-latest --execute");
  const page = await openGroup("half");
  const dialog = page.getByRole("dialog");
  await button(page, "Reset offsets…").click();
  await button(page, "Latest").click();
  await shows(dialog, /keeps its position in 1 partition\. The plan leaves out 1 partition/);
  await dialog.getByLabel("Topic").selectOption("half");
  await shows(dialog, /skips up to 3 records in 2 partitions\. In 1 of them it has committed nothing/);
  await check(page, "reset-uncommitted");
  await button(page, "Reset offsets").click();
  await button(page, "Undo…").click();
  await shows(dialog, /gets new offsets in 2 partitions\. In 1 of them it loses its offset/);
});

test("the original offsets survive a second reset", async () => {
  await cluster.produce("twice", Array(9).fill({ value: "v" }));
  await run("group reset-offsets twice --topic twice --to-offset 4 --execute");
  const page = await openGroup("twice");
  await reset(page, "Latest", /skips up to 5 records/);
  await reset(page, "Earliest", /reads up to 9 records again/);
  await page.reload();
  await shows(page, "changed the offsets 2 times");
  await page.getByLabel("Old offsets").selectOption({ index: 1 });
  await check(page, "reset-twice");
  await button(page, "Undo…").click();
  await button(page, "Restore offsets").click();
  await shows(page, "1 offset restored.");
  expect(await offsets("twice")).toEqual(["0:4"]);
});

test("an undo does not rerun the finished jobs of a queue without consent", async () => {
  await run("group config purged --set share.auto.offset.reset=earliest --set dlog.share.delay.header=at");
  const job = (at: number) => ({ value: "v", headers: { at: String(at) } });
  await cluster.produce("purged", [job(Date.now() + 3_600_000), job(1), job(1)]);
  await run("consume purged --share-group purged --count 2");
  const page = await openGroup("purged");
  await reset(page, "Latest", /skips up to 1 record in.*forgets that it has finished 2 jobs/s);
  await button(page, "Undo…").click();
  const consent = page.getByLabel("Run up to 2 finished jobs again");
  await consent.waitFor();
  expect(await button(page, "Restore offsets").isDisabled()).toBe(true);
  await check(page, "undo-queue");
  await consent.check();
  await button(page, "Restore offsets").click();
  await shows(page, "1 offset restored.");
});
