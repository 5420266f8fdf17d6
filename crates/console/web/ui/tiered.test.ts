// A tiered topic, with a folder as its store.

import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { button, check, go, open, PHONE, rows, shows } from "./browser";
import { Cluster } from "./cluster";

const cluster = new Cluster();
const store = join(cluster.folder, "store");
beforeAll(async () => {
  // No fetch waits for its download.
  await cluster.add([
    "--remote-fetch-max-wait-ms=1",
    "--dlog-remote-url",
    store,
    "--dlog-remote-tail-ms",
    "200",
    "--log-retention-check-interval-ms",
    "50",
  ]);
  await cluster.run(["topic", "create", "orders", "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1"]);
  await cluster.run(["produce", "orders"], "line\n".repeat(100));
});
afterAll(() => cluster.stop());

function remove(pattern: RegExp): void {
  for (const name of readdirSync(store, { recursive: true, encoding: "utf8" })) if (pattern.test(name)) rmSync(join(store, name));
}

test("the sizes of a tiered topic, the effect of a retention, and its problems are shown", async () => {
  const page = await open(`${cluster.node(1).url}#/topics/orders/partitions`);
  await shows(rows(page, "Partitions").first(), /\s0\s+100\s+\S+ \w*B\s+100\s+0 B\s+[1-9]/);
  await check(page, "tiered-partitions");
  const phone = await open(`${cluster.node(1).url}#/topics/orders/partitions`, PHONE);
  await shows(phone, "partition 0");
  await check(phone, "tiered-phone");
  await go(page, "#/topics/orders/records");
  await shows(rows(page, "Records").first(), "line");

  await go(page, "#/topics/orders/settings?filter=retention.ms");
  await page.getByRole("button", { name: /^retention.ms/ }).click();
  await page.getByLabel("New value").fill("30d");
  await shows(page.locator("dialog"), "deletes none");
  await page.getByLabel("New value").fill("1");
  await shows(page.locator("dialog"), "deletes up to 100 offsets in 1 partition");
  await check(page, "tiered-retention");
  await button(page, "Cancel").click();

  await go(page, "#/");
  remove(/topics\/\w+\/0\/(manifest|0+-\w+)$/);
  await cluster.run(["produce", "orders"], "later\n");
  await shows(page, "1 partition of orders has halted tiered storage");
  const commandOf = (words: string) => page.locator(".problem code", { hasText: words }).innerText();
  // Both commands exit with 1 while they report a problem.
  await expect(cluster.shell(await commandOf("remote status"))).rejects.toMatchObject({
    stdout: expect.stringContaining("orders"),
  });
  await expect(cluster.shell(await commandOf("remote repair"))).rejects.toMatchObject({
    stdout: expect.stringContaining("are lost"),
  });
  await shows(page, "1 partition of orders has lost offloaded records");
  await check(page, "tiered-problem");
  await cluster.shell(`${await commandOf("remote forget")} --yes`);
  await expect.poll(() => page.locator(".problem", { hasText: "offloaded" }).count()).toBe(0);
});
