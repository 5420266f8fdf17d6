// One real group for each cause of a lag. The long version has each of them with librdkafka and with Java.

import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Causes, GroupList } from "../src/api/types";
import { groupHref } from "../src/lib/address";
import { check, go, open, PHONE, shows } from "./browser";
import { api, Cluster, IS_FULL } from "./cluster";
import { type ConsumeTask, java, librdkafka, type Task } from "./programs";

type Member = Omit<ConsumeTask, "kind" | "group" | "topic">;

/** The topic `steady` gets this many records a second in each of its four partitions. */
const RATE = 20;
const BACKLOG = IS_FULL ? 8000 : 2000;
const SLOW: Member = { pauseMs: 100 };

/** The expected first cause, the topic, and the members. */
const SCENES: [string, string, Member[]][] = [
  ["healthy", "steady", [{}, {}]],
  ["no_members", "steady", []],
  ["open_transaction", "ledger", [{}]],
  ["too_few_members", "steady", [SLOW, SLOW]],
  ["one_key", "hot", [SLOW, SLOW, SLOW]],
  ["lost_records", "trimmed", [{ hangs: true, commits: false }]],
  ["rebalances", "steady", [SLOW, { ...SLOW, restartMs: 7000 }]],
  ["too_few_partitions", "steady", [SLOW, SLOW, SLOW, SLOW]],
  ["catching_up", "steady", [{ pauseMs: 6 }]],
  ["hanging_member", "steady", [{ hangs: true }]],
  ["no_commits", "steady", [{ commits: false }]],
  ["throttled", "steady", [{}]],
  ["slow_member", "steady", [{}, {}, {}, SLOW]],
];
const LIBRARIES = IS_FULL ? ["c", "java"] : ["c"];

const cluster = new Cluster();
/** The expected first cause, by group. */
const expected = new Map<string, string>();
afterAll(() => cluster.stop());

/** Writes records of ten minutes ago. */
function backlog(topic: string, count: number, partitions: number, key?: string): Promise<void> {
  const timestamp_ms = Date.now() - 600_000;
  const records = Array.from({ length: count * partitions }, (_, at) => ({
    key,
    value: "paid",
    partition: at % partitions,
    timestamp_ms,
  }));
  return cluster.produce(topic, records, ["--batch-bytes", "4000"]);
}

async function addGroups(library: string): Promise<Task[]> {
  const tasks: Task[] = [];
  for (const [cause, topic, members] of SCENES.slice(0, IS_FULL ? undefined : 5)) {
    const group = `${library}-${cause}`;
    expected.set(group, cause);
    await cluster.addGroup(group, topic);
    // Java's groups use both protocols.
    const protocol = ["healthy", "too_few_members", "no_commits"].includes(cause) ? "consumer" : "classic";
    tasks.push(
      ...members.map((member, at): Task => ({ kind: "consume", group, topic, client: `${group}-${at}`, protocol, ...member })),
    );
  }
  if (IS_FULL) await cluster.run(["quota", "set", "--client-id", `${library}-throttled-0`, "consumer_byte_rate=300"]);
  return tasks;
}

beforeAll(async () => {
  await cluster.addThree([
    "--broker-session-timeout-ms",
    "30000",
    "--offsets-topic-num-partitions",
    "6",
    "--transaction-state-log-num-partitions",
    "3",
  ]);
  for (const [topic, partitions] of [
    ["steady", 4],
    ["hot", 3],
    ["ledger", 1],
    ["trimmed", 1],
  ] as const)
    await cluster.run(["topic", "create", topic, "--partitions", String(partitions)]);
  await Promise.all([backlog("steady", BACKLOG, 4), backlog("hot", BACKLOG, 1, "merchant-42"), backlog("trimmed", 500, 1)]);
  const [own = [], ofJava] = await Promise.all(LIBRARIES.map(addGroups));
  await cluster.run(["topic", "delete-records", "trimmed", "--before", "300", "--execute"]);
  if (ofJava) {
    // Both members have librdkafka's default client id, and the same address.
    await cluster.addGroup("same-address", "steady");
    own.push(...[false, true].map((hangs): Task => ({ kind: "consume", group: "same-address", topic: "steady", hangs })));
    expected.set("same-address", "hanging_member").set("share", "too_few_members");
    await java(cluster, [...ofJava, { kind: "share", group: "share", topic: "steady", client: "share-0", ...SLOW }]);
  }
  await librdkafka(cluster, [
    ...own,
    { kind: "produce", topic: "steady", rates: Array(4).fill(RATE) },
    { kind: "produce", topic: "hot", rates: [RATE], key: "merchant-42" },
    { kind: "transact", id: "payer", topics: ["ledger"] },
  ]);
});

