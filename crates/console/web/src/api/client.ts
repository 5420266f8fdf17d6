// Requests to the node, and what their answers say about it: its clock, its release, and whether it is there.

import { signal } from "@preact/signals";
import { type Query, queryText } from "../lib/address";
import { transfer } from "../lib/transfer";
import type { ApiError, SignOnStart } from "./types";

/** The limit of silence in a request that only reads. */
const READ_TIMEOUT_MS = 5000;
/** The limit of silence in a change or a download. The node gives up earlier. */
const LONG_TIMEOUT_MS = 40_000;
/** How long renewals may fail at the identity provider before the page signs out. */
const PROVIDER_OUTAGE_MS = 30_000;

/** The codes of `Failure` for the registry's errors, by `error_code` or else by the HTTP status. */
const REGISTRY_ERRORS: Record<number, string> = { 403: "forbidden", 404: "not_found", 503: "unavailable", 50002: "uncertain" };

/** Whether the last request got no answer from the node. */
export const isLost = signal(false);
/** Whether a node with another version of the page has answered. */
export const isOutdated = signal(false);
/** Whether the node has asked for a login. */
export const needsLogin = signal(false);
/** The reason why the session of a sign-on has ended. */
export const sessionEnd = signal<Failure>();

let renewing: Promise<boolean> | undefined;
let providerDownSinceMs: number | undefined;
let clockOffsetMs = 0;
let pageVersion: string | undefined;

/** The time of the node, Unix ms. The clock of the browser may be wrong. */
export function now(): number {
  return Date.now() + clockOffsetMs;
}

/** A request has failed. The code `lost` means that the node did not answer. */
export class Failure extends Error {
  constructor(readonly details: ApiError) {
    super(details.message);
  }

  get code(): string {
    return this.details.error;
  }

  /** Whether the same request may succeed later. */
  get isTemporary(): boolean {
    return ["lost", "busy", "quota", "unavailable", "provider_unavailable", "starting", "stopping"].includes(this.code);
  }

  static of(error: unknown): Failure {
    if (error instanceof Failure) return error;
    return new Failure({ error: "invalid", message: error instanceof Error ? error.message : String(error), help: "" });
  }
}

export interface Options {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal;
  timeoutMs?: number;
}

/** The address of a resource, relative to the page. */
export function apiAddress(path: string, query?: Query): string {
  return `api/v1/${path}${queryText(query)}`;
}

export function topicPath(name: string, rest = ""): string {
  return `topics/${encodeURIComponent(name)}${rest}`;
}

function parsed<T>(body: ArrayBuffer): T {
  return JSON.parse(new TextDecoder().decode(body) || "null");
}

/** Any other answer comes from a proxy whose node is down, or from a release without a console. */
function isFromNode({ headers }: Response): boolean {
  return headers.has("dlog-time") || Boolean(headers.get("content-type")?.includes("schemaregistry"));
}

function noteClockAndRelease({ headers }: Response): void {
  const time = headers.get("dlog-time");
  if (!time) return;
  clockOffsetMs = Number(time) - Date.now();
  const version = headers.get("dlog-page") ?? "";
  pageVersion ??= version;
  if (version !== pageVersion) isOutdated.value = true;
}

function failureOf(status: number, body: ArrayBuffer): Failure {
  const details = parsed<ApiError | { error_code: number; message: string }>(body);
  if ("error" in details) return new Failure(details);
  const error = REGISTRY_ERRORS[details.error_code] ?? REGISTRY_ERRORS[status] ?? "invalid";
  return new Failure({ error, message: details.message, help: "" });
}

async function exchange(method: string, path: string, options: Options): Promise<[Response, ArrayBuffer]> {
  const hasBody = options.body !== undefined;
  let answer: Response | undefined;
  let body: ArrayBuffer | undefined;
  try {
    const request: RequestInit = {
      method,
      headers: hasBody ? { "content-type": "application/json" } : {},
      body: hasBody ? JSON.stringify(options.body) : null,
      signal: options.signal,
    };
    [answer, body] = await transfer(apiAddress(path, options.query), request, options.timeoutMs ?? READ_TIMEOUT_MS);
  } catch {
    options.signal?.throwIfAborted();
  }
  if (!answer || !body || !isFromNode(answer)) {
    isLost.value = true;
    throw new Failure({ error: "lost", message: "the node did not respond", help: "" });
  }
  isLost.value = false;
  noteClockAndRelease(answer);
  return [answer, body];
}

/** Goes to the identity provider, which sends the browser back to this page. */
export async function signOn(): Promise<void> {
  const { url } = await change<SignOnStart>("POST", "sign-on", { body: { page: location.hash.slice(1) } });
  location.assign(url);
}

/** Changes the cookies in one tab at a time. A provider may accept each refresh token only once, and no renewal may undo a logout. */
export function withSessionLock<T>(work: () => Promise<T>): Promise<T> {
  return navigator.locks?.request("dlog-session", work) ?? work();
}

/** Renews the session of a sign-on. Returns whether that has worked. */
async function renew(): Promise<boolean> {
  const options = { body: { page: location.hash.slice(1) }, timeoutMs: LONG_TIMEOUT_MS };
  const [answer, body] = await withSessionLock(() => exchange("PUT", "sign-on", options));
  if (answer.ok) providerDownSinceMs = undefined;
  if (answer.status === 204) return true;
  if (answer.ok) {
    location.assign(parsed<SignOnStart>(body).url);
    return false;
  }
  const failure = failureOf(answer.status, body);
  if (failure.code === "provider_unavailable") {
    providerDownSinceMs ??= Date.now();
    if (Date.now() - providerDownSinceMs < PROVIDER_OUTAGE_MS) throw failure;
    // Otherwise a reload would resume a session that the page shows as ended.
    await withSessionLock(() => exchange("DELETE", "session", {}));
  } else if (failure.isTemporary) throw failure;
  if (failure.code !== "no_login") sessionEnd.value = failure;
  return false;
}

async function send(method: string, path: string, options: Options): Promise<ArrayBuffer> {
  let [answer, body] = await exchange(method, path, options);
  // The errors of the registry do not tell an expired session from a missing one.
  if (answer.status === 401 && (failureOf(401, body).code === "expired" || path.startsWith("registry/"))) {
    renewing ??= renew().finally(() => (renewing = undefined));
    if (await renewing) [answer, body] = await exchange(method, path, options);
  }
  if (answer.ok) return body;
  if (answer.status === 401) needsLogin.value = true;
  throw failureOf(answer.status, body);
}

/** Sends a request that changes nothing. It is a POST if it has a body. */
export async function read<T>(path: string, options: Options = {}): Promise<T> {
  return parsed(await send(options.body === undefined ? "GET" : "POST", path, options));
}

/** As `read`, but `undefined` for a resource that does not exist. */
export async function readIfExists<T>(path: string, query?: Query, body?: unknown): Promise<T | undefined> {
  try {
    return await read<T>(path, { query, body });
  } catch (error) {
    if (Failure.of(error).code === "not_found") return undefined;
    throw error;
  }
}

/** As `read`, for an answer that stays as it is. */
export function readFile(path: string, query: Query, body?: unknown): Promise<ArrayBuffer> {
  return send(body === undefined ? "GET" : "POST", path, { query, body, timeoutMs: LONG_TIMEOUT_MS });
}

export async function change<T = null>(method: string, path: string, options: Options = {}): Promise<T> {
  return parsed(await send(method, path, { timeoutMs: LONG_TIMEOUT_MS, ...options }));
}
