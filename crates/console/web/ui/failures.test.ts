// Three nodes that are killed and paused while a page is open.

import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import type { RecordAnswer, TopicDetails } from "../src/api/types";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster, IS_FULL } from "./cluster";
import { ORDERS, openShop } from "./shop";

const cluster = new Cluster();
beforeAll(async () => {
  await cluster.addThree(["--broker-session-timeout-ms", "10000"]);
  await openShop(cluster);
});
beforeEach(async () => {
  await Promise.all(cluster.nodes.filter((node) => node.process?.signalCode).map((node) => node.start()));
  await cluster.untilHealthy();
});
afterAll(() => cluster.stop());

test("the live tail counts each record once while a node is killed", async () => {
  const [seconds, burst] = [IS_FULL ? 60 : 8, 5000];
  const seen: string[] = [];
  const page = await open(`${cluster.node(1).url}#/topics/payments/records?order=live`, {}, async (empty) => {
    await empty.exposeFunction("noteAnswer", (text: string) => {
      const body: Partial<RecordAnswer> = JSON.parse(text);
      seen.push(...(body.records ?? []).map((it) => it.value?.text ?? ""));
    });
    // The browser's own copy of an answer is sometimes gone before the test reads it.
    await empty.addInitScript(() => {
      const original = window.fetch;
      window.fetch = async (...request) => {
        const answer = await original(...request);
        const copy = answer.url.endsWith("/query") ? answer.clone().text() : undefined;
        copy?.then(Reflect.get(window, "noteAnswer"), () => undefined);
        return answer;
      };
    });
  });
  await shows(page, "The tail is at the end.");
  const producer = cluster.begin(["produce", "payments", "--key-separator", ":"]);
  for (let second = 0; second < seconds; second++) {
    producer.stdin?.write(Array.from({ length: burst }, (_, at) => `${at}:${second * burst + at}\n`).join(""));
    if (second === seconds / 2) await cluster.node(2).kill();
    // This pause is the rate of the load.
    await sleep(1000);
  }
  producer.stdin?.end();
  await shows(page.locator(".status"), `${(seconds * burst).toLocaleString("en")} records received. The tail is at the end.`);
  await expect.poll(() => [seen.length, new Set(seen).size]).toEqual([seconds * burst, seconds * burst]);
  await check(page, "live-tail");
});

test("a search delivers each record once while its leaders change", async () => {
  const found: string[] = [];
  const { partitions } = await api<TopicDetails>(cluster.node(1), "topics/orders");
  const leader = partitions.find((it) => it.leader !== 1)?.leader;
  expect(leader).toBeDefined();
  for (let cursor: string | null | undefined; cursor !== null;) {
    const answer: RecordAnswer = await api(cluster.node(1), "topics/orders/records/query", { cursor, limit: 100 });
    found.push(...answer.records.map((it) => `${it.partition}/${it.offset}`));
    if (found.length >= 300) await cluster.node(leader ?? 0).kill();
    cursor = answer.cursor;
  }
  expect([found.length, new Set(found).size]).toEqual([ORDERS, ORDERS]);
});

test("no list waits for a node that hangs", async () => {
  const page = await open(`${cluster.node(1).url}#/nodes`);
  await shows(page, "any one node is safe to stop");
  cluster.node(3).process?.kill("SIGSTOP");
  let slowestMs = 0;
  const stateOfNode = async () => {
    for (const path of ["overview", "topics", "groups", "nodes"]) {
      const began = performance.now();
      await api(cluster.node(1), path);
      slowestMs = Math.max(slowestMs, performance.now() - began);
    }
    return rows(page, "Nodes").last().innerText();
  };
  await expect.poll(stateOfNode).toMatch(/down · \d+.* s old.*[KM]iB/s);
  // A list that waited would take the second that a node has for its answer.
  expect(slowestMs).toBeLessThan(900);
  await check(page, "node-down");
  await go(page, "#/");
  await shows(page.locator("h1"), /^Node 3 is down\./);
  await shows(page.locator(".problem").first(), "Node 3 is down.");
  await check(page, "overview-node-down");
  cluster.node(3).process?.kill("SIGCONT");
});

test("without a majority the lists work, and changes are disabled with the reason", async () => {
  const page = await open(cluster.node(1).url);
  await Promise.all([cluster.node(2).kill(), cluster.node(3).kill()]);
  await shows(page.locator("h1"), "No controller has a majority.");
  await shows(page.locator(".problem", { hasText: "Node 2 is down." }), "see docs/RUNBOOKS.md#no-controller");
  await check(page, "no-controller");
  await go(page, "#/nodes/failover");
  await shows(page, /failures are not recorded.*In sync in 0 of/s);
  await go(page, "#/topics");
  await shows(rows(page, "Topics"), "orders");
  expect(await button(page, "Create topic…").isDisabled()).toBe(true);
  await shows(page.locator(".action"), "No controller has a majority");
});

test("the page keeps its content while its node is away, and goes on afterwards", async () => {
  const page = await open(`${cluster.node(2).url}#/topics`);
  await shows(rows(page, "Topics"), "orders");
  await cluster.node(2).kill();
  await shows(page, /Node 2 does not respond.*node 1 \(127\.0\.0\.1\), node 3.*orders/s);
  await check(page, "node-lost");
  await cluster.run(["topic", "create", "meanwhile"]);
  await cluster.node(2).start();
  await shows(rows(page, "Topics"), "meanwhile");
  await expect.poll(() => page.locator("main").innerText()).not.toContain("does not respond");
});

test("a dead node is flagged, and its removal is suggested only when it works", async () => {
  const page = await open(cluster.node(1).url);
  const [advice, link] = [page.locator(".problem").first(), page.locator("nav.pages a[href='#/nodes']")];
  await cluster.node(3).kill();
  await shows(link, /^Nodes\s+1 down$/);
  await shows(advice, /Node 3 is down\..*replace it.*cannot be removed now.*add a node first/s);
  expect(await advice.innerText()).not.toContain("cluster remove");
  // Each partition has a replica on the dead node, so the header and the problem must show the same number.
  const [, total] = /· (\d+) partitions \(50 internal\)/.exec(await page.locator(".head").innerText()) ?? [];
  await shows(page.locator(".problem"), new RegExp(`${total} partitions of .* a replica that is not in sync`));
  await check(page, "dead-node");
  await page.setViewportSize({ width: 1366, height: 768 });
  await link.click();
  await shows(rows(page, "Nodes").last(), "down");
  await check(page, "dead-node-list");
  await go(page, "#/");

  await cluster.add(["--broker-session-timeout-ms", "10000"]);
  await cluster.shell(await advice.locator("code").innerText());
  await shows(link, /^Nodes\s+3$/);
});
