// Sign-on, `dlog login` and client credentials against a mock provider, on three nodes behind a load balancer.

import { randomUUID } from "node:crypto";
import { chmodSync, readdirSync, readFileSync, statSync } from "node:fs";
import type { ServerResponse } from "node:http";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from "vitest";
import { button, check, go, open, rows, shows } from "./browser";
import { api, Cluster, request, reserve } from "./cluster";
import { type Behaviour, Provider, status } from "./provider";
import { LISTENER, logIn, secure } from "./secured";
import { CLIENT_SECRET, Laptop, listsTopics, SIGN_IN, Teams } from "./teams";

const provider = new Provider();
const teams = new Teams(await reserve());

beforeAll(async () => {
  await provider.start();
  await teams.start(provider.issuer, JSON.stringify(provider.keys()));
});
beforeEach(() => {
  [provider.behaviour, provider.grants, provider.visits] = [{}, [], []];
});
afterAll(async () => {
  provider.stop();
  await teams.stop();
});

async function signIn(): Promise<Page> {
  await teams.balance();
  const page = await open(`${teams.url}#/topics`);
  await button(page, SIGN_IN).click();
  await listsTopics(page, ["orders"]);
  return page;
}

function cookies(answer: Response): { cookie: string } {
  return {
    cookie: answer.headers
      .getSetCookie()
      .map((it) => it.split(";")[0])
      .join("; "),
  };
}

/** Begins a sign-on at one node. The result ends it at another one. */
async function attempt(page = "/"): Promise<(query?: object, headers?: Record<string, string>) => Promise<Response>> {
  const begun = await request(teams.node(1), "POST", "sign-on", { page });
  const back = await fetch((await begun.json()).url, { redirect: "manual" });
  const given = Object.fromEntries(new URL(back.headers.get("location") ?? "").searchParams);
  return (query = {}, headers = cookies(begun)) =>
    fetch(`${teams.node(2).url}api/v1/signed-on?${new URLSearchParams({ ...given, ...query })}`, { headers, redirect: "manual" });
}

/** Follows all redirects of a sign-on at one node. Returns the cookies that a browser would then have. */
async function signOnAt(node = teams.node(1)): Promise<{ cookie: string }> {
  const begun = await request(node, "POST", "sign-on", { page: "/" });
  let [url, session] = [(await begun.json()).url as string, { cookie: "" }];
  while (url.startsWith(provider.issuer)) {
    const { search } = new URL((await fetch(url, { redirect: "manual" })).headers.get("location") ?? "");
    const answer = await fetch(`${node.url}api/v1/signed-on${search}`, { headers: cookies(begun), redirect: "manual" });
    if (answer.status !== 303) throw new Error(await answer.text());
    if (cookies(answer).cookie) session = cookies(answer);
    url = answer.headers.get("location") ?? "";
  }
  return session;
}

/** Renews a session as if it had expired. */
function renew({ cookie }: { cookie: string }): Promise<Response> {
  const renewal = cookie.split("; ").find((it) => it.includes(".renewal=")) ?? "";
  return request(teams.node(2), "PUT", "sign-on", { page: "" }, { cookie: renewal });
}

async function groupsOf(session: { cookie: string }, node = teams.node(2)): Promise<string[]> {
  return (await (await request(node, "GET", "session", undefined, session)).json()).groups;
}

async function isRefused(answer: Response, cause: string): Promise<void> {
  expect(await answer.text()).toContain(cause);
  expect([answer.status, cookies(answer).cookie]).toEqual([400, ""]);
}

test("a person with 200 groups returns to the page, sees the rules, and follows changes at the provider", async () => {
  provider.behaviour.claims = { groups: ["shop", ...Array.from({ length: 199 }, () => randomUUID())] };
  const page = await signIn();
  const second = await page.context().newPage();
  await second.goto(`${teams.url}#/access/permissions`);
  await shows(second, "You are in 200 groups");
  await second.getByLabel("Name of the resource").fill("orders");
  await button(second, "Check").click();
  await shows(second, /Allowed by .*Group:shop/);
  await check(second, "rights");
  expect(
    (await page.context().cookies()).filter((it) => !it.httpOnly || provider.secrets.some((secret) => it.value.includes(secret))),
  ).toEqual([]);

  provider.behaviour.claims = { groups: ["shop", "finance", "guests"] };
  await listsTopics(page, ["invoices"]);
  await shows(second, "You are in 3 groups");
  expect(await second.getByLabel("Name of the resource").inputValue()).toBe("orders");
  expect(provider.grants).not.toContain("invalid_grant");
  await second.close();

  provider.behaviour.token = (response) =>
    response.writeHead(400).end('{"error":"invalid_grant","error_description":"User disabled"}');
  await shows(page, /signed out.*User disabled/s);
  await check(page, "sign-on");
});

