// The frame that lists with a filter share.

import type { ComponentChildren, JSX } from "preact";
import { read } from "../api/client";
import { type Polled, usePoll } from "../api/poll";
import type { Page } from "../api/types";
import { address } from "../frame/state";
import { Failed, Panel } from "./layout";
import { FilterInput, Pager } from "./table";

const PAGE_ROWS = 200;
const INTERVAL_MS = 5000;

export function useList<T>(path: string, intervalMs = INTERVAL_MS): Polled<T> {
  const { filter, after } = address.value.query;
  return usePoll<T>(path, { filter, after, limit: PAGE_ROWS }, intervalMs);
}

/** Reads the pages of a filtered list until `find` returns a row. */
export async function findInList<L extends { page: Page }, R>(
  path: string,
  filter: string | null | undefined,
  find: (list: L) => R | undefined,
): Promise<R | undefined> {
  for (let after: number | null | undefined = 0; after != null;) {
    const list: L = await read<L>(path, { query: { filter, after } });
    const row = find(list);
    if (row !== undefined) return row;
    after = list.page.next;
  }
  return undefined;
}

interface Props {
  /** The rows, in the plural. */
  what: string;
  list: Polled<{ page: Page }>;
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function List({ what, list: { data, failure }, tools, children }: Props): JSX.Element {
  return (
    <>
      <Failed action={`Cannot list the ${what}`} failure={failure} />
      <Panel tools={[<FilterInput key="filter" label={`Filter ${what}`} />, <span key="spacer" class="grow" />, tools]}>
        {data && children}
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
    </>
  );
}
