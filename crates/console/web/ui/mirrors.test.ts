// The page of mirrors, on a node that copies another one.

import { afterAll, beforeAll, test } from "vitest";
import { button, check, go, open, PHONE, rows, shows } from "./browser";
import { Cluster } from "./cluster";

const [source, target] = [new Cluster(), new Cluster()];
beforeAll(async () => {
  await Promise.all([source.add(), target.add()]);
  await source.run(["topic", "create", "orders", "payments", "--partitions", "3"]);
  await source.run(["produce", "orders"], "line\n".repeat(100));
  await source.run(["quota", "set", "--any-client", "producer_byte_rate=9MB"]);
  await target.run(["mirror", "create", "old", "--from", source.bootstrap()]);
});
afterAll(() => Promise.all([source.stop(), target.stop()]));

test("a mirror is checked, paused and resumed, and its stopped partitions are a problem", async () => {
  const page = await open(`${target.node(1).url}#/topics`);
  await page.getByRole("link", { name: "mirrored" }).first().click();
  await shows(rows(page, "Topics of old").first(), /orders\s+copying\s+3\s+0/);
  await button(page, "Check the cut-over…").click();
  await shows(page.locator("dialog"), /2 topics can begin.*lacks 1 of the users/s);
  await check(page, "cutover");
  await target.shell(await page.locator("dialog code").innerText());
  await button(page, "Close").click();

  await button(page, "Pause…").click();
  await target.shell(await page.locator("dialog code").innerText());
  await button(page.locator("dialog"), "Pause").click();
  await shows(page.locator("h2").first(), "paused");
  await source.run(["topic", "delete", "payments"]);
  await source.run(["topic", "create", "payments", "--partitions", "3"]);
  await button(page, "Resume…").click();
  await button(page.locator("dialog"), "Resume").click();
  await shows(page, "payments-2: the source has deleted the topic, and created it again");
  await check(page, "mirrors");
  await go(page, "#/");
  await shows(page, "3 partitions of payments have stopped in the mirror");

  const phone = await open(`${target.node(1).url}#/mirrors`, PHONE);
  await shows(phone, "stopped");
  await check(phone, "mirrors-phone");
});
