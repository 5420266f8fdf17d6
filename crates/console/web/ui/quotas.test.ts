// Changes of quotas, throttled clients, and the warning about a quota for a group.

import { afterAll, beforeAll, expect, test } from "vitest";
import { button, check, go, open, rows, shows } from "./browser";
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

test("a dialog changes only the limits that were edited", async () => {
  const set = (...limits: string[]) => cluster.run(["quota", "set", "--user", "bob", ...limits]);
  const limits = async () =>
    (await cluster.run(["quota", "list"]))
      .match(/^user bob: (.*)$/m)?.[1]
      ?.match(/[a-z_]+(?==)/g)
      ?.sort();
  await set("consumer_byte_rate=1MB", "request_percentage=50");
  const page = await open(`${cluster.node(1).url}#/access/quotas?filter=bob`);
  await button(page, "Set quota…").click();
  await page.getByLabel("User", { exact: true }).fill("bob");
  await page.getByLabel("Produce, per second").fill("2MB");
  await check(page, "set-quota");
  await button(page, "Save").click();
  await shows(rows(page, "Quotas"), "2.0 MiB/s");
  expect(await limits()).toEqual(["consumer_byte_rate", "producer_byte_rate", "request_percentage"]);

  await button(page, "Change…").click();
  await set("controller_mutation_rate=5");
  await page.getByLabel("Fetch, per second").fill("");
  await button(page, "Save").click();
  await shows(rows(page, "Quotas"), "no limit");
  expect(await limits()).toEqual(["controller_mutation_rate", "producer_byte_rate", "request_percentage"]);
});
