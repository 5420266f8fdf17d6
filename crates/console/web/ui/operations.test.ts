// The pages and changes for operations, on three nodes and a fourth that comes and goes.

import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { GroupList, NodeList, Overview, ResetPlan, TopicDetails, TransactionList } from "../src/api/types";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster, end, request } from "./cluster";
import { writeHanging } from "./hanging";
import { librdkafka } from "./programs";
import { openShop } from "./shop";

const cluster = new Cluster();
const FLAGS = [
  "--broker-session-timeout-ms",
  "30000",
  "--offsets-topic-num-partitions",
  "6",
  "--transaction-state-log-num-partitions",
  "6",
];
const url = (fragment: string) => cluster.node(1).url + fragment;
beforeAll(async () => {
  await cluster.addThree(FLAGS);
  await openShop(cluster);
});
afterAll(() => cluster.stop());

/** The command that the open dialog shows. */
function commandOf(page: Page): Promise<string> {
  return page.locator("dialog .well code").innerText();
}

async function partitionsOf(topic: string): Promise<TopicDetails["partitions"]> {
  return (await api<TopicDetails>(cluster.node(1), `topics/${topic}`)).partitions;
}

test("a setting is changed for all nodes and for one, and the second of two users gets a conflict", async () => {
  const page = await open(url("#/settings?node=2&filter=log.retention.ms"));
  await button(page, "log.retention.ms: Change…").click();
  await page.getByLabel("New value").fill("9d");
  await cluster.shell((await commandOf(page)).replace("9d", "8d"));
  await button(page, "Save").click();
  await shows(page.locator("dialog"), /It is 691200000 on node 2 now \(set for all nodes\).*was changed meanwhile/s);
  await check(page, "setting");
  await button(page, "Node 2").click();
  await button(page, "Save").click();
  await shows(rows(page, "Settings"), /777600000 \(9 d\)\s+set for this node/);
  await page.getByLabel("Node", { exact: true }).selectOption("3");
  await shows(rows(page, "Settings"), /691200000 \(8 d\)\s+set for all nodes/);
  await go(page, "#/settings");
  await shows(rows(page, "Settings"), /broker\.session\.timeout\.ms\s+30000 \(30 s\)\s+set at startup\s+2000/);
  await check(page, "settings");
});

test("a node whose metadata are behind notices the change of another user", async () => {
  const { controller } = await api<Overview>(cluster.node(1), "overview");
  const [first, second] = [cluster.node(controller ?? 1), cluster.node(controller === 3 ? 2 : 3)];
  let expected: string | null = null;
  for (const value of ["86400001", "86400002", "86400003"]) {
    const change = { name: "log.roll.ms", expected, value };
    second.process?.kill("SIGSTOP");
    const made = await request(first, "PATCH", "settings", change);
    const late = request(second, "PATCH", "settings", { ...change, value: "2d" });
    // During this round trip, the late request reaches the socket of the stopped node.
    await api(first, "session").finally(() => second.process?.kill("SIGCONT"));
    expect([made.status, (await late).status]).toEqual([204, 409]);
    expected = value;
  }
  expect((await request(first, "PATCH", "settings", { name: "log.roll.ms", expected, value: null })).status).toBe(204);
});

test("records are deleted after a plan, which is made again when another user was quicker", async () => {
  await cluster.run(["produce", "audit"], "line\n".repeat(100));
  const page = await open(url("#/topics/audit/partitions"));
  await button(page, "Delete records…").click();
  await button(page, "Before an offset").click();
  await page.getByLabel("Offset", { exact: true }).fill("99,999");
  await shows(page.locator("dialog"), "This deletes all records of 1 partition");
  await page.getByLabel("Offset", { exact: true }).fill("60");
  await shows(page.locator("dialog"), "This deletes 60 offsets in 1 partition");
  expect(await button(page, "Delete records").isDisabled()).toBe(true);
  await page.getByLabel("Type the name").fill("audit");
  await cluster.shell((await commandOf(page)).replace("--before 60", "--before 25"));
  await button(page, "Delete records").click();
  await shows(page.locator("dialog"), /This deletes 35 offsets.*starts at offset 25 now/s);
  await check(page, "delete-records");
  await button(page, "Delete records").click();
  await shows(rows(page, "Partitions"), /\s60\s+100\s/);

  await go(page, "#/topics/audit/timeline");
  await shows(page, "The plot has about 40 offsets");
  await cluster.run(["topic", "delete", "audit"]);
  await shows(page.getByRole("alert"), "There is no topic audit");
  expect(await page.getByRole("button", { name: /…$/ }).count()).toBe(0);
});

