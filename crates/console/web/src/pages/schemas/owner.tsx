// Another registry may own the topic `_schemas`. This one then only reads it.

import type { JSX } from "preact";
import type { SubjectList } from "../../api/registry";
import { dlog } from "../../frame/state";
import { Warning } from "../../parts/layout";

/** The reason why no schema can be changed. */
export function notOwned(list: SubjectList | undefined): string | undefined {
  return list?.owner === "other" ? "Another registry owns the schemas" : undefined;
}

export function OtherOwner({ list }: { list: SubjectList | undefined }): JSX.Element | null {
  if (!notOwned(list)) return null;
  return (
    <Warning>
      Another registry writes the topic _schemas, so changes are refused here. To take over, point its clients at this cluster and
      run <code>{dlog("schema adopt")}</code>.
    </Warning>
  );
}
