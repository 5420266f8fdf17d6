// Events, failovers and histories, on three nodes that are killed and paused.

import { existsSync } from "node:fs";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import type { EventList, FailoverSteps, History, LastFailover, Overview } from "../src/api/types";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster, IS_FULL } from "./cluster";
import { librdkafka } from "./programs";
import { ORDERS, openShop } from "./shop";

const SESSION_MS = 7000;
/** Signals, heartbeats and the nodes of a busy machine take their time. */
const SLACK_MS = 2500;
const FAKETIME = ["x86_64", "aarch64"].map((it) => `/usr/lib/${it}-linux-gnu/faketime/libfaketimeMT.so.1`).find(existsSync);

const cluster = new Cluster();
beforeAll(async () => {
  await cluster.addThree(["--broker-session-timeout-ms", String(SESSION_MS), "--offsets-topic-num-partitions", "6"]);
  await openShop(cluster);
});
beforeEach(async () => {
  await Promise.all(cluster.nodes.filter((node) => node.process?.signalCode).map((node) => node.start()));
  await cluster.untilHealthy();
});
afterAll(() => cluster.stop());

async function failover(from: number, node: number): Promise<Partial<FailoverSteps>> {
  return (await api<LastFailover>(cluster.node(from), `failover?node=${node}`)).failover ?? {};
}

/** A node that is not the controller, and another one. */
async function victimAndWitness(): Promise<[number, number]> {
  return (await api<Overview>(cluster.node(1), "overview")).controller === 3 ? [2, 1] : [3, 1];
}

test("a killed node has a failover with its times, also on its own page afterwards", async () => {
  const [victim, witness] = await victimAndWitness();
  const page = await open(`${cluster.node(witness).url}#/nodes/failover`);
  await shows(page, "In sync in");
  const killedMs = Date.now();
  await cluster.node(victim).kill();
  await shows(
    page,
    new RegExp(
      `Node ${victim} has been down.*Node ${victim} has exited.*Node ${victim} is marked as down.*takes node ${victim} out of service.*New leaders.*not yet.*of them new`,
      "s",
    ),
  );
  await check(page, "failover-away");
  const away = await failover(witness, victim);
  expect(Math.abs(Number(away.began_ms) - killedMs)).toBeLessThan(SLACK_MS);
  expect(Number(away.new_leaders_ms) - killedMs).toBeLessThan(SESSION_MS);
  await cluster.node(victim).start();
  await expect.poll(async () => (await failover(witness, victim)).leads_ms).toBeTruthy();
  await shows(page, new RegExp(`is in sync again.*Node ${victim} has restarted.*Node ${victim} serves again`, "s"));
  await check(page, "failover");
  const own = await failover(victim, victim);
  expect([own.cause, own.moved]).toEqual(["node_ended", away.moved]);
  expect(Math.abs(Number(own.began_ms) - Number(away.began_ms))).toBeLessThan(SLACK_MS);
  await go(page, "#/events");
  await shows(
    rows(page, "Events"),
    new RegExp(
      `Node ${victim} started.*${away.moved} partitions of node ${victim} got a new leader.*created.*Earlier events are missing`,
      "s",
    ),
  );
  await check(page, "events");
});

test("a paused node learns the times of its failover from the others", async () => {
  const [victim, witness] = await victimAndWitness();
  const pausedMs = Date.now();
  cluster.node(victim).process?.kill("SIGSTOP");
  await expect.poll(async () => (await failover(witness, victim)).cause).toBe("node_silent");
  await cluster.run(["topic", "alter", "orders", "--config", "retention.ms=30d"]);
  const fencedMs = Number((await failover(witness, victim)).fenced_ms);
  await expect.poll(() => Date.now() - fencedMs).toBeGreaterThan(SLACK_MS);
  cluster.node(victim).process?.kill("SIGCONT");
  await expect.poll(async () => Number((await failover(victim, victim)).in_sync_ms)).toBeGreaterThan(fencedMs);
  const own = await failover(victim, victim);
  expect([own.cause, own.started_ms]).toEqual(["node_silent", null]);
  expect(Math.abs(Number(own.began_ms) - pausedMs)).toBeLessThan(SLACK_MS);
  expect(Math.abs(Number(own.fenced_ms) - pausedMs - SESSION_MS)).toBeLessThan(SLACK_MS);
  const { events } = await api<EventList>(cluster.node(victim), "events");
  expect(events.map((it) => it.kind)).not.toContain("gap_fenced");
  expect(events.filter((it) => it.setting === "retention.ms")).toMatchObject([{ kind: "topic_configured", topics: ["orders"] }]);
});