test("a single offset is deleted beside a member, and a group when it has none", async () => {
  await cluster.addGroup("billing", "shipments");
  const member = cluster.begin(["consume", "orders", "--group", "billing"]);
  const page = await open(url("#/group?id=billing"));
  await shows(page.locator("h1"), "has 1 member");
  await expect.poll(() => button(page, "Delete offset…").count()).toBe(6);
  await button(rows(page, "Offsets").filter({ hasText: "shipments · 2" }), "Delete offset…").click();
  await shows(page.locator("dialog"), "This deletes the offset 0 in shipments · 2");
  await cluster.shell((await commandOf(page)).replace(":2", ":3"));
  await button(page, "Delete").click();
  await page.mouse.move(0, 0);
  await expect.poll(() => rows(page, "Offsets").count()).toBe(10);
  await button(page, "Delete…").click();
  await shows(page.locator("dialog"), "The group has 1 member.");
  await end(member, "SIGTERM");
  await expect.poll(() => button(page, "Delete").isEnabled()).toBe(true);
  await cluster.addGroup("billing", "payments");
  await button(page, "Delete").click();
  await shows(page.locator("dialog"), /offsets in 16 partitions.*have changed/s);
  await check(page, "delete-group");
  await button(page, "Delete").click();
  await shows(page, "The group billing is deleted.");
  expect(await cluster.run(["group", "list"])).toBe("");
});

test("open and hanging transactions are listed with their groups, and aborted", async () => {
  await cluster.run(["topic", "create", "ledger", "journal", "stuck"]);
  await cluster.run(["config", "set", "transaction.partition.verification.enable=false"]);
  await cluster.addGroup("auditors", "ledger");
  const payers = await librdkafka(cluster, [
    { kind: "transact", id: "payer <b>", topics: ["ledger", "journal"] },
    { kind: "transact", id: "second", topics: ["shipments"] },
  ]);
  await expect.poll(() => payers.lines).toHaveLength(2);
  await writeHanging(cluster.node((await partitionsOf("stuck"))[0]?.leader ?? 0), "stuck");
  const page = await open(url("#/transactions"));
  await shows(page.locator("h1"), "3 open transactions, 1 hanging.");
  const row = (text: string) => rows(page, "Transactions").filter({ hasText: text });
  await shows(row("payer <b>"), /Ongoing.*15 min.*journal · 0.*auditors/s);
  await check(page, "transactions");
  const partial = { hanging: { topic: "ledger", partition: 0, first_offset: 0 } };
  for (const body of [partial, { coordinated: { id: "second", start_ms: 1 } }])
    expect((await request(cluster.node(2), "POST", "transaction/abort", body)).status).toBe(409);
  await button(row("second"), "Abort…").click();
  await cluster.shell(await commandOf(page));
  await button(page, "Abort").click();
  await shows(page.locator("dialog"), "This transaction has ended.");
  await check(page, "abort");
  await button(page, "Cancel").click();
  for (const text of ["payer <b>", "hanging"]) {
    await button(row(text), "Abort…").click();
    await button(page, "Abort").click();
    await page.locator("dialog").waitFor({ state: "detached" });
  }
  expect(await api<TransactionList>(cluster.node(3), "transactions")).toMatchObject({ transactions: [], is_incomplete: false });
  payers.process.stdin?.write("commit\n");
  await expect.poll(() => payers.lines.filter((line) => line.startsWith("refused"))).toHaveLength(2);
  for (const topic of ["ledger", "journal", "stuck"]) {
    await cluster.run(["produce", topic], "after\n");
    expect(await cluster.run(["consume", topic, "--from", "beginning", "--committed"])).toBe("after\n");
  }
});

