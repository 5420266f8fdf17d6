// A real Keycloak from Maven Central, with two people in different groups.

import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, vi } from "vitest";
import { reserve } from "./cluster";
import { TOOLS } from "./programs";
import { PASSWORD } from "./secured";
import { CLIENT_SECRET, type Teams } from "./teams";

const VERSION = "26.7.3";
const run = promisify(execFile);

function realm(consoleUrl: string): object {
  const mapper = (name: string, config: object): object => ({
    name,
    protocol: "openid-connect",
    protocolMapper: `oidc-${name}-mapper`,
    config: { "access.token.claim": "true", ...config },
  });
  const protocolMappers = [
    mapper("group-membership", { "claim.name": "groups", "full.path": "false", "id.token.claim": "true" }),
    mapper("audience", { "included.custom.audience": "dlog" }),
  ];
  const others = Array.from({ length: 199 }, (_, at) => `a-group-with-a-name-of-usual-size-${at}`);
  const person = (username: string, groups: string[]): object => ({
    id: `id-${username}`,
    username,
    groups,
    enabled: true,
    firstName: username,
    lastName: "Test",
    email: `${username}@company.example`,
    realmRoles: ["offline_access"],
    credentials: [{ type: "password", value: PASSWORD }],
  });
  return {
    realm: "company",
    enabled: true,
    revokeRefreshToken: true,
    accessTokenLifespan: 30,
    groups: ["shop", "finance", ...others].map((name) => ({ id: name.slice(-20), name })),
    users: [
      person("ada", ["shop", ...others]),
      person("bob", ["finance"]),
      {
        username: "service-account-app",
        serviceAccountClientId: "app",
        enabled: true,
        groups: ["finance"],
        clientRoles: { "realm-management": ["manage-users"] },
      },
    ],
    clients: [
      {
        clientId: "console",
        secret: CLIENT_SECRET,
        redirectUris: [`${consoleUrl}api/v1/signed-on`],
        attributes: { "pkce.code.challenge.method": "S256" },
      },
      { clientId: "cli", publicClient: true, attributes: { "oauth2.device.authorization.grant.enabled": "true" } },
      { clientId: "app", secret: "app-secret", serviceAccountsEnabled: true },
    ].map((client) => ({ ...client, protocolMappers })),
  };
}

/** Starts Keycloak, which ends with the cluster. Returns the issuer. */
export async function startKeycloak(teams: Teams): Promise<string> {
  const artifact = `org.keycloak:keycloak-quarkus-dist:${VERSION}:tar.gz`;
  await run("mvn", ["-q", "-B", "dependency:copy", `-Dartifact=${artifact}`, `-DoutputDirectory=${TOOLS}`], {
    cwd: teams.folder,
  });
  await run("tar", ["xf", `${TOOLS}/keycloak-quarkus-dist-${VERSION}.tar.gz`, "-C", teams.folder]);
  const home = join(teams.folder, `keycloak-${VERSION}`);
  mkdirSync(`${home}/data/import`, { recursive: true });
  writeFileSync(`${home}/data/import/company-realm.json`, JSON.stringify(realm(teams.url)));
  // For a browser, this name is another site than 127.0.0.1.
  const port = (await reserve()).split(":")[1];
  const issuer = `http://localhost:${port}/realms/company`;
  const flags = ["--import-realm", "--http-host=127.0.0.1", `--http-port=${port}`];
  teams.spawn(["env", "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1", `${home}/bin/kc.sh`, "start-dev", ...flags]).stdout?.resume();
  await vi.waitFor(async () => expect((await fetch(issuer)).ok).toBe(true), { timeout: 240_000, interval: 500 });
  return issuer;
}

/** Sends a request to the administration of users. */
export async function changeUser(issuer: string, method: string, path: string): Promise<void> {
  const body = new URLSearchParams({ grant_type: "client_credentials", client_id: "app", client_secret: "app-secret" });
  const { access_token } = await (await fetch(`${issuer}/protocol/openid-connect/token`, { method: "POST", body })).json();
  const url = `${issuer.replace("/realms/", "/admin/realms/")}/users/${path}`;
  expect((await fetch(url, { method, headers: { authorization: `Bearer ${access_token}` } })).status).toBe(204);
}
