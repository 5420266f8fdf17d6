// Throttled clients, and the warning about a quota for a group.

import { afterAll, beforeAll, test } from "vitest";
import { check, go, open, rows, shows } from "./browser";
import { Cluster } from "./cluster";

const cluster = new Cluster();
beforeAll(async () => {
  await cluster.add();
  await cluster.run(["quota", "set", "--user", "Group:ops", "producer_byte_rate=1MB"]);
  await cluster.run(["quota", "set", "--any-client", "producer_byte_rate=100"]);
  await cluster.run(["produce", "orders"], `${"x".repeat(10_000)}\n`);
});
afterAll(() => cluster.stop());

test("throttled clients and quotas without effect are shown", async () => {
  const page = await open(`${cluster.node(1).url}#/access/quotas`);
  const row = /ANONYMOUS\s+1\s+producer_byte_rate\s+100 B\/s/;
  await shows(page, "Quotas for Group:ops have no effect");
  await shows(rows(page, "Throttled clients").first(), row);
  await check(page, "throttled-quotas");
  await go(page, "#/clients");
  await shows(rows(page, "Throttled clients").first(), row);
  await check(page, "throttled-clients");
});