/** The first cause that a node names for a group, and the seconds until then. A healthy group is asked for the whole time. */
async function firstCause(group: string, seconds: number): Promise<[string, number]> {
  const began = performance.now();
  for (;;) {
    const { causes, verdict, is_measuring } = await api<Causes>(cluster.node(2), `group/why?id=${group}`);
    const elapsed = Math.round((performance.now() - began) / 1000);
    if (causes[0] || elapsed >= seconds) return [causes[0]?.kind ?? (is_measuring ? "measuring" : verdict), elapsed];
    // This pause is that of the page.
    await sleep(2500);
  }
}

test("each cause is named first within 30 s, and a healthy group gets none", { timeout: 400_000 }, async () => {
  const groups = async () => (await api<GroupList>(cluster.node(1), "groups")).groups;
  await expect.poll(async () => (await groups()).filter((it) => it.members > 0).length).toBe(expected.size - LIBRARIES.length);
  await expect
    .poll(async () => (await groups()).filter((it) => it.id.endsWith("healthy") && it.lag?.is_behind === false))
    .toHaveLength(LIBRARIES.length);
  // Hanging and missing commits are defined by the time without a commit.
  if (IS_FULL) await sleep(60_000);
  const limit = (group: string) => (group.endsWith("healthy") && !IS_FULL ? 18 : 30);
  const found = await Promise.all(
    [...expected.keys()].map(async (group) => [group, ...(await firstCause(group, limit(group)))] as const),
  );
  console.log(found.map(([group, cause, seconds]) => `${group}: ${cause} after ${seconds} s`).join("\n"));
  expect(new Map(found.map(([group, cause]) => [group, cause]))).toEqual(expected);
});

test("the page and the command explain a cause, and lead to its records", async () => {
  const page = await open(cluster.node(2).url);
  // The overview has one line for many groups, which leads to their list.
  await page.locator(".problem", { hasText: "groups are behind" }).getByRole("link", { name: "Show" }).click();
  await page.getByRole("link", { name: "c-no_members" }).first().click();
  await shows(page, "Why is this group behind?");
  await go(page, groupHref("c-one_key"));
  await shows(page.locator(".cause").first(), /One key fills hot-0.*sampled records have the key merchant-42.*What helps/s);
  await check(page, "why");
  expect(await cluster.shell(await page.locator(".command code").innerText())).toMatch(
    /^1\. One key fills hot-0\.\n.*\n {3}Remedy: /,
  );
  await page.getByRole("link", { name: "Show these records" }).click();
  await shows(page, /Key is\s+merchant-42.*100 records/s);
  await go(page, groupHref("c-open_transaction"));
  await shows(page.locator(".cause").first(), "The transaction of payer has been open for");
  expect(await cluster.run(["group", "why", "c-healthy"])).toMatch(/^The group is not behind\./);
  await expect(cluster.run(["group", "why", "missing"])).rejects.toMatchObject({ code: 3 });
  if (IS_FULL) {
    await go(page, groupHref("share"));
    await shows(page, /share has 1 member and a lag of at most.*1 member cannot keep up.*steady · \d/s);
    await check(page, "share-group");
  }
  const phone = await open(cluster.node(2).url + groupHref("c-too_few_members"), PHONE);
  await shows(phone.locator(".cause").first(), "2 members cannot keep up with 4 partitions");
  await check(phone, "phone-why");
});

test("a partition without a leader is named beside another cause", async () => {
  await cluster.run(["topic", "create", "single", "--replicas", "1"]);
  await cluster.run(["topic", "move", "single", "--to", "3"]);
  await expect.poll(() => cluster.run(["topic", "describe", "single", "--json"])).toContain('"replicas":[3]');
  await cluster.addGroup("stranded", "single");
  await cluster.addGroup("stranded", "steady");
  await cluster.node(3).kill();
  const page = await open(cluster.node(1).url + groupHref("stranded"));
  await shows(page.locator(".cause").first(), /single-0 has no leader.*node 3/s);
  if (IS_FULL) await shows(page, /single-0 has no leader.*The group has no members/s);
});
