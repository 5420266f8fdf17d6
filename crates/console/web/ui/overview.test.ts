// What the overview says about failures: how many the cluster tolerates, and which clients one affects.

import { afterAll, expect, test } from "vitest";
import type { Overview } from "../src/api/types";
import { check, go, open, shows } from "./browser";
import { api, Cluster } from "./cluster";

const cluster = new Cluster();
afterAll(() => cluster.stop());

test("the overview reports the tolerated failures, and groups without a coordinator", async () => {
  await cluster.addThree(["--offsets-topic-num-partitions", "3", "--offsets-topic-replication-factor", "1"]);
  await cluster.run(["topic", "create", "orders"]);
  const page = await open(cluster.node(1).url);
  const head = page.locator(".head");
  await shows(head, "tolerates 1 node failure ·");
  await cluster.addGroup("billing", "orders");
  await shows(head, /tolerates no node failure, limited by __consumer_offsets-\d/);
  expect(await cluster.run(["cluster", "status"])).toContain("tolerates 0 more node failure");

  await cluster.node(3).kill();
  await shows(page.locator("h1"), /Node 3 is down\..*Some groups are unavailable\./);
  await shows(page.locator(".problem"), /1 of the 3 partitions that store their state.*cannot join or commit/);
  await check(page, "overview-groups-unavailable");

  // Node 2 has never seen the groups of node 3.
  expect((await api<Overview>(cluster.node(2), "overview")).has_all_groups).toBe(false);
  await page.goto(cluster.node(2).url);
  await go(page, "#/groups");
  await shows(page, /At least.*Groups of node 3 may be missing/s);
});