test("without a refresh token the browser asks the provider again, and logging out ends that", async () => {
  provider.behaviour.answer = { refresh_token: undefined };
  const page = await signIn();
  const end = async () => (await page.context().cookies()).find((it) => !it.name.includes("."))?.expires ?? NaN;
  const firstEnd = await end();
  provider.behaviour = { claims: { groups: undefined }, userInfo: { groups: "finance" } };
  await listsTopics(page, ["invoices"]);
  expect(await end(), "the 8 hours do not begin again").toBeLessThan(firstEnd + 3);
  await button(page, "Log out").click();
  await shows(page, SIGN_IN);
  expect((await page.context().cookies()).filter((it) => !it.name.endsWith(".browser"))).toEqual([]);
});

test("the scope groups is requested, also in renewals, unless the provider refuses it", async () => {
  provider.behaviour.groupsScope = "required";
  const session = await signOnAt();
  expect(await groupsOf(session)).toEqual(["shop"]);
  expect(await groupsOf(cookies(await renew(session)))).toEqual(["shop"]);
  expect(provider.visits.map((it) => it.prompt)).toEqual([undefined]);
  provider.behaviour.groupsScope = "invalid";
  expect(await groupsOf(await signOnAt())).toEqual(["shop"]);
  expect(provider.visits.at(-1)?.scope).toBe("openid profile email");
});

test("a strict provider is asked for consent, which the person may decline", async () => {
  const requests = () => provider.visits.splice(0).map((it) => [it.scope?.includes("offline_access"), it.prompt].join(" "));
  provider.behaviour.consent = "given";
  expect((await renew(await signOnAt(teams.node(3)))).status).toBe(204);
  expect(requests()).toEqual(["false ", "true ", "true consent"]);
  provider.behaviour.consent = "declined";
  const session = await signOnAt(teams.node(3));
  expect(requests()).toEqual(["true ", "true consent"]);
  expect(await groupsOf(session)).toEqual(["shop"]);
  expect((await (await renew(session)).json()).url).not.toContain("prompt");
  const keys = (response: ServerResponse) => response.end(JSON.stringify(provider.keys()));
  provider.behaviour = { consent: "given", next: { "/keys": [keys, status(503, { "retry-after": "60" })] } };
  expect(await groupsOf(await signOnAt(teams.node(3))), "the first session outlasts a failed second visit").toEqual(["shop"]);
});

test("temporary failures of the provider end no session", async () => {
  provider.behaviour.next = { "/token": [status(503)], "/keys": [(response) => response.destroy()] };
  const session = await signOnAt();
  provider.behaviour.next = { "/token": [status(429), status(503)], "/keys": [status(429, { "retry-after": "60" })] };
  const postponed = await renew(session);
  expect([postponed.status, (await postponed.json()).error]).toEqual([503, "provider_unavailable"]);
  expect((await request(teams.node(2), "GET", "session", undefined, cookies(postponed))).status).toBe(401);
  expect(await groupsOf(cookies(await renew(cookies(postponed))))).toEqual(["shop"]);
  expect(provider.grants).toEqual(["authorization_code", "refresh_token", "refresh_token"]);
});

test("UserInfo may be signed, and its failure matters only if something depends on it", async () => {
  const signed = (claims: object, signer = provider) => {
    const token = signer.token({ aud: "console", groups: ["finance"], ...claims });
    provider.behaviour = { claims: { groups: undefined }, next: { "/userinfo": [(response) => response.end(token)] } };
  };
  signed({});
  const session = await signOnAt();
  expect(await groupsOf(session)).toEqual(["finance"]);
  signed({}, new Provider());
  await expect(signOnAt()).rejects.toThrow("valid signature");
  signed({ aud: "other" });
  await expect(signOnAt()).rejects.toThrow("for another client");
  provider.behaviour.next = { "/userinfo": [status(401), status(401), status(401)] };
  await expect(signOnAt()).rejects.toThrow("add them to the ID token");

  const deny = "--deny Group:guests --operation all --topic orders".split(" ");
  await teams.run(["acl", "remove", "--yes", ...deny]);
  onTestFinished(async () => void (await teams.run(["acl", "add", ...deny])));
  expect(await groupsOf(await signOnAt())).toEqual([]);
  expect((await renew(session)).status, "a session does not lose its groups").toBe(503);
});

