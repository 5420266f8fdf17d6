// Users with different rights, on three nodes whose ACLs count.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import description from "../../openapi.json";
import type { History, NodeList, Overview, Produced, TopicDetails } from "../src/api/types";
import { button, check, go, open, proxy, rows, shows } from "./browser";
import { api, Cluster, request } from "./cluster";
import { LISTENER, logIn, PASSWORD, secure } from "./secured";
import { openShop } from "./shop";

const cluster = new Cluster();

function as(user: string): Record<string, string> {
  return { authorization: `Basic ${btoa(`${user}:${PASSWORD}`)}` };
}

function acl(verb: string, user: string, operations: string, ...resources: string[]): Promise<string> {
  return cluster.run([
    "acl",
    verb,
    "--allow",
    user,
    "--operation",
    operations,
    ...resources,
    ...(verb === "remove" ? ["--yes"] : []),
  ]);
}

beforeAll(async () => {
  await cluster.addThree(secure(cluster), LISTENER);
  await cluster.run(["acl", "mode", "on", "--yes"]);
  await openShop(cluster);
  await cluster.produce("payments", [{ value: "secret" }]);
  await Promise.all([cluster.addGroup("billing", "payments"), cluster.addGroup("auditors", "payments")]);
  for (const user of ["ann", "none", "probe"]) await cluster.run(["user", "add", user, "--password-file", "-"], PASSWORD);
  await acl("add", "ann", "read", "--topic", "orders", "--group", "billing");
});
afterAll(() => cluster.stop());

test("a user sees only its topics and groups, and the missing rights of its actions", async () => {
  const page = await open(cluster.node(1).url);
  await logIn(page, "ann", "wrong");
  await shows(page.getByRole("alert"), "Wrong user or password");
  await check(page, "login");
  await logIn(page, "ann");
  await shows(page, /1 topic · 6 partitions.*1,200 unread records/s);
  await go(page, "#/topics/orders");
  await shows(page, /Needs WRITE on the topic.*Needs DELETE on the topic.*100 records/s);
  expect(await button(page, "Produce…").isDisabled()).toBe(true);
  await check(page, "missing-rights");
  for (const path of [
    "overview",
    "topics?internal=true",
    "topics?filter=pay",
    "groups",
    "groups?topic=payments",
    "group?id=billing",
    "group/why?id=billing",
    "nodes",
    "events",
    "failover",
    "moves",
    "transactions",
  ]) {
    expect(JSON.stringify(await api(cluster.node(1), path, undefined, as("ann"))), path).not.toMatch(
      /payments|auditors|__consumer/,
    );
  }
  const lags = async () => (await api<History>(cluster.node(1), "group/history?id=billing", undefined, as("ann"))).points;
  await expect.poll(async () => (await lags()).map((it) => Math.round(it.amount ?? 0))).toContain(1200);
  const { nodes } = await api<NodeList>(cluster.node(1), "nodes", undefined, as("ann"));
  expect(nodes.map((node) => [node.replicas, node.disk])).toEqual(Array(3).fill([6, null]));
  expect((await api<Overview>(cluster.node(1), "overview", undefined, as("admin"))).topic_count).toBe(3);

  await acl("add", "ann", "describe", "--topic", "orders");
  await acl("remove", "ann", "read", "--topic", "orders");
  await shows(page, "The records are not shown. Needs READ on the topic.");
  await acl("remove", "ann", "describe", "--topic", "orders");
  await shows(page.getByRole("alert"), "User:ann lacks the permission DESCRIBE");
  await button(page, "Log out").click();
  await shows(page.locator("h1"), "Log in");
});

test("a subject has the rights of its topic", async () => {
  for (const subject of ["orders-key", "payments-key", "shared"])
    await cluster.run(["schema", "register", subject, "-"], '"string"');
  await acl("add", "ann", "describe", "--topic", "orders");
  const page = await open(`${cluster.node(1).url}#/schemas`);
  await logIn(page, "ann");
  await shows(page, /2 subjects.*orders-key.*shared/s);
  await go(page, "#/subject?name=orders-key");
  await shows(page, /Needs WRITE on the topic.*Needs DELETE on the topic.*Needs ALTER_CONFIGS on the topic/s);
  await check(page, "subject-rights");
  await go(page, "#/subject?name=shared");
  await shows(page, "Topics that use it");
  expect(await page.locator("main").innerText()).not.toContain("payments");
  await button(page, "Delete…").click();
  await button(page, "Delete").click();
  await shows(page.getByRole("alert"), "lacks the permission DELETE");
  await acl("remove", "ann", "describe", "--topic", "orders");
});

