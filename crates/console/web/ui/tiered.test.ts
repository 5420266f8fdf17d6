// A tiered topic, with a folder as its store.

import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Density } from "../src/api/types";
import { button, check, go, open, PHONE, rows, shows } from "./browser";
import { api, Cluster } from "./cluster";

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

test("a key is found among offloaded and local records, with and without the index", async () => {
  const tiered = ["remote.storage.enable=true", "local.retention.ms=1", "dlog.key.index=true"];
  await cluster.run(["topic", "create", "parcels", ...tiered.flatMap((it) => ["--config", it])]);
  const write = () => cluster.run(["produce", "parcels", "-k", ":"], "p-1:moved\nother:v\n".repeat(60));
  await write();
  const offloaded = async () => (await api<Density>(cluster.node(1), "topics/parcels/density")).partitions[0]?.offloaded;
  await expect.poll(offloaded).toBe("120");
  await cluster.run(["topic", "alter", "parcels", "--config", "local.retention.ms=1h"]);
  await write();
  for (const scan of ["", "&scan=true"]) {
    const page = await open(`${cluster.node(1).url}#/follow?key=p-1&topics=parcels${scan}`);
    await shows(page.locator("h1"), "p-1 has 120 records in 1 topic.");
  }
  const page = await open(`${cluster.node(1).url}#/topics/parcels/timeline`);
  await shows(page, /about 240 offsets.*120 offsets of the topic are in object storage/s);
  await cluster.run(["topic", "delete", "parcels"]);
});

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