test("configured scopes are sent unchanged, and discovery may have its own URL", async () => {
  const cluster = new Cluster();
  onTestFinished(() => cluster.stop());
  const flags = [
    `--console-url=${teams.url}`,
    `--console-oidc-issuer=${provider.issuer}/public`,
    `--console-oidc-discovery-url=${provider.issuer}/moved?policy=a`,
    "--console-oidc-client-id=console",
    `--console-oidc-client-secret-file=${join(teams.folder, "secret")}`,
    "--console-oidc-scopes=profile,email",
  ];
  const node = await cluster.add([...secure(cluster), ...teams.tokenFlags, ...flags], { listener: LISTENER });
  const { url } = await (await request(node, "POST", "sign-on", { page: "" })).json();
  expect(new URL(url).searchParams.get("scope")).toBe("openid profile email");
});

test("the console shows a DENY for a group, and offers no ALLOW against it", async () => {
  const guest = { authorization: `Bearer ${provider.token({ sub: "guest", groups: ["shop", "guests"] })}` };
  expect((await request(teams.node(2), "GET", "topics/orders", undefined, guest)).ok).toBe(false);
  expect(await teams.run(["acl", "denied"])).toMatch(/^# a DENY blocks .*User:sso-guest.*--deny=Group:guests/m);
  const page = await open(`${teams.node(1).url}#/access/acls`);
  await logIn(page, "admin");
  await shows(page, "Group:guests");
  await go(page, "#/access/denials");
  const row = rows(page, "Denials").filter({ hasText: "sso-guest" }).first();
  await shows(row, /DENY ALL .*Group:guests/);
  expect(await button(row, "Allow…").isDisabled()).toBe(true);
  await check(page, "denied-by");
});

test("a page survives a short outage of the provider, and a password works during a long one", async () => {
  const page = await signIn();
  const down = status(503, { "retry-after": "60" });
  provider.behaviour.token = down;
  await shows(page, "The identity provider is unavailable");
  provider.behaviour = { claims: { groups: ["finance"] } };
  await listsTopics(page, ["invoices"]);
  expect(provider.visits).toHaveLength(1);

  provider.behaviour.token = down;
  await shows(page, "The identity provider is unavailable");
  await page.evaluate("{ const now = Date.now; Date.now = () => now() + 30_000; }");
  await shows(page, /signed out.*log in with a password/s);
  expect((await page.context().cookies()).filter((it) => it.name.endsWith(".renewal"))).toEqual([]);
  await logIn(page, "admin");
  await shows(page, "Log out");
  await go(page, "#/access");
  await shows(page, "You are logged in as admin");
});

test("end-sessions also ends the renewals", async () => {
  const session = cookies(await (await attempt())());
  expect((await request(teams.node(3), "PUT", "sign-on", { page: "" }, session)).status).toBe(204);
  const unfinished = await attempt();
  await teams.run(["user", "end-sessions"]);
  await isRefused(await unfinished(), "the state");
  for (const node of teams.nodes) {
    expect((await request(node, "GET", "session", undefined, session)).status).toBe(401);
    expect(await (await request(node, "PUT", "sign-on", { page: "" }, session)).text()).toContain("the session has ended");
  }
});

test.each<[string, Behaviour]>([
  ["its issuer is `other`", { claims: { iss: "other" } }],
  ["its audience is", { claims: { aud: "dlog" } }],
  ["another client", { claims: { aud: ["console", "x"], azp: "x" } }],
  ["further audiences", { claims: { aud: ["console", "x"] } }],
  ["lacks the parameter iss", { omitsIssuerParameter: true }],
  ["its nonce", { claims: { nonce: "other" } }],
  ["its nonce", { claims: { nonce: undefined } }],
  ["has expired; compare the clocks", { claims: { exp: 1 } }],
  ["not valid yet; compare the clocks", { claims: { iat: 4e9 } }],
  ["cut off its groups", { claims: { groups: undefined, _claim_names: { groups: "src1" } } }],
  ["the limit is 1000", { claims: { groups: Array.from({ length: 1001 }, (_, at) => `${at}`) } }],
  ["another subject", { claims: { groups: undefined }, userInfo: { sub: "18" } }],
  ["its signature is wrong", { answer: { id_token: new Provider().token({}) } }],
  ["contains no id_token", { answer: { id_token: undefined } }],
  ["not a JSON object", { token: (response) => response.end("<html>") }],
  ["responded with 307", { token: (response) => response.writeHead(307, { location: "/token" }).end() }],
  ["more than 1048576 bytes", { token: (response) => response.end(" ".repeat(20 << 20)) }],
  ["no complete response arrived within 5s", { token: (response) => response.write("{") }],
])("a wrong answer gives no session: %s", async (cause, behaviour) => {
  provider.behaviour = behaviour;
  await isRefused(await (await attempt())(), cause);
});

test("an ID token may have further audiences if it was issued to the console", async () => {
  provider.behaviour.claims = { aud: ["x", "console"], azp: "console" };
  expect(await groupsOf(await signOnAt())).toEqual(["shop"]);
});

test("a code counts once, and only with its state in its browser", async () => {
  const finish = await attempt();
  const otherBrowser = cookies(await request(teams.node(1), "POST", "sign-on", { page: "" }));
  await isRefused(await finish({}, {}), "no cookie for the state");
  await isRefused(await finish({}, otherBrowser), "the state is not that of");
  await isRefused(await finish({ state: "x" }), "the state is not that of");
  await isRefused(await finish({ iss: "other" }), "another issuer");
  await isRefused(await finish({ error: "access_denied", error_description: "<b>no" }), "access_denied: &lt;b>no");
  expect((await finish()).status).toBe(303);
  await expect.poll(() => readFileSync(`${teams.node(2).folder}.log`, "utf8")).toMatch(/console_login.*sso-17.*ada.*sign-on/);
  await isRefused(await finish(), "the code was already used");
  await check(await open(`${teams.node(1).url}api/v1/signed-on`), "sign-on-failed");
});

test("the person returns to the console, whatever the page is", async () => {
  for (const page of ["//other.example", "https://other.example/", "/a\r\nlocation: /b", "/ü", "x".repeat(50_000)]) {
    const answer = await (await attempt(page))();
    expect(answer.headers.get("location")?.split("#")[0]).toBe(teams.url);
  }
});

test("a node passes on all groups of a session, and the audit log names the person", async () => {
  const groups = ["shop", ...Array.from({ length: 999 }, (_, at) => `${at}`.padEnd(100, "x"))];
  const session = cookies(await request(teams.node(1), "POST", "session", { token: provider.token({ groups }) }));
  const records = [0, 1, 2].map((partition) => ({ partition, value: "v" }));
  await api(teams.node(2), "topics/orders/records", { records }, session);
  expect((await request(teams.node(2), "POST", "topics/invoices/records", { records }, session)).status).toBe(403);
  await expect
    .poll(() => readFileSync(`${teams.node(2).folder}.log`, "utf8"))
    .toMatch(/records_written.*User:sso-17.*person\W+ada/);
  const cut = await request(teams.node(1), "POST", "session", { token: provider.token({ hasgroups: true }) });
  expect(await cut.text()).toContain("cut off its groups");
});

test("dlog login keeps a private token, and its commands renew it one at a time", async () => {
  const laptop = new Laptop(teams);
  provider.behaviour.answer = { expires_in: 0 };
  const confirm = async (address: string) => {
    await expect.poll(() => provider.grants).toContain("authorization_pending");
    await fetch(address);
  };
  expect(await laptop.logIn(provider.issuer, confirm)).toBe("User:sso-17 (ada)\nGroup:shop\n");
  provider.behaviour.claims = { groups: "finance" };
  for (const rule of await Promise.all([1, 2, 3, 4].map(() => laptop.run("whoami read invoices"))))
    expect(rule).toContain("Group:finance");
  await expect(laptop.run(`whoami -b ${teams.node(2).kafka}`)).rejects.toThrow();
  const [file = ""] = laptop.tokenFiles();
  expect(statSync(file).mode & 0o777).toBe(0o600);
  chmodSync(file, 0o644);
  await expect(laptop.run("whoami")).rejects.toThrow("other users have access");
  await laptop.run("logout");
  expect(laptop.tokenFiles()).toEqual([]);
  await expect(laptop.run(`login --plaintext --client-id cli --issuer ${provider.issuer}/other`)).rejects.toThrow(
    "reports another issuer",
  );
});

test("dlog login requests groups and an audience, and commands retry a renewal", async () => {
  const laptop = new Laptop(teams);
  provider.behaviour = { groupsScope: "required", answer: { expires_in: 0 }, next: { "/moved": [status(503)] } };
  const options = ["--audience", "dlog", "--discovery-url", `${provider.issuer}/moved`];
  expect(await laptop.logIn(`${provider.issuer}/public`, fetch, ...options)).toContain("Group:shop");
  expect(provider.visits).toMatchObject([{ audience: "dlog", code_challenge_method: "S256" }]);
  provider.behaviour.next = { "/token": [status(503), status(429)] };
  expect(await laptop.run("whoami")).toContain("Group:shop");

  provider.behaviour = { groupsScope: "invalid" };
  await laptop.logIn(provider.issuer, fetch);
  expect(provider.visits.at(-1)?.scope).toBe("openid profile email offline_access");
});

test("another cluster at the address of a login gets no token", async () => {
  const [first, second] = [new Cluster(), new Cluster()];
  for (const cluster of [first, second]) onTestFinished(() => cluster.stop());
  const node = await first.add([...secure(first), ...teams.tokenFlags], { listener: LISTENER });
  const laptop = new Laptop(first);
  await laptop.logIn(provider.issuer, fetch);
  await node.kill();
  await second.add([...secure(second), ...teams.tokenFlags], { listener: LISTENER, ports: node.ports });
  await expect(laptop.run("whoami")).rejects.toThrow("another cluster now uses this address");
});

test("commands and mirrors read client credentials in the forms of Java and librdkafka", async () => {
  const common = `bootstrap.servers=${teams.bootstrap()}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=${provider.issuer}/token\n`;
  const whoami = (rest: string) => teams.shell(`dlog whoami --command-config ${teams.file("source.properties", common + rest)}`);
  const own = (prefix: string) => `${prefix}.id=app\n${prefix}.secret=${CLIENT_SECRET}\nsasl.oauthbearer.scope=finance`;
  await expect(whoami('sasl.jaas.config=M required clientId="app" clientSecret="wrong";')).rejects.toThrow("invalid_client");
  for (const rest of [
    `sasl.jaas.config=M required clientId="app" clientSecret="${CLIENT_SECRET}" scope="finance" extension_pool="p";`,
    `sasl.oauthbearer.token.endpoint.url=file:${teams.file("token", provider.token({ groups: "finance" }))}`,
    own("sasl.oauthbearer.client.credentials.client"),
    own("sasl.oauthbearer.client"),
  ])
    expect(await whoami(rest)).toContain("Group:finance");

  const client = `${own("sasl.oauthbearer.client")}\nsasl.login.read.timeout.ms=1000\n`;
  provider.behaviour.next = { "/token": [status(503), status(429), () => {}] };
  expect(await whoami(client)).toContain("Group:finance");
  provider.behaviour.next = { "/token": [() => {}] };
  await expect(whoami(`${client}sasl.login.retry.backoff.max.ms=500`)).rejects.toThrow("arrived within 1s");

  const target = new Cluster();
  onTestFinished(() => target.stop());
  await target.add(["--dlog-mirror-dir", teams.folder]);
  await teams.produce("invoices", [{ value: "copied" }]);
  await target.run(["mirror", "create", "old", "--source", "source", "--topics", "invoices"]);
  await expect.poll(() => target.run(["consume", "invoices", "--from", "beginning"])).toContain("copied");
});

test("neither the logs nor the metadata have a token, a code or the secret", () => {
  expect(provider.secrets.length).toBeGreaterThan(0);
  for (const name of readdirSync(teams.folder, { recursive: true, encoding: "utf8" })) {
    const path = join(teams.folder, name);
    if (!/^node\d(\.log|\/raft\/)/.test(name) || !statSync(path, { throwIfNoEntry: false })?.isFile()) continue;
    const content = readFileSync(path);
    expect(
      [CLIENT_SECRET, ...provider.secrets].filter((it) => content.includes(it)),
      name,
    ).toEqual([]);
  }
});
