// The frame that the lists of the access page share.

import type { ComponentChildren, JSX } from "preact";
import { type Polled, usePoll } from "../../api/poll";
import type { Page } from "../../api/types";
import { address, session } from "../../frame/state";
import { lacks, noController } from "../../parts/dialog";
import { Failed, Panel } from "../../parts/layout";
import { FilterInput, Pager } from "../../parts/table";

const PAGE_ROWS = 200;
const INTERVAL_MS = 5000;

export function useList<T>(path: string): Polled<T> {
  const { filter, after } = address.value.query;
  return usePoll<T>(path, { filter, after }, INTERVAL_MS);
}

/** The reason why a change that needs this right on the cluster cannot be made now. */
export function blockedBy(operation: string): string | undefined {
  return lacks(session.value?.missing_rights, operation, "cluster") ?? noController();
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
      <Panel tools={[<FilterInput key="filter" label={`Filter ${what}`} />, <span key="room" class="grow" />, tools]}>
        {data && children}
        {data && <Pager page={data.page} size={PAGE_ROWS} />}
      </Panel>
    </>
  );
}
