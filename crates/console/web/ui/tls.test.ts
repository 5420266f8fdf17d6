// The console over TLS, with a password and with a token.

import { generateKeyPairSync, sign } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { button, check, go, open, rows, shows } from "./browser";
import { Cluster } from "./cluster";

const cluster = new Cluster();
const files = join(cluster.folder, "tls");
const provider = generateKeyPairSync("ed25519");
afterAll(() => cluster.stop());

function token(user: string, seconds: number, key = provider.privateKey): string {
  const claims = { sub: user, iss: "provider", aud: "dlog", exp: Math.ceil(Date.now() / 1000) + seconds };
  const text = [{ alg: "EdDSA", kid: "one" }, claims]
    .map((it) => Buffer.from(JSON.stringify(it)).toString("base64url"))
    .join(".");
  return `${text}.${sign(null, Buffer.from(text), key).toString("base64url")}`;
}

/** The browser does not know the authority of the cluster. */
function openPage(): Promise<Page> {
  return open(cluster.node(1).url.replace("http:", "https:"), { ignoreHTTPSErrors: true });
}

async function logInWithToken(page: Page, text: string): Promise<void> {
  await button(page, "Token").click();
  await page.locator("input[name=token]").fill(text);
  await button(page, "Log in").click();
}

beforeAll(async () => {
  await cluster.shell(`dlog cluster secure '${files}'`);
  const keys = join(cluster.folder, "keys.json");
  writeFileSync(keys, JSON.stringify({ keys: [{ ...provider.publicKey.export({ format: "jwk" }), kid: "one", alg: "EdDSA" }] }));
  const flags = [
    ["--config", join(files, "node", "dlog.toml")],
    ["--sasl-enabled-mechanisms", "SCRAM-SHA-512,OAUTHBEARER"],
    ["--sasl-oauthbearer-jwks-endpoint-url", pathToFileURL(keys).href],
    ["--sasl-oauthbearer-expected-issuer", "provider"],
    ["--sasl-oauthbearer-expected-audience", "dlog"],
    ["--sasl-oauthbearer-clock-skew-seconds", "0"],
  ];
  await cluster.add(flags.flat(), { listener: "SASL_SSL://", ports: { http: "tls://127.0.0.1:0" } });
  cluster.clientFlags = ["--command-config", join(files, "client.properties")];
  for (const topic of ["orders", "payments"]) await cluster.produce(topic, [{ value: `one of the ${topic}` }]);
  await cluster.run(["acl", "add", "--allow", "ann", "--operation", "read", "--topic", "orders"]);
});

test("a password begins a session whose cookie needs TLS", async () => {
  const [user = "", password = ""] = readFileSync(join(files, "node", "admin"), "utf8")
    .trim()
    .split(":");
  const page = await openPage();
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await button(page, "Log in").click();
  await shows(page.locator(".top"), user);
  expect(await page.context().cookies()).toMatchObject([{ secure: true, httpOnly: true, sameSite: "Strict" }]);
  await go(page, "#/topics/payments");
  await shows(rows(page, "Records"), "one of the payments");
});

test("a token begins a session with the rights of its user, and the session ends with it", async () => {
  const page = await openPage();
  await logInWithToken(page, token("admin", 600, generateKeyPairSync("ed25519").privateKey));
  await shows(page, "The login failed");
  await check(page, "login-token");
  await logInWithToken(page, token("ann", 600));
  await shows(page.locator(".top"), "ann");
  await go(page, "#/topics");
  await shows(rows(page, "Topics"), "orders");
  expect(await rows(page, "Topics").count()).toBe(1);
  await button(page, "Log out").click();
  await logInWithToken(page, token("ann", 8));
  await shows(page.locator(".top"), "ann");
  await shows(page.locator("h1"), "Log in");
});
