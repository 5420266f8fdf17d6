// Repeats a request while its page is visible.

import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import type { Query } from "../lib/address";
import { apiAddress, Failure, read } from "./client";

const INTERVAL_MS = 2000;

/** The number of lists that wait for their first answer. */
export const loading = signal(0);
const reloads = signal(0);

/** Lets all visible lists ask again, after a change. */
export function reloadAll(): void {
  reloads.value++;
}

export interface Polled<T> {
  /** The last answer. It stays while the node is away. */
  data?: T;
  /** The address that `data` came from. */
  source?: string;
  failure?: Failure;
}

/** Waits for a time, and then until the tab is visible. An abort ends the wait early. */
export async function pause(ms: number, stop: AbortSignal): Promise<void> {
  const until = (begin: (done: () => void, ended: AbortSignal) => void): Promise<void> => {
    const ended = new AbortController();
    return new Promise<void>((done) => {
      stop.addEventListener("abort", () => done(), { signal: ended.signal });
      begin(done, ended.signal);
    }).finally(() => ended.abort());
  };
  if (ms > 0 && !stop.aborted) await until((done) => setTimeout(done, ms));
  while (document.hidden && !stop.aborted) {
    await until((done, ended) => document.addEventListener("visibilitychange", done, { signal: ended }));
  }
}

/** The newest answer of a resource. Without a path, nothing is requested. */
export function usePoll<T>(path: string | undefined, query?: Query, intervalMs = INTERVAL_MS): Polled<T> {
  const [state, setState] = useState<Polled<T>>({});
  const source = path && apiAddress(path, query);
  useEffect(() => {
    if (!path) return;
    const stop = new AbortController();
    const ask = async (): Promise<void> => {
      try {
        setState({ data: await read<T>(path, { query, signal: stop.signal }), source });
      } catch (error) {
        const failure = Failure.of(error);
        if (!stop.signal.aborted) setState((last) => (failure.isTemporary ? { ...last, failure } : { failure }));
      }
    };
    void (async () => {
      loading.value = loading.peek() + 1;
      await ask();
      loading.value = loading.peek() - 1;
      for (;;) {
        await pause(intervalMs, stop.signal);
        if (stop.signal.aborted) return;
        await ask();
      }
    })();
    return () => stop.abort();
  }, [source, intervalMs, reloads.value]);
  return state;
}

/** The result of a request that is sent once for its inputs. It is repeated only after a temporary failure. */
export function useOnce<T>(request: () => Promise<T>, inputs: unknown[]): { data?: T; failure?: Failure } {
  const key = JSON.stringify(inputs);
  const [state, setState] = useState<{ key?: string; data?: T; failure?: Failure }>({});
  useEffect(() => {
    const stop = new AbortController();
    void (async () => {
      while (!stop.signal.aborted) {
        const result: { data?: T; failure?: Failure } = await request().then(
          (data) => ({ data }),
          (error) => ({ failure: Failure.of(error) }),
        );
        if (!stop.signal.aborted) setState({ key, ...result });
        if (!result.failure?.isTemporary) return;
        await pause(INTERVAL_MS, stop.signal);
      }
    })();
    return () => stop.abort();
  }, [key]);
  return state.key === key ? state : {};
}