test("an administrator manages users, ACLs and quotas, and allows a denied request", async () => {
  const page = await open(`${cluster.node(2).url}#/access`);
  await logIn(page, "admin");
  await button(page, "Add user…").click();
  await page.getByLabel("User", { exact: true }).fill("bob");
  await page.getByLabel("Password").fill(PASSWORD);
  await button(page, "Save").click();
  await shows(rows(page, "Users"), "bob");
  await check(page, "users");
  const produce = async () =>
    (await request(cluster.node(1), "POST", "topics/shipments/records", { records: [{ value: "x" }] }, as("bob"))).status;
  await acl("add", "bob", "describe", "--topic", "shipments");
  await acl("add", "bob", "write", "--topic", "other");
  expect(await produce()).toBe(403);
  await go(page, "#/access/denials");
  await button(rows(page, "Denials").filter({ hasText: "WRITE on TOPIC shipments" }), "Allow…").click();
  await check(page, "add-acl");
  await button(page, "Add").click();
  await shows(page, "Added: ALLOW WRITE on TOPIC shipments for User:bob");
  await check(page, "denials");
  expect(await produce()).toBe(200);
  await go(page, "#/access/acls?filter=shipments");
  await button(rows(page, "ACLs").filter({ hasText: "WRITE" }), "Remove…").click();
  await button(page, "Remove").click();
  await shows(page, "Removed: ALLOW WRITE");
  await check(page, "acls");
  expect(await produce()).toBe(403);
  await go(page, "#/access/quotas");
  await button(page, "Set quota…").click();
  await page.getByLabel("User", { exact: true }).fill("bob");
  await page.getByLabel("Produce, per second").fill("2 MB/s");
  await button(page, "Save").click();
  await shows(rows(page, "Quotas"), /bob\s+any\s+2\.0 MiB\/s\s+no limit/);
  await check(page, "quotas");
  expect(await cluster.run(["quota", "list", "--json"])).toContain("2097152");
  await button(page, "Set quota…").click();
  await page.getByLabel("Or an IP address").fill("127.0.0.9");
  await page.getByLabel("New connections").fill("7");
  await button(page, "Save").click();
  await shows(rows(page, "Quotas"), /127\.0\.0\.9\s+7 connections\/s/);
  // A program for an earlier release knows only the rates of bytes.
  await cluster.run(["quota", "set", "--user", "bob", "request_percentage=50%"]);
  await request(cluster.node(1), "PUT", "quotas", { user: "bob" }, as("admin"));
  expect(await cluster.run(["quota", "list"])).toContain("user bob: request_percentage=50\n");
});

test("a session continues on another node behind a proxy, beside another cluster, until its password changes", async () => {
  const other = new Cluster();
  onTestFinished(() => other.stop());
  await other.add(secure(other), { listener: LISTENER });
  let behind = cluster.node(3);
  const address = await proxy(() => behind.url);
  const page = await open(address);
  await logIn(page, "ann");
  await shows(page.locator(".top"), /node 3.*ann/s);
  await behind.kill();
  behind = cluster.node(1);
  await shows(page.locator(".top"), /node 1.*ann/s);
  for (const [url, user] of [
    [cluster.node(1).url, "none"],
    [other.node(1).url, "admin"],
  ] as const) {
    await page.goto(url);
    await logIn(page, user);
    await shows(page.locator(".top"), user);
  }
  for (const [url, user] of [
    [cluster.node(2).url, "none"],
    [address, "ann"],
  ] as const) {
    await page.goto(url);
    await shows(page.locator(".top"), user);
  }
  await cluster.node(3).start([], LISTENER);
  const changed = await request(cluster.node(1), "PUT", "users", { user: "ann", password: "another long password" }, as("admin"));
  expect(changed.status).toBe(204);
  await shows(page.locator("h1"), "Log in");
});

const [TOPIC, GROUP, CLUSTER] = [["--topic", "t"], ["--group", "g"], ["--cluster"]];
const SOME_ACL = {
  principal: "User:x",
  host: "*",
  permission: "ALLOW",
  operation: "READ",
  resource_type: "TOPIC",
  pattern_type: "LITERAL",
  name: "x",
};