test("a new node gets its share, and is removed under load without an error of a client", async () => {
  const page = await open(url("#/nodes"));
  await button(page, "node 3: Remove…").click();
  await shows(page.locator("dialog"), /cannot be removed now.*add a node first/s);
  expect(await page.locator("dialog code").count()).toBe(0);
  await button(page, "Cancel").click();
  await cluster.run(["topic", "create", "single", "--replicas", "1"]);
  await cluster.run(["produce", "single"], "only copy\n");
  const fourth = await cluster.add(FLAGS);
  const load = await librdkafka(cluster, [
    { kind: "produce", topic: "payments", rates: Array(6).fill(40), reports: true },
    { kind: "consume", topic: "payments", group: "ledger", client: "ledger-1" },
  ]);
  await go(page, "#/clients");
  await shows(rows(page, "Clients").filter({ hasText: "ledger-1" }), /confluent-kafka-python.*payments/s);
  await check(page, "clients");

  await go(page, "#/nodes");
  await button(page, "Rebalance…").click();
  await shows(rows(page, "Plan").last(), /node 4\s+0\s+about \d+/);
  await check(page, "rebalance");
  await button(page, "Rebalance").click();
  await shows(page, "The serving nodes have about the same number of replicas.");
  const counts = async () => (await api<NodeList>(cluster.node(1), "nodes")).nodes.map((node) => node.replicas);
  await expect.poll(async () => Math.max(...(await counts())) - Math.min(...(await counts()))).toBeLessThanOrEqual(1);

  expect((await partitionsOf("shipments")).flatMap((it) => it.replicas)).toContain(4);
  await expect(cluster.run(["topic", "move", "orders", "--to", "4"])).rejects.toThrow("replication factor is 3");
  await go(page, "#/topics/single/partitions");
  await button(page, "partition 0: Move…").click();
  await shows(page.locator("dialog"), "Its replicas are on node");
  await page.getByLabel("New nodes").fill("4");
  const other = (await partitionsOf("single"))[0]?.leader === 1 ? 2 : 1;
  await cluster.shell((await commandOf(page)).replace("--to 4", `--to ${other}`));
  await expect.poll(async () => (await partitionsOf("single"))[0]?.replicas).toEqual([other]);
  await button(page, "Move").click();
  await shows(
    page.locator("dialog"),
    new RegExp(`Its replicas are on node ${other}\\..*has the replicas \\[${other}\\] now`, "s"),
  );
  await button(page, "Move").click();
  await expect.poll(async () => (await partitionsOf("single"))[0]?.replicas).toEqual([4]);

  await fourth.kill();
  await go(page, "#/nodes");
  await shows(rows(page, "Nodes").last(), "down");
  await button(page, "node 4: Remove…").click();
  await shows(page.locator("dialog"), /only copy of single-0.*cannot be removed now.*start it first/s);
  await button(page, "Cancel").click();
  await go(page, "#/");
  await shows(page.locator(".problem").first(), /Node 4 is down\..*replace it/s);
  await go(page, "#/nodes");
  await fourth.start();
  await cluster.untilHealthy();
  await button(page, "node 4: Remove…").click();
  await shows(page.locator("dialog"), /Other nodes copy its \d+ replicas.*only copy of single-0/s);
  await check(page, "remove-node");
  // A paused node keeps the removal from ending before the page has shown it. The controller must go on.
  const paused = (await api<Overview>(cluster.node(1), "overview")).controller === 3 ? 2 : 3;
  cluster.node(paused).process?.kill("SIGSTOP");
  await button(page, "Remove").click();
  await shows(page, /Node 4 is being removed\. \d+ of \d+ replicas moved/);
  await go(page, "#/nodes/moves");
  await shows(rows(page, "Moves"), new RegExp(`node ${paused}\\s+node 4\\s+node ${paused}`));
  await check(page, "moves");
  await button(page, "Keep…").click();
  await button(page, "Keep the node").click();
  await shows(page, "Node 4 stays.");
  await button(
    rows(page, "Moves")
      .filter({ hasText: new RegExp(`·\\s*\\d+node ${paused}`) })
      .last(),
    "Change…",
  ).click();
  await shows(page.locator("dialog"), "Empty cancels the move");
  await button(page, "Move").click();
  await shows(page, "is cancelled.");
  cluster.node(paused).process?.kill("SIGCONT");
  await shows(page.locator("h1"), "No partition is moving.");
  await go(page, "#/nodes");
  await button(page, "node 4: Remove…").click();
  await button(page, "Remove").click();
  await shows(page.locator("h1"), "3 of 3 nodes serving.");
  await fourth.kill();
  const written = load.lines.length;
  await expect.poll(() => load.lines.length).toBeGreaterThan(written + 240);
  expect(new Set(load.lines)).toEqual(new Set(["written"]));
  expect(await cluster.run(["consume", "single", "--from", "beginning"])).toBe("only copy\n");
});

