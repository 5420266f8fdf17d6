// What the overview says about failures: how many the cluster tolerates, and which clients one affects.

import { afterAll, expect, test } from "vitest";
import { check, go, open, shows } from "./browser";
import { Cluster } from "./cluster";

const cluster = new Cluster();
afterAll(() => cluster.stop());

test("the overview reports the tolerated failures, and groups without a coordinator", async () => {
  await cluster.addThree(["--offsets-topic-num-partitions", "3"]);
  await cluster.run(["topic", "create", "orders"]);
  const page = await open(cluster.node(1).url);
  const head = page.locator(".head");
  await shows(head, "tolerates 1 node failure ·");
  await cluster.addGroup("billing", "orders");
  await cluster.run(["topic", "create", "single", "--replicas", "1"]);
  await shows(head, "tolerates no node failure, limited by single-0");
  expect(await cluster.run(["cluster", "status"])).toContain("tolerates 0 more node failure");

  // No console was open on node 3, so it has never seen the groups of the others.
  await page.goto("about:blank");
  await Promise.all([cluster.node(1).kill(), cluster.node(2).kill()]);
  await page.goto(cluster.node(3).url);
  await shows(page.locator("h1"), /Nodes 1, 2 are down\..* groups are unavailable\./);
  await shows(page.locator(".problem"), /of the 3 partitions that store their state.*cannot join or commit/);
  await check(page, "overview-groups-unavailable");
  await go(page, "#/groups");
  await shows(page, /At least.*Groups of node 1, 2 may be missing/s);
});