/** Each request with its body, and the rights that it needs: an operation and a resource. */
const MATRIX: [string, unknown, ...string[][]][] = [
  ["post /topics", { name: "t" }, ["create", ...TOPIC]],
  ["get /topics/t", undefined, ["describe", ...TOPIC]],
  ["get /topics/t/settings", undefined, ["describe", ...TOPIC], ["describe_configs", ...TOPIC]],
  ["get /topics/t/clients", undefined, ["describe", ...TOPIC], ["describe", ...CLUSTER]],
  ["post /topics/t/records", { records: [{ value: "v", partition: 0 }] }, ["write", ...TOPIC]],
  ["post /topics/t/records/query", {}, ["read", ...TOPIC]],
  ["post /topics/t/records/lookup", { key: "k" }, ["read", ...TOPIC]],
  ["get /topics/t/records/0/0", undefined, ["read", ...TOPIC]],
  ["post /topics/t/records/0/0/decoded?part=record", {}, ["read", ...TOPIC]],
  ["post /topics/t/redrive/plan", { dead_letters: [] }, ["read", ...TOPIC], ["read", "--topic", "t.redrive-history"]],
  ["get /topics/t/redrive/backlog?group=g", undefined, ["read", ...TOPIC], ["read", "--topic", "t.redrive-history"]],
  ["post /topics/t/redrive", { dead_letters: [], ignores_history: true }, ["read", ...TOPIC]],
  ["patch /topics/t", { partitions: { expected: 1, total: 2 } }, ["alter", ...TOPIC]],
  ["patch /topics/t", { settings: [{ name: "retention.ms", value: "1d" }] }, ["describe", ...TOPIC], ["alter_configs", ...TOPIC]],
  ["get /topics/t/density", undefined, ["describe", ...TOPIC]],
  ["post /topics/t/trim/plan", { before: "end" }, ["describe", ...TOPIC]],
  ["post /moves", { topic: "t", partition: 9, expected: [] }, ["alter", ...CLUSTER], ["describe", ...TOPIC]],
  ["get /history/traffic?topic=t", undefined, ["describe", ...TOPIC]],
  ["get /group?id=g", undefined, ["describe", ...GROUP]],
  ["get /group/history?id=g", undefined, ["describe", ...GROUP]],
  ["get /group/why?id=g", undefined, ["describe", ...GROUP]],
  ["delete /group?id=g&version=0", undefined, ["delete", ...GROUP]],
  ["post /group/offsets/plan?id=g", { to: "latest", topic: "t" }, ["describe", ...GROUP], ["describe", ...TOPIC]],
  [
    "post /group/offsets?id=g",
    { moves: [{ topic: "t", partition: 0, from: "0", to: "1" }] },
    ["read", ...GROUP],
    ["read", ...TOPIC],
  ],
  ["post /topics/t/trim", { id: "0", cuts: [] }, ["delete", ...TOPIC]],
  ["post /transaction/abort", { coordinated: { id: "x", start_ms: 0 } }, ["write", "--transactional-id", "x"]],
  [
    "post /transaction/abort",
    { hanging: { topic: "t", partition: 0, first_offset: 0 } },
    ["alter", ...CLUSTER],
    ["read", ...TOPIC],
  ],
  ["get /clients", undefined, ["describe", ...CLUSTER]],
  ["get /history/latency", undefined, ["describe", ...CLUSTER]],
  ["get /settings", undefined, ["describe_configs", ...CLUSTER]],
  ["patch /settings", { name: "log.retention.ms", value: "9d" }, ["alter_configs", ...CLUSTER]],
  ["post /moves/rebalance", {}, ["alter", ...CLUSTER]],
  ["get /mirrors", undefined, ["describe", ...CLUSTER]],
  ["post /mirror/pause", { name: "m", is_paused: true }, ["alter", ...CLUSTER]],
  ["post /mirror/cutover/plan", { name: "m" }, ["alter", ...CLUSTER]],
  ["get /nodes/0/removal", undefined, ["describe", ...CLUSTER]],
  ["post /nodes/0/removal", { replicas: 0 }, ["alter", ...CLUSTER]],
  ["delete /nodes/0/removal", undefined, ["alter", ...CLUSTER]],
  ["delete /topics/t?id=ID", undefined, ["delete", ...TOPIC]],
  ["get /users", undefined, ["describe", ...CLUSTER]],
  ["put /users", { user: "x", password: PASSWORD }, ["alter", ...CLUSTER]],
  ["delete /users?user=x", undefined, ["alter", ...CLUSTER]],
  ["get /acls", undefined, ["describe", ...CLUSTER]],
  ["post /acls", SOME_ACL, ["alter", ...CLUSTER]],
  [`delete /acls?${new URLSearchParams(SOME_ACL)}`, undefined, ["alter", ...CLUSTER]],
  [
    "post /acls/check",
    { operation: "READ", resource_type: "TOPIC", name: "t", other: { principal: "User:x", groups: [] } },
    ["describe", ...CLUSTER],
  ],
  ["get /quotas", undefined, ["describe_configs", ...CLUSTER]],
  ["patch /quotas", { user: "x", consumer_byte_rate: 5000 }, ["alter_configs", ...CLUSTER]],
  ["put /quotas", { user: "x", producer_byte_rate: 5000 }, ["alter_configs", ...CLUSTER]],
  ["get /denials", undefined, ["describe", ...CLUSTER]],
  ["get /throttled-clients", undefined, ["describe", ...CLUSTER]],
];
/** These need only a login, and show what the user may see. */
const LISTS = [
  "get /session",
  "get /overview",
  "get /topics",
  "get /groups",
  "get /nodes",
  "get /moves",
  "get /transactions",
  "get /events",
  "get /failover",
];
/** These need no login. sign-on.test.ts has them. */
const SIGN_ON = ["get /sign-on", "post /sign-on", "put /sign-on", "get /signed-on"];
/** With their rights, these get as far as the check of their values. Other tests make their changes. */
const REFUSED = /^(post \/(moves|mirror\/.*|topics\/t\/trim|transaction\/abort)|delete \/group\?.*|\w+ \/nodes\/0\/removal)$/;

