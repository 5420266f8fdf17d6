// The state that all pages share: the address, the node, the choices of the user, and the command of the view.

import { computed, effect, type Signal, signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { apiAddress } from "../api/client";
import type { Overview, Session } from "../api/types";
import { href, parseAddress, type Query } from "../lib/address";
import { commandLine, type Flags } from "../lib/shell";
import { visible } from "../lib/visible";

export const address = signal(parseAddress(location.hash));
addEventListener("hashchange", () => {
  address.value = parseAddress(location.hash);
});

/** Changes parameters of the address. With `replace`, the browser's Back button skips the old address. */
export function setQuery(changes: Query, replace = false): void {
  const { path, query } = address.peek();
  const target = href(path, { ...query, ...changes });
  history[replace ? "replaceState" : "pushState"](null, "", target);
  address.value = parseAddress(target);
}

export const session = signal<Session | undefined>(undefined);
export const overview = signal<Overview | undefined>(undefined);

/** The nodes whose release has no console. */
export const olderNodes = computed(() =>
  (overview.value?.nodes ?? []).filter((node) => node.contact === "older_release").map((node) => node.id),
);

/** Reads the browser's storage, which its settings may forbid. */
export function stored(key: string): string | null {
  try {
    return localStorage.getItem(`dlog.${key}`);
  } catch {
    return null;
  }
}

/** Returns whether the browser has kept the value. */
export function store(key: string, value: string): boolean {
  try {
    localStorage.setItem(`dlog.${key}`, value);
    return true;
  } catch {
    return false;
  }
}

function choice<T extends string>(key: string, values: [T, ...T[]]): Signal<T> {
  const chosen = signal(values.find((value) => value === stored(key)) ?? values[0]);
  effect(() => void store(key, chosen.value));
  return chosen;
}

export const theme = choice("theme", ["system", "light", "dark"]);
export const letterKeys = choice("keys", ["on", "off"]);
export const historySpan = choice("span", ["hour", "day"]);
export const zoneChoice = choice("zone", ["utc", "local"]);
export const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
export const zone = computed(() => (zoneChoice.value === "utc" ? "UTC" : LOCAL_ZONE));

effect(() => {
  document.documentElement.dataset.theme = theme.value;
});

/** A `dlog` command for this cluster. */
export function dlog(words: string, names: string[] = [], flags: Flags = {}): string | undefined {
  const { bootstrap, user, person } = session.value ?? {};
  const broker = bootstrap && bootstrap !== "127.0.0.1:9092" ? bootstrap : undefined;
  return commandLine(`dlog ${words}`, names, {
    ...flags,
    "-b": broker,
    // A person with a token uses `dlog login`.
    "--command-config": user && !person ? "client.properties" : undefined,
  });
}

/** The request of a view that has no `dlog` command. */
export function curl(path: string, body?: unknown): string | undefined {
  const url = new URL(apiAddress(path), location.href).href;
  const { user, person } = session.value ?? {};
  return commandLine("curl", [url], {
    "--json": body ? JSON.stringify(body) : undefined,
    "-u": user && !person ? user : undefined,
    // A person with a token has no password.
    "--oauth2-bearer": person ? "TOKEN" : undefined,
  });
}

/** The command that shows the same as the page. */
export const command = signal<string | undefined>(undefined);

/** Sets the title of the tab and the command of a view. */
export function useView(title: string, line: string | undefined): void {
  useEffect(() => {
    document.title = `${visible(title)} · dlog`;
    command.value = line;
  }, [title, line]);
}

/** The result of the last change, until the next page. */
export const notice = signal<string | undefined>(undefined);
addEventListener("hashchange", (event) => {
  // A change that leads to another page sets its notice just before.
  if (!event.newURL.endsWith(destination)) notice.value = undefined;
  destination = "none";
  openDialog.value = undefined;
});
let destination = "none";

/** Opens the page that follows a change. */
export function goTo(target: string): void {
  destination = target;
  location.hash = target;
}

/** The dialog of the frame that is open. */
export const openDialog = signal<"search" | "more" | undefined>(undefined);
