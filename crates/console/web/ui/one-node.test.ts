// The first minute, and the rules of access.

import { once } from "node:events";
import { get } from "node:http";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import description from "../../openapi.json";
import type { Overview } from "../src/api/types";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster, request } from "./cluster";

const cluster = new Cluster();
beforeAll(() => cluster.add());
afterAll(() => cluster.stop());

async function ask(path: string, headers: Record<string, string>): Promise<string> {
  const [answer] = await once(
    get(cluster.node(1).url + path, { headers, agent: false, signal: AbortSignal.timeout(10_000) }),
    "response",
  );
  return `${answer.statusCode} ${await text(answer)}`;
}

test("the command on the first page sends a record, and the page shows it", async () => {
  const page = await open(cluster.node(1).url);
  await shows(page, "has no topics yet");
  const command = await page.locator("pre").first().innerText();
  await cluster.shell(command);
  await shows(rows(page, "Records"), /null\s+hello/);
  await check(page, "first-minute");
});

test("the first page also appears on a disk that is filling up, with the warning", async () => {
  const other = new Cluster();
  onTestFinished(() => other.stop());
  const node = await other.add(["--dlog-disk-alert-percent", "1"]);
  await expect.poll(async () => (await api<Overview>(node, "overview")).problems).toMatchObject([{ kind: "disk" }]);
  const page = await open(node.url);
  await shows(page, "The disk of node 1 is filling up");
  await shows(page, "has no topics yet");
  await check(page, "first-minute-disk");
});

test("the topic of the schema registry is not the first topic", async () => {
  const other = new Cluster();
  onTestFinished(() => other.stop());
  const node = await other.add();
  const page = await open(node.url);
  await shows(page, "has no topics yet.");
  await api(node, "registry/subjects/greetings-value/versions", { schema: '"string"' });
  await shows(page, "has no topics yet, except that of the schema registry.");
  await page.reload();
  await shows(page, "Waiting for the first record.");
  await other.run(["produce", "letters"], "hello\n");
  await shows(page.getByRole("link", { name: "letters" }), "letters");
});

test("a boolean setting is chosen from a list, and a hint fits its setting", async () => {
  await cluster.run(["topic", "create", "flags"]);
  const page = await open(`${cluster.node(1).url}#/topics/flags/settings`);
  const [dialog, value] = [page.getByRole("dialog"), page.getByLabel("New value")];
  await button(page, "min.insync.replicas: Change…").click();
  await shows(dialog, "A whole number from 1");
  expect(await dialog.innerText()).not.toMatch(/10GB|7d/);
  await button(page, "Cancel").click();
  await button(page, "dlog.deletion.protection: Change…").click();
  expect(await value.locator("option").allInnerTexts()).toEqual(["the default", "true", "false"]);
  await value.selectOption("true");
  await shows(dialog, "--config dlog.deletion.protection=true");
  await check(page, "setting-boolean");
  await button(page, "Save").click();
  await shows(page.locator(".head"), "protected from deletion");

  await page.goto(`${cluster.node(1).url}#/settings?filter=unclean.leader.election.enable`);
  await button(page, "unclean.leader.election.enable: Change…").click();
  await value.selectOption("false");
  await button(page, "Save").click();
  await shows(rows(page, "Settings"), /false\s+set for all nodes/);
});

test("foreign hosts, origins and proxies get a 403 with the reason, but metrics do not", async () => {
  for (const path of ["", "api/v1/topics"]) {
    expect(await ask(path, { host: "example.com" })).toMatch(/^403 .*Host header is.*console\.hosts/s);
    expect(await ask(path, { origin: "http://127.0.0.1:1" })).toMatch(/^403 .*comes from the page/s);
    expect(await ask(path, { "x-forwarded-for": "192.0.2.1" })).toMatch(/^403 .*console\.access=open/s);
  }
  for (const path of ["metrics", "help", "health/live"]) expect(await ask(path, { host: "example.com" })).toMatch(/^200/);
  const form = await request(cluster.node(1), "POST", "topics", { name: "t" }, { "content-type": "text/plain" });
  expect(form.status).toBe(415);
});

test("300 idle connections do not delay the health check", async () => {
  const port = Number(new URL(cluster.node(1).url).port);
  const idle = Array.from({ length: 300 }, () => connect(port, "127.0.0.1").on("error", () => {}));
  await Promise.all(idle.map((socket) => once(socket, "connect")));
  // Idle connections stay open for 60 s, which is longer than this request waits.
  expect(await ask("health/live", {})).toBe("200 live\n");
  for (const socket of idle) socket.destroy();
});

test("the page shows the progress of a start", async () => {
  const node = cluster.node(1);
  await cluster.run(["topic", "create", "wide", "--partitions", "2000"]);
  await node.kill();
  const starting = node.start();
  // A start is too short for a browser. So the API is checked with the real one, and the page with an answer of that form.
  const progress = () => request(node, "GET", "session").then(async (answer) => (await answer.json()).progress);
  await expect.poll(async () => Number((await progress())?.remaining), { interval: 1 }).toBeGreaterThan(0);
  await starting;
  const json = { error: "starting", message: "", help: "", progress: { opened: "1200", remaining: "801" } };
  const headers = { "dlog-time": String(Date.now()) };
  const page = await open(node.url, {}, (page) =>
    page.route(/session/, (route) => route.fulfill({ status: 503, json, headers }), { times: 1 }),
  );
  await shows(page, "It has opened 1,200 partitions, and 801 remain.");
  // The next answer is a real one, and names the real release.
  await shows(page, "Reload the page");
  await cluster.run(["topic", "delete", "wide"]);
});

test("a read-only console has no buttons for changes, and its API refuses them", async () => {
  const node = cluster.node(1);
  await cluster.produce("greetings", [{ value: "again" }]);
  await cluster.addGroup("readers", "greetings");
  await cluster.run(["schema", "register", "greetings-key", "-"], '"string"');
  await node.kill();
  await node.start(["--console-read-only", "true"]);
  const page = await open(node.url);
  for (const [fragment, text] of [
    ["#/topics", "greetings"],
    ["#/topics/greetings/records?record=0/0", "Download"],
    ["#/topics/greetings/partitions", "partition 0"],
    ["#/topics/greetings/settings", "retention.ms"],
    ["#/group?id=readers", "greetings · 0"],
    ["#/schemas", "greetings-key"],
    ["#/subject?name=greetings-key", "BACKWARD"],
    ["#/access/quotas", "No quota is listed"],
    ["#/settings", "log.retention.ms"],
  ] as const) {
    await go(page, fragment);
    await shows(page, text);
    expect(await page.getByRole("button", { name: /…$/ }).count(), fragment).toBe(0);
  }
  for (const [path, methods] of Object.entries(description.paths)) {
    const changes = Object.keys(methods).filter(
      (method) => method !== "get" && !/(query|lookup|decoded|plan|check|session|sign-on)$/.test(path),
    );
    for (const method of changes) {
      const answer = await request(
        node,
        method.toUpperCase(),
        path.slice(1).replace("{topic}", "greetings").replace("{node}", "1"),
        {},
      );
      expect([answer.status, (await answer.json()).error], `${method} ${path}`).toEqual([403, "read_only"]);
    }
  }
});

test("a console that is off says so", async () => {
  await cluster.node(1).kill();
  await cluster.node(1).start(["--console-access", "off"]);
  for (const path of ["", "api/v1/overview"]) expect(await ask(path, {})).toMatch(/^403 .*turned off.*console\.access/s);
});