test("a user without READ writes a tombstone, and gets a warning", async () => {
  await cluster.run(["topic", "create", "erased", "--partitions", "2", "--config", "cleanup.policy=compact"]);
  await acl("add", "probe", "write", "--topic", "erased");
  const answer = await api<Produced>(cluster.node(1), "topics/erased/records", { records: [{ key: "k" }] }, as("probe"));
  expect(answer).toMatchObject({ batches: [{ records: 1 }], warning: expect.stringContaining("needs READ") });
  const login = join(cluster.folder, "probe.properties");
  writeFileSync(login, readFileSync(join(cluster.folder, "client.properties"), "utf8").replace("=admin", "=probe"), {
    mode: 0o600,
  });
  const flags = `-k : --null-marker NULL -b ${cluster.bootstrap()} --command-config ${login}`;
  expect(await cluster.shell(`echo k:NULL | dlog produce erased ${flags} 2>&1`)).toMatch("without READ on erased");
  await acl("remove", "probe", "write", "--topic", "erased");
});

test("the matrix has each request of the API", () => {
  const tested = [...MATRIX.map(([line]) => line.split("?")[0]), ...LISTS, "post /session", "delete /session", ...SIGN_ON];
  for (const [path, methods] of Object.entries(description.paths)) {
    for (const method of Object.keys(methods))
      expect(tested).toContain(`${method} ${path.replace("{topic}", "t").replace(/\{\w+\}/g, "0")}`);
  }
});

test("each request needs exactly its rights", async () => {
  const node = cluster.node(2);
  for (const [line, body, ...rights] of [...MATRIX, ...LISTS.map((line) => [line, undefined] as [string, unknown])]) {
    const [method = "", path = ""] = line.split(" /");
    if (line === "get /group?id=g") await cluster.addGroup("g", "t");
    const id = path.endsWith("ID") ? (await api<TopicDetails>(node, "topics/t", undefined, as("admin"))).id : "";
    const status = async (headers: Record<string, string>) =>
      (await request(node, method.toUpperCase(), path.replace(/ID$/, id), body, headers)).status;
    const change = (verb: string, [operation = "", ...resource]: string[]) => acl(verb, "probe", operation, ...resource);
    expect(await status({}), line).toBe(401);
    for (const missing of rights) {
      const others = rights.filter((right) => right !== missing);
      for (const right of others) await change("add", right);
      expect(await status(as("probe")), `${line} without ${missing}`).toBe(403);
      for (const right of others) await change("remove", right);
    }
    for (const right of rights) await change("add", right);
    expect(REFUSED.test(line) ? [400, 404, 409] : [200, 204], line).toContain(await status(as("probe")));
    for (const right of rights) await change("remove", right);
  }
});

test("the key that blocks a queue needs READ, and its settings need DESCRIBE_CONFIGS", async () => {
  const secured = new Cluster();
  onTestFinished(() => secured.stop());
  const node = await secured.add(secure(secured), { listener: LISTENER });
  const run = (command: string, input?: string) => secured.run(command.split(" "), input);
  await run("acl mode on --yes");
  await run("user add guest --password-file -", PASSWORD);
  await run("acl add --allow guest --operation describe --topic jobs --group workers");
  await run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true");
  await run("group config workers --set dlog.share.order=key --set dlog.share.retry.backoff.ms=10m");
  await run("group config workers --set errors.deadletterqueue.topic.name=dlq.jobs");
  await run("produce jobs -k :", "secret:1\nsecret:2\n");
  secured.begin("consume jobs --share-group workers --from beginning --acknowledge release".split(" "));
  const why = async (user: string) => JSON.stringify(await api(node, "group/why?id=workers", undefined, as(user)));
  await vi.waitFor(async () => expect(await why("admin")).toMatch(/key secret.*dlq\.jobs.*dlog\.share\.order/), 60_000);
  const limited = await why("guest");
  expect(limited).toContain("1 record of its key waits for it.");
  expect(limited).not.toMatch(/secret|dlq\.jobs|dlog\.share\.order/);
});
