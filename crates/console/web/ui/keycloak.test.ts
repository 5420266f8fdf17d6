// Two people of different groups at a real provider: in the console, on the command line, and with Java and librdkafka.

import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { button, open, shows } from "./browser";
import { IS_FULL, reserve } from "./cluster";
import { changeUser, startKeycloak } from "./keycloak";
import { javaCommand, pythonCommand } from "./programs";
import { PASSWORD } from "./secured";
import { Laptop, listsTopics, SIGN_IN, Teams } from "./teams";

describe.runIf(IS_FULL)("Keycloak", () => {
  let teams: Teams;
  let issuer: string;

  beforeAll(async () => {
    teams = new Teams(await reserve());
    issuer = await startKeycloak(teams);
    await teams.start(issuer, await (await fetch(`${issuer}/protocol/openid-connect/certs`)).text());
  });
  afterAll(() => teams.stop());

  /** Signs a person in to the console, and then on the command line. */
  async function signIn(person: string, topic: string): Promise<[Page, Laptop]> {
    await teams.balance();
    const [page, laptop] = [await open(`${teams.url}#/topics`), new Laptop(teams)];
    await button(page, SIGN_IN).click();
    await page.locator("#username").fill(person);
    await page.locator("#password").fill(PASSWORD);
    await page.locator("#kc-login").click();
    await listsTopics(page, [topic]);
    const confirm = async (address: string) => {
      const tab = await page.context().newPage();
      await tab.goto(address);
      await button(tab, "Yes").click();
    };
    expect(await laptop.logIn(issuer, confirm)).toContain(`User:sso-id-${person} (${person})`);
    return [page, laptop];
  }

  test.each([
    ["ada", "orders"],
    ["bob", "invoices"],
  ])("%s sees only %s", async (person, topic) => {
    const commands = [
      [...(await javaCommand()), "ui/clients/Topics.java"],
      [...(await pythonCommand()), "ui/clients/topics.py"],
    ];
    const [, laptop] = await signIn(person, topic);
    for (const command of commands) {
      expect((await laptop.run("topic list")).match(/orders|invoices/g)).toEqual([topic]);
      const token = atob(JSON.parse(readFileSync(laptop.tokenFiles()[0] ?? "", "utf8")).token.value);
      const { stdout } = teams.spawn([...command, teams.bootstrap(), teams.file("token", token)]);
      expect(await text(stdout as NodeJS.ReadableStream), command.at(-1)).toBe(`${topic}\n`);
    }
  });

  test("a removed group and a removed person lose their access", async () => {
    const [page, laptop] = await signIn("bob", "invoices");
    await changeUser(issuer, "PUT", "id-bob/groups/shop");
    await changeUser(issuer, "DELETE", "id-bob/groups/finance");
    await listsTopics(page, ["orders"]);
    await expect.poll(() => laptop.run("whoami"), { interval: 1000 }).toMatch(/\)\nGroup:shop\n$/);
    await changeUser(issuer, "DELETE", "id-bob");
    await shows(page, /signed out.*invalid_grant/s);
    await expect.poll(() => laptop.run("whoami").catch(String), { interval: 1000 }).toContain("run dlog login again");
  });

  test("a command uses client credentials", async () => {
    const file = `security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=${issuer}/protocol/openid-connect/token
sasl.jaas.config=M required clientId="app" clientSecret="app-secret";`;
    expect(await new Laptop(teams).run(`whoami --command-config ${teams.file("app.properties", file)}`)).toContain(
      "Group:finance",
    );
  });
});
