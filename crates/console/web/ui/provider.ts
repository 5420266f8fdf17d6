// A mock of an identity provider, for the answers that no real one gives. It accepts each code and each refresh token once.

import { createHash, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { CLIENT_SECRET } from "./teams";

export interface Behaviour {
  /** Claims of all tokens, which replace the usual ones. */
  claims?: object;
  /** Fields of the token endpoint's answers. */
  answer?: object;
  userInfo?: object;
  /** Answers in place of the token endpoint. */
  token?: (response: ServerResponse) => unknown;
  /** Responses that replace those of the next requests for a path. */
  next?: Record<string, ((response: ServerResponse) => unknown)[]>;
  /** Whether tokens contain groups only for the scope `groups`, as at Dex, or that scope is an error. */
  groupsScope?: "required" | "invalid";
  /** Whether a refresh token requires `offline_access` and `prompt=consent`, and how the person responds. */
  consent?: "given" | "declined";
  omitsIssuerParameter?: boolean;
}

/** A response with this status and no body. */
export function status(code: number, headers: Record<string, string> = {}): (response: ServerResponse) => unknown {
  return (response) => response.writeHead(code, headers).end();
}

function hasScope(form: Form, scope: string): boolean {
  return (form.scope ?? "").split(" ").includes(scope);
}

type Form = Record<string, string | undefined>;

export class Provider {
  behaviour: Behaviour = {};
  /** All codes and tokens so far. */
  readonly secrets: string[] = [];
  /** The `grant_type` or the error of each answer of the token endpoint. */
  grants: string[] = [];
  /** The parameters of each request to an authorization endpoint. */
  visits: Form[] = [];
  issuer = "";
  private readonly key = generateKeyPairSync("rsa", { modulusLength: 2048 });
  /** The first request of each code and refresh token that is still valid. */
  private readonly unused = new Map<string | undefined, Form>();
  private readonly server = createServer((request, response) => this.answer(request, response));

  async start(): Promise<void> {
    await once(this.server.listen(0, "127.0.0.1"), "listening");
    this.issuer = `http://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  stop(): void {
    this.server.close().closeAllConnections();
  }

  keys(): object {
    return { keys: [this.key.publicKey.export({ format: "jwk" })] };
  }

  token(claims: object): string {
    const iat = Math.floor(Date.now() / 1000);
    const usual = { iss: this.issuer, aud: "dlog", sub: "17", preferred_username: "ada", groups: ["shop"], iat, exp: iat + 600 };
    const parts = [{ alg: "RS256" }, { ...usual, ...claims, ...this.behaviour.claims }];
    const signed = parts.map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".");
    const signature = sign("sha256", Buffer.from(signed), this.key.privateKey).toString("base64url");
    this.secrets.push(signature);
    return `${signed}.${signature}`;
  }

  private issue(first: Form): string {
    const secret = randomUUID();
    this.unused.set(secret, first);
    this.secrets.push(secret);
    return secret;
  }

  private async answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { issuer } = this;
    const url = new URL(request.url ?? "", issuer);
    const form: Form = Object.fromEntries(new URLSearchParams(url.search || (await text(request))));
    const json = (body: object): unknown => response.writeHead("error" in body ? 400 : 200).end(JSON.stringify(body));
    const replacement = this.behaviour.next?.[url.pathname]?.shift();
    if (replacement) return replacement(response);
    switch (url.pathname) {
      case "/authorization": {
        const error = this.authorize(form);
        const query = new URLSearchParams({ state: form.state ?? "", ...(error ? { error } : { code: this.issue(form) }) });
        if (!this.behaviour.omitsIssuerParameter) query.set("iss", issuer);
        return response.writeHead(302, { location: `${form.redirect_uri}?${query}` }).end();
      }
      case "/token": {
        if (this.behaviour.token) return this.behaviour.token(response);
        const answer = this.redeem(form, Buffer.from(request.headers.authorization?.slice(6) ?? "", "base64").toString());
        this.grants.push(answer.error ?? form.grant_type ?? "");
        return json(answer);
      }
      case "/device_authorization": {
        const error = this.authorize(form);
        if (error) return json({ error });
        return json({ device_code: "device", user_code: "ABCD", verification_url: `${issuer}/confirm`, interval: 1 });
      }
      case "/confirm":
        this.unused.set("device", this.visits.at(-1) ?? {});
        return json({});
      case "/keys":
        return json(this.keys());
      case "/userinfo":
        return json({ sub: "17", ...this.behaviour.userInfo });
      default: {
        const endpoints = ["authorization", "token", "userinfo", "device_authorization"].map((it) => [
          `${it}_endpoint`,
          `${issuer}/${it}`,
        ]);
        return json({
          // This issuer has no discovery document of its own.
          issuer: url.pathname === "/moved" ? `${issuer}/public` : issuer,
          jwks_uri: `${issuer}/keys`,
          scopes_supported: ["openid", "groups", "offline_access"],
          authorization_response_iss_parameter_supported: true,
          ...Object.fromEntries(endpoints),
        });
      }
    }
  }

  /** Returns the error of an authorization request, if it fails. */
  private authorize(form: Form): string | undefined {
    this.visits.push(form);
    if (this.behaviour.groupsScope === "invalid" && hasScope(form, "groups")) return "invalid_scope";
    return this.behaviour.consent === "declined" && form.prompt === "consent" ? "access_denied" : undefined;
  }

  private redeem(form: Form, client: string): Form {
    if (form.grant_type === "client_credentials")
      return client === `app:${CLIENT_SECRET}`
        ? { access_token: this.token({ sub: "app", groups: form.scope }) }
        : { error: "invalid_client" };
    if (form.client_id !== "cli" && client !== `console:${encodeURIComponent(CLIENT_SECRET)}`) return { error: "invalid_client" };
    const grant = form.code ?? form.refresh_token ?? form.device_code;
    const first = this.unused.get(grant);
    this.unused.delete(grant);
    if (!first)
      return { error: form.device_code ? "authorization_pending" : "invalid_grant", error_description: `${grant} is unknown` };
    const challenge = createHash("sha256")
      .update(form.code_verifier ?? "")
      .digest("base64url");
    if (!form.refresh_token && (challenge !== first.code_challenge || form.redirect_uri !== first.redirect_uri))
      return { error: "invalid_request" };
    const { groupsScope, consent } = this.behaviour;
    const hasGroups = groupsScope !== "required" || hasScope(form.refresh_token ? form : first, "groups");
    const claims = hasGroups ? {} : { groups: undefined };
    const isOffline = !consent || form.refresh_token || (hasScope(first, "offline_access") && first.prompt === "consent");
    return {
      access_token: this.token(claims),
      id_token: this.token({ ...claims, aud: "console", nonce: first.nonce }),
      refresh_token: isOffline ? this.issue({}) : undefined,
      ...this.behaviour.answer,
    };
  }
}
