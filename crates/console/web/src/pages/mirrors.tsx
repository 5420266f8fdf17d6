// The mirrors: the progress of their topics, their pause, and the checks before a cut-over.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read } from "../api/client";
import { usePlan } from "../api/plan";
import { usePoll } from "../api/poll";
import type { CutoverPlan, MirroredTopic, MirrorList, MirrorRow } from "../api/types";
import { dlog, session, useView } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, durationText, listed, whole } from "../lib/format";
import { type Change, ChangeDialog, Dialog, lacks, noController } from "../parts/dialog";
import { Action, Failed, Head, Panel, Warning } from "../parts/layout";
import { type Column, Table } from "../parts/table";
import { Flag, Name, Num } from "../parts/values";

function State({ of }: { of: MirroredTopic }): JSX.Element {
  if (of.late_records !== "0") return <Flag isBad>{counted(of.late_records, "late record")} at the source</Flag>;
  if (of.state === "stopped") return <Flag isBad>stopped</Flag>;
  return of.obstacles.length > 0 ? <Flag>waiting</Flag> : <span>{of.state}</span>;
}

const COLUMNS: Column<MirroredTopic>[] = [
  {
    title: "Topic",
    class: "title",
    cell: ({ name }) => (
      <a class="open" href={topicHref(name)} title={name}>
        {name}
      </a>
    ),
  },
  { title: "State", cell: (it) => <State of={it} /> },
  { title: "Partitions", class: "number minor", cell: (it) => <Num of={it.partitions} /> },
  { title: "Lag", class: "number", cell: (it) => it.state !== "done" && <Num of={it.lag_records} /> },
  { title: "Behind", class: "number minor", cell: (it) => it.lag_ms != null && durationText(it.lag_ms) },
];

function Obstacles({ mirror }: { mirror: MirrorRow }): JSX.Element {
  const lines = mirror.topics.flatMap(({ name, obstacles }) =>
    obstacles.map(({ partitions, partition_count, reason }) => {
      const names = partitions.map((index) => `${name}-${index}`);
      return `${listed(names, partition_count)}: ${reason}.`;
    }),
  );
  for (const { name, obstacles, obstacle_count } of mirror.topics) {
    if (obstacle_count > obstacles.length)
      lines.push(`${name}: ${counted(obstacle_count - obstacles.length, "more cause")}, which dlog mirror status lists.`);
  }
  lines.push(...mirror.problems.map((line) => `${line}.`));
  if (mirror.failure) lines.push(`The last cut-over has failed: ${mirror.failure}.`);
  return (
    <>
      {lines.map((line) => (
        <Warning key={line}>
          <bdi>{line}</bdi>
        </Warning>
      ))}
    </>
  );
}

function Summary({ mirror }: { mirror: MirrorRow }): JSX.Element {
  const { topics, topic_count, done_count, groups, offsets_age_ms: age } = mirror;
  return (
    <footer class="dim">
      {whole(done_count)} of {counted(topic_count, "topic")} cut over.
      {topics.length < topic_count && ` The table and the warnings cover the ${topics.length} most urgent ones.`}
      {age != null && ` The offsets of ${counted(groups, "group")} were copied ${durationText(age)} ago.`}
    </footer>
  );
}

