// Requests to the node, and what their answers say about it: its clock, its release, and whether it is there.

import { signal } from "@preact/signals";
import { type Query, queryText } from "../lib/address";
import type { ApiError } from "./types";

/** The time limit of a request that only reads. */
const READ_TIMEOUT_MS = 5000;
/** The time limit of a change or a download. The node gives up earlier. */
const LONG_TIMEOUT_MS = 40_000;

/** Whether the last request got no answer from the node. */
export const isLost = signal(false);
/** Whether a node with another version of the page has answered. */
export const isOutdated = signal(false);
/** Whether the node has asked for a login. */
export const needsLogin = signal(false);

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
    return ["lost", "busy", "unavailable", "starting", "stopping"].includes(this.code);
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

async function send(method: string, path: string, options: Options): Promise<ArrayBuffer> {
  const timeout = AbortSignal.timeout(options.timeoutMs ?? READ_TIMEOUT_MS);
  const hasBody = options.body !== undefined;
  let answer: Response | undefined;
  let body: ArrayBuffer | undefined;
  try {
    answer = await fetch(apiAddress(path, options.query), {
      method,
      headers: hasBody ? { "content-type": "application/json" } : {},
      body: hasBody ? JSON.stringify(options.body) : null,
      signal: options.signal ? AbortSignal.any([options.signal, timeout]) : timeout,
    });
    body = await answer.arrayBuffer();
  } catch {
    options.signal?.throwIfAborted();
  }
  // An answer without the time comes from a proxy whose node is down, or from a release without a console.
  const time = answer?.headers.get("dlog-time");
  isLost.value = !body || !time;
  if (!answer || !body || !time) throw new Failure({ error: "lost", message: "the node did not answer", help: "" });
  clockOffsetMs = Number(time) - Date.now();
  const version = answer.headers.get("dlog-page") ?? "";
  pageVersion ??= version;
  if (version !== pageVersion) isOutdated.value = true;
  if (answer.ok) return body;
  const failure = new Failure(parsed(body));
  if (answer.status === 401) needsLogin.value = true;
  throw failure;
}

/** Sends a request that changes nothing. It is a POST if it has a body. */
export async function read<T>(path: string, options: Options = {}): Promise<T> {
  return parsed(await send(options.body === undefined ? "GET" : "POST", path, options));
}

/** As `read`, but `undefined` for a resource that does not exist. */
export async function readIfExists<T>(path: string, query?: Query): Promise<T | undefined> {
  try {
    return await read<T>(path, { query });
  } catch (error) {
    if (Failure.of(error).code === "not_found") return undefined;
    throw error;
  }
}

export function readFile(path: string, query: Query): Promise<ArrayBuffer> {
  return send("GET", path, { query, timeoutMs: LONG_TIMEOUT_MS });
}

export async function change<T = null>(method: string, path: string, options: Options = {}): Promise<T> {
  return parsed(await send(method, path, { timeoutMs: LONG_TIMEOUT_MS, ...options }));
}
