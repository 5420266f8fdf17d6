// Clusters with logins.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { button } from "./browser";
import type { Cluster } from "./cluster";

export const PASSWORD = "a long test password";
export const LISTENER = "SASL_PLAINTEXT://";

/** Returns the flags of a node with logins, whose administrator runs the commands of the cluster. */
export function secure(of: Cluster): string[] {
  const [admin, client] = [join(of.folder, "admin"), join(of.folder, "client.properties")];
  writeFileSync(admin, `admin:${PASSWORD}\n`, { mode: 0o600 });
  writeFileSync(
    client,
    `security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=${PASSWORD}\n`,
    { mode: 0o600 },
  );
  of.clientFlags = ["--command-config", client];
  return [
    "--super-users",
    "User:admin",
    "--dlog-admin-file",
    admin,
    "--console-access",
    "open",
    "--broker-session-timeout-ms",
    "30000",
  ];
}

export async function logIn(page: Page, user: string, password = PASSWORD): Promise<void> {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await button(page, "Log in").click();
}