test("a move names the node that it waits for, and the removal of that node gives it another target", async () => {
  await cluster.run(["topic", "create", "waiting", "--replicas", "2"]);
  await (await cluster.add(FLAGS)).kill();
  const [id, expected = []] = [cluster.nodes.length, (await partitionsOf("waiting"))[0]?.replicas];
  await api(cluster.node(1), "moves", { topic: "waiting", partition: 0, expected, replicas: [expected[0], id] });
  const page = await open(url("#/nodes/moves"));
  await shows(page, `Moves wait for node ${id}`);
  await api(cluster.node(1), `nodes/${id}/removal`, { replicas: 1 });
  await shows(page.locator("h1"), "No partition is moving.");
  await expect.poll(async () => (await api<NodeList>(cluster.node(1), "nodes")).nodes.map((it) => it.id)).toEqual([1, 2, 3]);
  expect((await partitionsOf("waiting"))[0]?.replicas).toHaveLength(2);
});

test("a plan for a topic that was deleted and created again is refused", async () => {
  await cluster.run(["produce", "again"], "line\n");
  await cluster.addGroup("planner", "orders");
  const { moves } = await api<ResetPlan>(cluster.node(1), "group/offsets/plan?id=planner", { to: "latest", topic: "again" });
  await cluster.run(["topic", "delete", "again"]);
  await cluster.run(["topic", "create", "again"]);
  expect((await request(cluster.node(1), "POST", "group/offsets?id=planner", { moves })).status).toBe(409);
});

test("records that a member has never committed are no lag of 0", async () => {
  await cluster.run(["topic", "create", "untouched", "--partitions", "2"]);
  await cluster.produce(
    "untouched",
    [0, 1].map((partition) => ({ value: "unread", partition })),
  );
  await librdkafka(cluster, [{ kind: "consume", topic: "untouched", group: "idle", commits: false }]);
  const page = await open(url("#/group?id=idle"));
  await shows(page.locator("h1"), "has 1 member. Its lag is unknown.");
  await shows(page, "It has no committed offset in 2 partitions with records");
  await expect
    .poll(async () => (await api<GroupList>(cluster.node(1), "groups?filter=idle")).groups)
    .toMatchObject([{ members: 1, lag: null }]);
});

test("a demoted node is named with the way back, and still serves", async () => {
  await cluster.run(["cluster", "demote", "1"]);
  const page = await open(url("#/"));
  await shows(page, /Node 1 is demoted\..*dlog cluster undemote 1/s);
  const { nodes } = await api<NodeList>(cluster.node(1), "nodes");
  expect(nodes[0]).toMatchObject({ state: "serving", condition: { state: "demoted" } });
  await cluster.run(["cluster", "undemote", "1"]);
});
