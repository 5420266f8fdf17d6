// Real nodes on free ports of the loopback address. `DLOG_BIN` is their program.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { expect, vi } from "vitest";
import type { Overview } from "../src/api/types";

export const DLOG = resolve(process.env.DLOG_BIN ?? "../../../target/debug/dlog");
/** The long version of the tests: longer loads, the large cluster, and an older release. */
export const IS_FULL = Boolean(process.env.UI_FULL);

const WAIT = { timeout: 120_000, interval: 200 };

/** Reserves an address that stays free while its node is down. `tests/launch/src/addresses.rs` has the rules. */
export async function reserve(): Promise<string> {
  for (let tries = 0; tries < 100; tries++) {
    const port = randomInt(12_000, 19_000);
    const reservation = createSocket("udp4").unref();
    try {
      await once(reservation.bind(port, "127.0.0.1"), "listening");
      const check = createServer();
      await once(check.listen(port, "127.0.0.1"), "listening");
      await once(check.close(), "close");
      return `127.0.0.1:${port}`;
    } catch {
      reservation.close();
    }
  }
  throw new Error("no port is free");
}

export class Node {
  process?: ChildProcess;
  /** The addresses of the ready line. A restart takes the same ones. */
  ports: Record<string, string> = {};
  /** Further variables of its environment. */
  environment: Record<string, string> = {};

  constructor(
    readonly folder: string,
    readonly flags: string[],
    readonly program = DLOG,
  ) {}

  get kafka(): string {
    return this.ports.kafka ?? "";
  }

  get url(): string {
    return `http://${this.ports.http}/`;
  }

  async start(flags: string[] = [], listener = ""): Promise<void> {
    const { kafka = await reserve(), http = await reserve(), peer = await reserve() } = this.ports;
    const all = [
      "serve",
      "--data-dir",
      this.folder,
      "--kafka",
      listener + kafka,
      "--http",
      http,
      "--peer",
      peer,
      ...this.flags,
      ...flags,
    ];
    const child = spawn(this.program, all, {
      env: { ...process.env, ...this.environment },
      stdio: ["ignore", "pipe", openSync(`${this.folder}.log`, "a")],
    });
    this.process = child;
    for await (const line of createInterface({ input: child.stdout as NodeJS.ReadableStream })) {
      this.ports = Object.fromEntries(line.split(" ").map((field) => field.split("=")));
      return;
    }
    throw new Error(`the node did not start: ${readFileSync(`${this.folder}.log`, "utf8").slice(-2000)}`);
  }

  async kill(): Promise<void> {
    await end(this.process, "SIGKILL");
  }
}

export async function end(child: ChildProcess | undefined, signal: NodeJS.Signals): Promise<void> {
  if (child?.exitCode === null && child.signalCode === null && child.kill(signal)) await once(child, "exit");
}

export class Cluster {
  readonly folder = mkdtempSync(join(tmpdir(), "dlog-ui-"));
  readonly nodes: Node[] = [];
  /** Flags of all commands, such as a login. */
  clientFlags: string[] = [];
  private readonly clients: ChildProcess[] = [];

  node(id: number): Node {
    return this.nodes[id - 1] as Node;
  }

  async add(flags: string[] = [], { program = DLOG, listener = "", ports = {} } = {}): Promise<Node> {
    const id = this.nodes.length + 1;
    const joins = id > 1 ? ["--join", this.node(1).ports.peer ?? ""] : [];
    const node = new Node(join(this.folder, `node${id}`), ["--node-id", String(id), ...joins, ...flags], program);
    node.ports = ports;
    this.nodes.push(node);
    await node.start([], listener);
    return node;
  }

  /** Adds three nodes, and waits until all of them vote. */
  async addThree(flags: string[] = [], listener = ""): Promise<void> {
    for (const _ of [1, 2, 3]) await this.add(flags, { listener });
    const voters = async () =>
      JSON.parse(await this.run(["cluster", "status", "--json"])).nodes.filter((it: { votes: boolean }) => it.votes);
    await vi.waitFor(async () => expect(await voters()).toHaveLength(3), WAIT);
  }

  /** The addresses of the nodes that run. */
  bootstrap(): string {
    return this.nodes
      .filter((node) => node.process?.signalCode === null)
      .map((node) => node.kafka)
      .join();
  }

  private command(words: string[]): string[] {
    const at = words.includes("--") ? words.indexOf("--") : words.length;
    return words.toSpliced(at, 0, "-b", this.bootstrap(), ...this.clientFlags);
  }

  /** Runs a `dlog` command, and returns its output. */
  async run(words: string[], input: string | Buffer = ""): Promise<string> {
    const running = promisify(execFile)(DLOG, this.command(words), { maxBuffer: 1 << 30 });
    running.child.stdin?.on("error", () => {}).end(input);
    return (await running).stdout;
  }

  /** Runs a command line of the page, and returns its output. */
  async shell(line: string): Promise<string> {
    const script = `dlog() { "$DLOG_BIN" "$@"; }; ${line}`;
    return (await promisify(execFile)("sh", ["-c", script], { env: { ...process.env, DLOG_BIN: DLOG } })).stdout;
  }

  /** Begins a `dlog` command that runs until it is ended. */
  begin(words: string[]): ChildProcess {
    const child = spawn(DLOG, this.command(words), { stdio: ["pipe", "ignore", "ignore"] });
    this.clients.push(child);
    return child;
  }

  /** Begins another program, which ends with the cluster. */
  spawn([program = "", ...words]: string[]): ChildProcess {
    const child = spawn(program, words, { stdio: ["pipe", "pipe", openSync(join(this.folder, "clients.log"), "a")] });
    this.clients.push(child);
    return child;
  }

  /** Writes records in the form of `dlog produce --input json`. */
  async produce(topic: string, records: object[], flags: string[] = []): Promise<void> {
    await this.run(
      ["produce", topic, "--input", "json", ...flags],
      records.map((record) => `${JSON.stringify(record)}\n`).join(""),
    );
  }

  /** Creates a group without members, at the first offsets of a topic. */
  async addGroup(id: string, topic: string): Promise<void> {
    await this.run(["group", "reset-offsets", "--topic", topic, "--to-earliest", "--execute", "--", id]);
  }

  async untilHealthy(): Promise<void> {
    const problems = async () =>
      (await api<Overview>(this.node(1), "overview")).problems.filter((it) => !["group_behind", "disk"].includes(it.kind));
    await vi.waitFor(async () => expect(await problems()).toEqual([]), WAIT);
  }

  async stop(): Promise<void> {
    await Promise.all([...this.clients, ...this.nodes.map((node) => node.process)].map((child) => end(child, "SIGKILL")));
    rmSync(this.folder, { recursive: true });
  }
}

export function request(
  node: Node,
  method: string,
  path: string,
  body?: unknown,
  headers: Record<string, string> = {},
): Promise<Response> {
  const json = body === undefined ? {} : { body: JSON.stringify(body) };
  return fetch(`${node.url}api/v1/${path}`, { method, headers: { "content-type": "application/json", ...headers }, ...json });
}

/** The answer to a request that must succeed. It is a POST if it has a body. */
export async function api<T>(node: Node, path: string, body?: unknown, headers?: Record<string, string>): Promise<T> {
  const answer = await request(node, body === undefined ? "GET" : "POST", path, body, headers);
  const text = await answer.text();
  expect(answer.ok, `${path}: ${answer.status} ${text}`).toBe(true);
  return text && JSON.parse(text);
}
