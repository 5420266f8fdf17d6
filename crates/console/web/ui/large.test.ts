// The long tests of `cargo xtask ui`: a large cluster, and one with a node of an older release.

import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, expect, test } from "vitest";
import type { GroupList, Overview } from "../src/api/types";
import { check, go, open, rows, shows } from "./browser";
import { api, Cluster, IS_FULL } from "./cluster";

const [large, mixed] = [new Cluster(), new Cluster()];
afterAll(() => Promise.all([large.stop(), mixed.stop()]));

const LISTS = ["overview", "topics?limit=100", "groups?limit=100", "nodes"];
const CLIENTS = 20;
const LOAD_MS = 20_000;

/** Prints the throughput of a producer with and without clients that repeat the requests of a page, at its pace. */
async function compareThroughput(): Promise<void> {
  const [alone, beside] = [[] as string[], [] as string[]];
  for (const results of [alone, beside, beside, alone, alone, beside]) {
    let isOver = results === alone;
    const client = async (_: unknown, at: number) => {
      for (await sleep(at * 100); !isOver; await sleep(2000)) for (const path of LISTS) await api(large.node(1), path);
    };
    const clients = Promise.all(Array.from({ length: CLIENTS }, client));
    const report = await large.run(["bench", "produce", "load", "--seconds", "5"]);
    results.push(/[\d.]+ Mi?B\/s/.exec(report)?.[0] ?? report);
    isOver = true;
    await clients;
  }
  console.log(`a producer with one page: ${alone.join(", ")}; with ${CLIENTS} more clients: ${beside.join(", ")}`);
}

test.runIf(IS_FULL)("the lists are quick with 10,000 partitions and 1,000 groups", { timeout: 900_000 }, async () => {
  await large.addThree(["--broker-session-timeout-ms", "30000"]);
  const node = large.node(1);
  await large.run(["topic", "create", "wide", "--partitions", "10000", "--timeout", "300"]);
  await large.run(["topic", "create", "narrow", "--partitions", "6"]);
  await large.produce("narrow", [{ value: "unread" }]);
  for (let at = 0; at < 1000; at += 10)
    await Promise.all(Array.from({ length: 10 }, (_, more) => large.addGroup(`group-${at + more}`, "narrow")));
  await large.untilHealthy();
  await large.addGroup("wide-reader", "wide");
  await expect.poll(async () => (await api<Overview>(node, "overview")).group_count).toBe(1001);

  const page = await open(`${node.url}#/groups`);
  await shows(page, "1 to 100 of 1,001");
  const [times, untilMs] = [[] as number[], performance.now() + LOAD_MS];
  const client = async () => {
    for (let at = 0; performance.now() < untilMs; at++) {
      const began = performance.now();
      await api(node, LISTS[at % LISTS.length] ?? "");
      times.push(performance.now() - began);
    }
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  const p95 = times.sort((one, other) => one - other)[Math.floor(times.length * 0.95)] ?? Infinity;
  console.log(`${times.length} requests of ${CLIENTS} clients without pauses: p95 ${p95.toFixed(0)} ms`);
  expect(p95).toBeLessThan(200);

  await compareThroughput();

  await go(page, "#/topics/wide/partitions?after=9900");
  await shows(page, /partition 9999.*9,901 to 10,000 of 10,000/s);
  await go(page, "#/group?id=wide-reader");
  await shows(page, /has no members and no lag.*1 to 100 of 10,000/s);
  await large.produce("wide", [{ key: "needle", value: "found" }]);
  await go(page, "#/topics/wide");
  await shows(page, "Only 1,000 partitions are read");
  await go(page, "#/topics/wide/records?key=needle");
  await shows(rows(page, "Records"), "found");
  await Promise.all(large.nodes.map((it) => it.kill()));
});

test.runIf(process.env.UI_OLD_DLOG)("the page names what a node of an older release lacks", async () => {
  await mixed.add([], { program: process.env.UI_OLD_DLOG });
  await mixed.run(["topic", "create", "old"]);
  await mixed.produce("old", [{ value: "from the old node" }]);
  await mixed.addGroup("old-group", "old");
  const node = await mixed.add();
  const page = await open(node.url);
  await shows(page, "Node 1 runs a release without the console. Its groups, lag, sizes and traffic are missing");
  await check(page, "older-release");
  expect((await api<GroupList>(node, "groups")).missing_nodes).toEqual([1]);
  await go(page, "#/topics/old");
  await shows(page, /size unknown.*from the old node/s);
});

test.runIf(process.env.UI_OLD_DLOG)("the pages that ask all nodes name the older one", async () => {
  const node = mixed.node(2);
  await mixed.run(["topic", "create", "both", "--partitions", "4"]);
  await mixed.produce(
    "both",
    [0, 1, 2, 3].map((partition) => ({ value: "paid", partition })),
  );
  const page = await open(node.url);
  for (const [fragment, text] of [
    ["#/transactions", /Node 1 runs a release without the console.*lacks the transactions there/],
    ["#/topics/both/timeline", /have no counts.*about 2 offsets.*It lacks 2 partitions/s],
    ["#/group?id=old-group", /Node 1 runs a release without the console.*runs an older release/s],
    ["#/", "Shaded: Node 1 runs a release without the console"],
  ] as const) {
    await go(page, fragment);
    await shows(page, text);
  }
});
