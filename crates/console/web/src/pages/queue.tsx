// The records of a share group by their state, and the settings of its queue.

import type { JSX } from "preact";
import type { BlockingRecord, QueueSummary } from "../api/types";
import { topicHref } from "../lib/address";
import { counted, whole } from "../lib/format";
import { Panel } from "../parts/layout";
import { Flag, Name, Num, SettingValue } from "../parts/values";

/** The parts of the waiting records that no member can fetch. */
function heldText({ not_due, behind_key }: QueueSummary): string {
  const parts = [not_due !== "0" && `${whole(not_due)} not due`, behind_key !== "0" && `${whole(behind_key)} behind their key`];
  return parts.map((part) => (part ? ` · ${part}` : "")).join("");
}

function Dead({ group, queue }: { group: string; queue: QueueSummary }): JSX.Element {
  const { letters, letter_topic: topic, letter_topic_records: records } = queue;
  return (
    <>
      <Num of={letters} /> <span class="dim">waiting to be dead-lettered</span>
      {topic != null && (
        <>
          {" · "}
          <a
            class="underlined"
            href={topicHref(topic, "records", { "header.__dlq.errors.group": group })}
            title="Show this group's dead letters"
          >
            {records == null ? "dead letters" : counted(records, "dead letter")} in <Name of={topic} />
          </a>
        </>
      )}
    </>
  );
}

function Blocker({ record }: { record: BlockingRecord }): JSX.Element {
  const { topic, partition, offset, key, is_key_hex, behind, detail } = record;
  const query = { partitions: partition, offset, order: "oldest", record: `${partition}/${offset}` };
  const filter = behind === "0" ? {} : { [is_key_hex ? "key.hex" : "key"]: key };
  return (
    <>
      <dt>{behind === "0" ? "Oldest" : "Blocked by"}</dt>
      <dd class="name">
        <bdi>{detail}</bdi>{" "}
        <a class="underlined" href={topicHref(topic, "records", { ...query, ...filter })}>
          Show the record
        </a>
      </dd>
    </>
  );
}

export function QueueRecords({ group, queue }: { group: string; queue: QueueSummary }): JSX.Element {
  return (
    <Panel title="Queue">
      <dl class="facts item">
        <dt>Waiting</dt>
        <dd>
          <Num of={queue.waiting} />
          <span class="dim">{heldText(queue)}</span>
        </dd>
        <dt>Locked</dt>
        <dd>
          <Num of={queue.locked} />
        </dd>
        <dt>Dead</dt>
        <dd>
          <Dead group={group} queue={queue} />
        </dd>
        {queue.blocker && <Blocker record={queue.blocker} />}
      </dl>
      {queue.inactive_letter_topic != null && (
        <p class="item">
          <Flag>
            No dead letters go to <Name of={queue.inactive_letter_topic} />.
          </Flag>{" "}
          An older release has stored that name. Set <code>errors.deadletterqueue.topic.name</code> again.
        </p>
      )}
      {queue.unknown_partitions > 0 && (
        <footer class="dim">The states in {counted(queue.unknown_partitions, "partition")} are unknown.</footer>
      )}
    </Panel>
  );
}

export function QueueSettings({ queue: { settings } }: { queue: QueueSummary }): JSX.Element {
  return (
    <Panel title="Settings of the queue">
      {settings.map(({ name, value }) => (
        <p key={name} class="item row">
          <span class="grow dim name">{name}</span>
          <bdi class="name">{value === "" ? <span class="faint">none</span> : <SettingValue name={name} value={value} />}</bdi>
        </p>
      ))}
      <footer class="dim">
        {settings.length === 0
          ? "Viewing the settings requires DESCRIBE_CONFIGS on the group."
          : "The command dlog group config GROUP --set NAME=VALUE changes them."}
      </footer>
    </Panel>
  );
}
