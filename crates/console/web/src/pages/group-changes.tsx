// The dialogs that delete a group, or one of its offsets.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, readIfExists } from "../api/client";
import { usePlan } from "../api/plan";
import type { GroupDetails, Move, OffsetRow } from "../api/types";
import { dlog, goTo } from "../frame/state";
import { counted, listed } from "../lib/format";
import { partitionsOf } from "../lib/shell";
import { type Change, ChangeDialog } from "../parts/dialog";
import { Failed, Warning } from "../parts/layout";
import { lagRecordsText, Name, Num } from "../parts/values";
import { planOf, toSide } from "./reset";

/** The topics that the dialog names. */
const NAMED = 5;

export function DeleteGroupDialog({ group, onClose }: { group: GroupDetails; onClose: () => void }): JSX.Element {
  const { id, member_count: members } = group;
  const [conflicts, setConflicts] = useState(0);
  const current = (): Promise<GroupDetails | undefined> => readIfExists("group", { id, limit: 0 });
  // Members commit offsets when they stop, so the plan is made again then.
  const { plan, failure } = usePlan(current, [members > 0, conflicts]);
  const prepare = (): Change => ({
    send: () => change("DELETE", "group", { query: { id, version: plan?.version } }),
    isMade: async () => !(await current()),
    done: () => {
      goTo("#/groups");
      return `The group ${id} is deleted.`;
    },
  });
  return (
    <ChangeDialog
      title="Delete the group"
      submit="Delete"
      isDangerous
      isBlocked={!plan || members > 0}
      prepare={prepare}
      command={() => (members > 0 ? undefined : dlog("group delete", [id]))}
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Failed action="Cannot compute the plan" failure={failure} />
      {plan && (
        <p>
          This deletes{" "}
          <b>
            <Name of={id} />
          </b>{" "}
          with its offsets in {counted(plan.page.total, "partition")}
          {plan.topics.length > 0 && ` of ${listed(plan.topics.slice(0, NAMED), plan.topics.length)}`}.
          {plan.lag && ` It has ${lagRecordsText(plan.lag, "unread record")}.`} A new consumer of this group starts according to
          auto.offset.reset.
        </p>
      )}
      {members > 0 && (
        <Warning>The group has {counted(members, "member")}. Stop its consumers; the button then becomes active.</Warning>
      )}
    </ChangeDialog>
  );
}

export function DeleteOffsetDialog({ id, row, onClose }: { id: string; row: OffsetRow; onClose: () => void }): JSX.Element {
  const { topic, partition } = row;
  const [conflicts, setConflicts] = useState(0);
  const current = async (): Promise<Move[]> => (await planOf(id, toSide([{ topic, partition }], "to"))).moves;
  const { plan: moves, failure } = usePlan(current, [conflicts]);
  const committed = moves?.[0]?.from;
  const prepare = (): Change => ({
    send: () => change("POST", "group/offsets", { query: { id }, body: { moves } }),
    // A group ends with its last offset.
    isMade: async () => !(await readIfExists("group", { id, limit: 0 })) || (await current())[0]?.from == null,
    done: () => `The offset ${committed} of ${topic} · ${partition} is deleted.`,
  });
  return (
    <ChangeDialog
      title="Delete the offset"
      submit="Delete"
      isDangerous
      isBlocked={committed == null}
      prepare={prepare}
      command={() =>
        committed == null ? undefined : dlog("group delete-offsets", [id], { "--topic": partitionsOf(topic, [partition]) })
      }
      onConflict={() => setConflicts(conflicts + 1)}
      onClose={onClose}
    >
      <Failed action="Cannot compute the plan" failure={failure} />
      {moves && committed == null && <p>The group has no offset there any more.</p>}
      {committed != null && (
        <p>
          This deletes the offset{" "}
          <b>
            <Num of={committed} />
          </b>{" "}
          in {topic} · {partition}. The next consumer starts according to auto.offset.reset.
        </p>
      )}
    </ChangeDialog>
  );
}
