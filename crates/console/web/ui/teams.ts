// A cluster that two teams share through an identity provider, and the machine of one person.

import { execFile } from "node:child_process";
import { mkdtempSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import type { Page } from "playwright-core";
import { expect, onTestFinished } from "vitest";
import { proxy, rows } from "./browser";
import { Cluster, DLOG } from "./cluster";
import { LISTENER, secure } from "./secured";

export const SIGN_IN = "Sign in with your company account";
/** It needs escapes in a header and in a form. */
export const CLIENT_SECRET = "s3cr:et+~%/ü";

export class Teams extends Cluster {
  readonly url: string;
  /** The flags with which a node accepts the provider's tokens. */
  tokenFlags: string[] = [];

  /** `address` is that of the load balancer. */
  constructor(address: string) {
    super();
    this.url = `http://${address}/tools/dlog/`;
  }

  file(name: string, text: string): string {
    writeFileSync(join(this.folder, name), text, { mode: 0o600 });
    return join(this.folder, name);
  }

  /** The group `shop` gets the topic `orders`, `finance` gets `invoices`, and `guests` is denied `orders`. */
  async start(issuer: string, keys: string): Promise<void> {
    this.tokenFlags = [
      "--sasl-enabled-mechanisms=SCRAM-SHA-256,OAUTHBEARER",
      `--sasl-oauthbearer-jwks-endpoint-url=file://${this.file("keys.json", keys)}`,
      `--sasl-oauthbearer-expected-issuer=${issuer}`,
      "--sasl-oauthbearer-expected-audience=dlog",
      "--dlog-oauthbearer-user-prefix=sso-",
      "--dlog-oauthbearer-groups-claim=groups",
    ];
    const signOn = [
      `--console-url=${this.url}`,
      `--console-oidc-issuer=${issuer}`,
      "--console-oidc-client-id=console",
      `--console-oidc-client-secret-file=${this.file("secret", `\ufeff${CLIENT_SECRET}\r\n`)}`,
      "--console-oidc-recheck-ms=4000",
    ];
    await this.addThree([...secure(this), ...this.tokenFlags, ...signOn], LISTENER);
    await this.run(["topic", "create", "orders", "invoices", "--partitions", "3"]);
    for (const acl of [
      "--allow Group:shop --topic orders",
      "--allow Group:finance --topic invoices",
      "--deny Group:guests --topic orders",
    ])
      await this.run(`acl add --operation all ${acl}`.split(" "));
  }

  /** Starts the load balancer for one test. Each request goes to the next node. */
  async balance(): Promise<void> {
    let count = 0;
    await proxy(() => this.node((count++ % 3) + 1).url, Number(new URL(this.url).port));
  }
}

/** Waits until the page lists exactly these topics. */
export async function listsTopics(page: Page, names: string[]): Promise<void> {
  await expect
    .poll(async () => (await rows(page, "Topics").allInnerTexts()).map((row) => /\w+/.exec(row)?.[0]).sort())
    .toEqual(names);
}

/** A home folder, in which `dlog login` keeps its token. */
export class Laptop {
  private readonly env: NodeJS.ProcessEnv;
  private readonly home: string;

  constructor(cluster: Cluster) {
    this.home = mkdtempSync(join(cluster.folder, "home"));
    this.env = { HOME: this.home, DLOG_BOOTSTRAP: cluster.node(1).kafka };
  }

  async run(line: string): Promise<string> {
    return (await promisify(execFile)(DLOG, line.split(" "), { env: this.env })).stdout;
  }

  /** Runs `dlog login`. `confirm` gets the address that the command prints. */
  async logIn(issuer: string, confirm: (address: string) => Promise<unknown>, ...options: string[]): Promise<string> {
    const running = promisify(execFile)(DLOG, ["login", "--plaintext", "--issuer", issuer, "--client-id", "cli", ...options], {
      env: this.env,
    });
    onTestFinished(() => void running.child.kill());
    const confirmed = new Promise<string>((found) =>
      createInterface({ input: running.child.stderr as NodeJS.ReadableStream }).on("line", (line) => {
        const address = /open (\S+) and confirm/.exec(line)?.[1];
        if (address) found(address);
      }),
    ).then(confirm);
    return (await Promise.all([running, confirmed]))[0].stdout;
  }

  tokenFiles(): string[] {
    const all = readdirSync(this.home, { recursive: true, encoding: "utf8" });
    return all.filter((it) => it.endsWith(".json")).map((it) => join(this.home, it));
  }
}