test("a controller that starts again before it is fenced has a failover", async () => {
  await cluster.untilHealthy();
  const victim = (await api<Overview>(cluster.node(1), "overview")).controller ?? 1;
  const others = cluster.nodes.filter((node) => node !== cluster.node(victim));
  const killedMs = Date.now();
  // Without a majority, no controller can fence it.
  for (const node of others) node.process?.kill("SIGSTOP");
  await cluster.node(victim).kill();
  const starting = cluster.node(victim).start();
  await expect
    .poll(() =>
      fetch(`${cluster.node(victim).url}health/live`).then(
        (it) => it.status,
        () => 0,
      ),
    )
    .toBe(200);
  for (const node of others) node.process?.kill("SIGCONT");
  await starting;
  await expect
    .poll(async () => Number((await failover(1 + (victim % 3), victim))?.began_ms))
    .toBeGreaterThan(killedMs - SLACK_MS);
  const page = await open(`${cluster.node(1 + (victim % 3)).url}#/nodes/failover?node=${victim}`);
  await shows(page, /is in sync again.*has restarted.*Node \d serves again/s);
});

test("a new page has the lag from before it opened", async () => {
  const page = await open(`${cluster.node(2).url}#/group?id=billing`);
  const lags = async () =>
    (await api<History>(cluster.node(2), "group/history?id=billing")).points.flatMap((it) => it.amount ?? []);
  await expect.poll(async () => (await lags()).map(Math.round)).toContain(ORDERS);
  await button(page, "24 h").click();
  await button(page, "Show as a table: Lag").click();
  await shows(page.locator(".plot table"), /(19|2\d) min/);
  await check(page, "group-history");
});

test.runIf(IS_FULL)(
  "a history survives the move of its coordinator, and labels the gap of a restart",
  { timeout: 300_000 },
  async () => {
    await librdkafka(cluster, [{ kind: "produce", topic: "payments", rates: Array(6).fill(20) }]);
    const coordinator = async () => JSON.parse(await cluster.run(["group", "list", "--json"])).coordinator;
    const first = await coordinator();
    const history = (path: string) => api<History>(cluster.node(1 + (first % 3)), path);
    const known = async (sinceMs: number) =>
      (await history("group/history?id=billing")).points.filter((it) => Number(it.at_ms) > sinceMs && it.amount).length;
    const beganMs = Date.now();
    await expect.poll(() => known(beganMs)).toBeGreaterThanOrEqual(3);
    expect(Math.abs(Number((await history("history/traffic")).points.at(-1)?.value) - 120)).toBeLessThan(15);
    // The node keeps its history while it is paused, and another node coordinates the group.
    cluster.node(first).process?.kill("SIGSTOP");
    const pausedMs = Date.now();
    await expect.poll(() => known(pausedMs + SESSION_MS)).toBeGreaterThanOrEqual(2);
    expect((await history("group/history?id=billing")).gaps).toMatchObject([{ node: first, reason: "silent" }]);
    cluster.node(first).process?.kill("SIGCONT");
    await expect.poll(() => known(beganMs)).toBeGreaterThanOrEqual(5);

    await cluster.node(first).kill();
    await cluster.node(first).start();
    const page = await open(cluster.node(1 + (first % 3)).url);
    await shows(
      page.locator(".plot").first(),
      new RegExp(`Node ${first} (started at .*, so its earlier data is missing|recorded nothing)`),
    );
    await check(page, "overview-gap");
  },
);

test.runIf(IS_FULL && FAKETIME)("a node whose clock is a minute ahead has the same ages", async () => {
  const [ahead, witness] = await victimAndWitness();
  await cluster.node(ahead).kill();
  cluster.node(ahead).environment = { LD_PRELOAD: FAKETIME ?? "", FAKETIME: "+60", FAKETIME_DONT_FAKE_MONOTONIC: "1" };
  await cluster.node(ahead).start();
  await cluster.untilHealthy();
  const [own, other] = [await failover(ahead, ahead), await failover(witness, ahead)];
  expect(Math.abs(Number(own.began_ms) - Number(other.began_ms) - 60_000)).toBeLessThan(SLACK_MS);
  expect(Number(own.serves_ms) - Number(own.began_ms)).toBeLessThan(30_000);
  const newest = async (node: number) => Number((await api<History>(cluster.node(node), "history/traffic")).points.at(-1)?.at_ms);
  expect(Math.abs((await newest(ahead)) - (await newest(witness)) - 60_000)).toBeLessThan(16_000);
});
