// Real clients: librdkafka through Python, and Java. Their programs are in `clients/`.

import { type ChildProcess, execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import type { Cluster } from "./cluster";

export const TOOLS = resolve("../../../target/tools/console-clients");
const run = promisify(execFile);

export interface ConsumeTask {
  kind: "consume" | "share";
  group: string;
  topic: string;
  client?: string;
  /** The work for each record. */
  pauseMs?: number;
  commits?: boolean;
  /** It stops at its first record, and its heartbeats go on. */
  hangs?: boolean;
  /** It leaves and joins again after this time. */
  restartMs?: number;
  /** Java's `group.protocol`. */
  protocol?: string;
}

export type Task =
  | ConsumeTask
  /** Records per second, by partition. With `reports`, each acknowledged record prints a line. */
  | { kind: "produce"; topic: string; rates: number[]; key?: string; reports?: boolean }
  /** It stays open until a line arrives on standard input. */
  | { kind: "transact"; id: string; topics: string[] }
  /** Writes one record for each key, in the partition that the library chooses. */
  | { kind: "keys"; topic: string; keys: string[]; partitioner?: string }
  /** Writes a record in a transaction that is aborted, and one in a transaction that is committed. */
  | { kind: "abort"; topic: string }
  | { kind: "avro"; topic: string; schema: object; value: string };

export interface Program {
  process: ChildProcess;
  /** Its output so far. */
  lines: string[];
}

function begin(cluster: Cluster, words: string[], tasks: Task[]): Program {
  const program = { process: cluster.spawn([...words, cluster.bootstrap(), JSON.stringify(tasks)]), lines: [] as string[] };
  createInterface({ input: program.process.stdout as NodeJS.ReadableStream }).on("line", (line) => program.lines.push(line));
  return program;
}

/** The command that runs Python with librdkafka. */
export async function pythonCommand(): Promise<string[]> {
  const [wanted = ""] =
    /^confluent-kafka==.*$/m.exec(readFileSync("../../../tests/compat/python/requirements.txt", "utf8")) ?? [];
  const folder = `${TOOLS}/${wanted}`;
  if (!existsSync(folder)) await run("python3", ["-m", "pip", "install", "--quiet", "--target", folder, wanted]);
  return ["env", `PYTHONPATH=${folder}`, "python3"];
}

/** The command that runs Java with Kafka's client. */
export async function javaCommand(): Promise<string[]> {
  const file = `${TOOLS}/classpath`;
  await run("mvn", ["-q", "-B", "-f", "ui/clients/pom.xml", "dependency:build-classpath", `-Dmdep.outputFile=${file}`]);
  return ["java", "-XX:TieredStopAtLevel=1", "-cp", readFileSync(file, "utf8")];
}

export async function librdkafka(cluster: Cluster, tasks: Task[]): Promise<Program> {
  return begin(cluster, [...(await pythonCommand()), "ui/clients/shop.py"], tasks);
}

export async function java(cluster: Cluster, tasks: Task[]): Promise<Program> {
  return begin(cluster, [...(await javaCommand()), "ui/clients/Shop.java"], tasks);
}