function Mirror({ mirror }: { mirror: MirrorRow }): JSX.Element {
  const [dialog, setDialog] = useState<"pause" | "resume" | "check">();
  const blocked = lacks(session.value?.missing_rights, "ALTER", "cluster") ?? noController();
  const canResume = mirror.is_paused || mirror.topics.some((it) => it.state === "stopped");
  const action = (opens: typeof dialog, text: string): JSX.Element => (
    <Action blocked={blocked} onClick={() => setDialog(opens)}>
      {text}
    </Action>
  );
  const title = (
    <>
      <Name of={mirror.name} /> from <Name of={mirror.source} /> {mirror.is_paused && <Flag>paused</Flag>}
    </>
  );
  const tools = (
    <>
      {!mirror.is_paused && action("pause", "Pause…")}
      {canResume && action("resume", "Resume…")}
      {mirror.done_count < mirror.topic_count && action("check", "Check the cut-over…")}
    </>
  );
  const close = (): void => setDialog(undefined);
  return (
    <>
      <Obstacles mirror={mirror} />
      <Panel title={title} tools={tools}>
        <Table
          label={`Topics of ${mirror.name}`}
          columns={COLUMNS}
          rows={mirror.topics}
          rowKey={(it) => it.name}
          empty="No topic."
        />
        <Summary mirror={mirror} />
      </Panel>
      {dialog === "check" && <CheckDialog name={mirror.name} onClose={close} />}
      {dialog && dialog !== "check" && <PauseDialog name={mirror.name} isPause={dialog === "pause"} onClose={close} />}
    </>
  );
}

export function MirrorsPage(): JSX.Element {
  useView("Mirrors", dlog("mirror status"));
  const { data, failure } = usePoll<MirrorList>("mirrors");
  const count = data?.mirrors.length;
  return (
    <>
      <Head
        title={count === undefined ? "Mirrors" : count === 0 ? "No mirror." : `${counted(count, "mirror")}.`}
        facts="A mirror copies topics from another cluster with their offsets. Producers are refused until the cut-over."
      />
      <Failed action="Cannot list the mirrors" failure={failure} />
      {data?.mirrors.map((it) => (
        <Mirror key={it.name} mirror={it} />
      ))}
    </>
  );
}

function PauseDialog({ name, isPause, onClose }: { name: string; isPause: boolean; onClose: () => void }): JSX.Element {
  const prepare = (): Change => ({
    send: () => change("POST", "mirror/pause", { body: { name, is_paused: isPause } }),
    isMade: async () => (await read<MirrorList>("mirrors")).mirrors.some((it) => it.name === name && it.is_paused === isPause),
    done: () => (isPause ? "The mirror is paused." : "The mirror has resumed."),
  });
  const verb = isPause ? "Pause" : "Resume";
  const command = (): string | undefined => dlog(`mirror ${verb.toLowerCase()}`, [name]);
  return (
    <ChangeDialog title={`${verb} the mirror`} submit={verb} prepare={prepare} command={command} onClose={onClose}>
      <p>
        {isPause
          ? "The mirror sends no more requests to the source. It misses the records that the source deletes meanwhile."
          : "The mirror continues at the end of each partition. Stopped partitions are compared with the source again."}
      </p>
    </ChangeDialog>
  );
}

function CheckDialog({ name, onClose }: { name: string; onClose: () => void }): JSX.Element {
  const { plan, failure } = usePlan(
    (signal) => change<CutoverPlan>("POST", "mirror/cutover/plan", { body: { name }, signal }),
    [name],
  );
  const notes = plan?.notes.map((line) => `${line}.`) ?? [];
  if (plan?.missing_access) {
    notes.push(
      `This cluster lacks ${whole(plan.missing_access)} of the users, ACLs and quotas of the source. The dry run prints their commands.`,
    );
  }
  return (
    <Dialog title="Checks before the cut-over" onClose={onClose}>
      <div>
        <Failed action="Cannot check the cut-over" failure={failure} />
        {!plan && !failure && <p class="dim">Querying the source…</p>}
        {plan && (
          <p class="note">
            The cut-over of {counted(plan.topic_count, "topic")} {plan.refusals.length > 0 ? "cannot" : "can"} begin.
          </p>
        )}
        {plan?.refusals.map((line) => (
          <Warning key={line}>
            <bdi>{line}.</bdi>
          </Warning>
        ))}
        {notes.map((line) => (
          <p key={line} class="note">
            <bdi>{line}</bdi>
          </p>
        ))}
        <p class="well">
          <code>{dlog("mirror cutover", [name], { "--dry-run": true })}</code>
        </p>
      </div>
    </Dialog>
  );
}
