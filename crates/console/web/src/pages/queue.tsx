// The records of a share group by their state, and the settings of its queue.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Failure, read, topicPath } from "../api/client";
import { type Polled, useOnce, usePoll } from "../api/poll";
import type { BlockingRecord, LetterTopic, QueueSummary, RedriveBacklog, TopicDetails } from "../api/types";
import { topicHref } from "../lib/address";
import { counted, whole } from "../lib/format";
import { Panel } from "../parts/layout";
import { Flag, Name, Num, SettingValue } from "../parts/values";

/** Each count reads the dead-letter topic. */
const BACKLOG_INTERVAL_MS = 10_000;

/** The parts of the waiting records. */
function waitingText({ waiting, ready, not_due, behind_key }: QueueSummary): string {
  const rest = ready == null ? 0 : Number(waiting) - Number(ready) - Number(not_due) - Number(behind_key);
  const parts = [
    ready != null && waiting !== "0" && `${whole(ready)} ready`,
    not_due !== "0" && `${whole(not_due)} not due`,
    behind_key !== "0" && `${whole(behind_key)} behind their key`,
    rest > 0 && `${whole(rest)} beyond the window`,
  ];
  return parts.map((part) => (part ? ` · ${part}` : "")).join("");
}

/** The counts of a group's dead letters. They are not requested without READ on the topic, or again after a rejection. */
function useBacklog(group: string, { topic, records }: LetterTopic): Polled<RedriveBacklog> {
  const hasRecords = Number(records) > 0;
  const details = useOnce(
    async () => (hasRecords ? read<TopicDetails>(topicPath(topic), { query: { limit: 0 } }) : undefined),
    [hasRecords],
  ).data;
  const [rejection, setRejection] = useState<Failure>();
  const isReadable = details && !details.missing_rights.includes("READ") && !rejection;
  const backlog = usePoll<RedriveBacklog>(
    isReadable ? topicPath(topic, "/redrive/backlog") : undefined,
    { group },
    BACKLOG_INTERVAL_MS,
  );
  useEffect(() => setRejection(backlog.failure?.code === "forbidden" ? backlog.failure : undefined), [backlog.failure]);
  return hasRecords ? backlog : {};
}

function DeadLetters({ group, of }: { group: string; of: LetterTopic }): JSX.Element {
  const { data, failure } = useBacklog(group, of);
  if (of.records == null) {
    return (
      <p class="dim">
        Dead letters go to <Name of={of.topic} />, which is unavailable or does not exist yet.
      </p>
    );
  }
  const backlog = failure ? undefined : data;
  const bound = backlog?.is_complete ? "" : "at least ";
  const count = backlog ? bound + counted(backlog.unsent, "dead letter") : of.records === "0" ? "0 dead letters" : "dead letters";
  const notes = [
    backlog && backlog.already_sent > 0 && `${bound}${whole(backlog.already_sent)} more sent back`,
    backlog && !backlog.is_complete && "only a part of the topic was counted",
    !backlog && Number(of.records) > 0 && `at most ${whole(of.records)}, counting other groups' and those sent back`,
    failure?.message,
  ];
  return (
    <p>
      <a
        class="underlined"
        href={topicHref(of.topic, "records", { "header.__dlq.errors.group": group })}
        title="Show this group's dead letters, including those sent back"
      >
        {count} in <Name of={of.topic} />
      </a>
      <span class="dim">{notes.map((note) => (note ? ` · ${note}` : "")).join("")}</span>
    </p>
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
          <span class="dim">{waitingText(queue)}</span>
        </dd>
        <dt>Locked</dt>
        <dd>
          <Num of={queue.locked} />
        </dd>
        <dt>Dead</dt>
        <dd>
          <Num of={queue.letters} /> <span class="dim">waiting to be dead-lettered</span>
          {queue.letter_topics.map((it) => (
            <DeadLetters key={it.topic} group={group} of={it} />
          ))}
        </dd>
        {queue.blocker && <Blocker record={queue.blocker} />}
      </dl>
      {queue.discards && (
        <p class="item">
          <Flag>Failed jobs are discarded,</Flag> because the group has no dead-letter topic.
        </p>
      )}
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
