// Sends dead letters back to their source topics. The node does the work, with the code of `dlog topic redrive`.

import type { JSX } from "preact";
import { change, Failure, read, topicPath } from "../../api/client";
import type { RedriveReport, RedriveRequest, ShownRecord } from "../../api/types";
import { counted, listed, sentence } from "../../lib/format";
import type { Change } from "../../parts/dialog";
import { Warning } from "../../parts/layout";

/** Longer than the node's 25 s timeout. */
const PLAN_TIMEOUT_MS = 30_000;
/** The topics that the report of a success lists. */
const MAX_LISTED_TOPICS = 5;

export type Options = Omit<RedriveRequest, "dead_letters">;

export interface Plan {
  report: RedriveReport;
  /** Set if the history cannot be read. The report then includes dead letters that were already sent. */
  historyFailure?: Failure;
}

function requestOf(records: ShownRecord[], options: Options): RedriveRequest {
  return { dead_letters: records.map(({ partition, offset }) => ({ partition, offset })), ...options };
}

function readPlan(topic: string, body: RedriveRequest, signal?: AbortSignal): Promise<RedriveReport> {
  return read(topicPath(topic, "/redrive/plan"), { body, signal, timeoutMs: PLAN_TIMEOUT_MS });
}

export function planWith(topic: string, records: ShownRecord[], options: Options, stop: AbortSignal): Promise<RedriveReport> {
  return readPlan(topic, requestOf(records, options), stop);
}

export async function planRedrive(topic: string, records: ShownRecord[], stop: AbortSignal): Promise<Plan> {
  try {
    return { report: await planWith(topic, records, {}, stop) };
  } catch (error) {
    const historyFailure = Failure.of(error);
    if (historyFailure.isTemporary) throw error;
    return { report: await planWith(topic, records, { ignores_history: true }, stop), historyFailure };
  }
}

function summary({ sent, already_sent, failed, failures }: RedriveReport): string {
  const count = sent.reduce((sum, it) => sum + it.count, 0);
  const topics = sent.slice(0, MAX_LISTED_TOPICS).map((it) => it.topic);
  const sentences = [
    count > 0 ? `${counted(count, "record")} sent to ${listed(topics, sent.length)}.` : "No record was sent.",
    already_sent > 0 && `Already sent: ${counted(already_sent, "dead letter")}.`,
    failures[0] && `Not sent: ${counted(failed, "dead letter")}. ${sentence(failures[0].reason)}`,
  ];
  return sentences.filter(Boolean).join(" ");
}

/** `onDone` runs after a success. */
export function redrive(topic: string, records: ShownRecord[], options: Options, onDone: () => void): Change {
  const body = requestOf(records, options);
  let report: RedriveReport | undefined;
  return {
    send: async () => {
      report = await change<RedriveReport>("POST", topicPath(topic, "/redrive"), { body });
      if (report.sent.length === 0 && report.already_sent === 0) throw new Error(summary(report));
    },
    isMade: async () => {
      if (options.ignores_history) throw new Error("Only the history shows whether dead letters were sent.");
      const { sent, already_sent } = await readPlan(topic, body);
      return sent.length === 0 && already_sent > 0;
    },
    done: () => {
      onDone();
      return report ? summary(report) : "The dead letters were sent.";
    },
  };
}

export function PlanSummary({ report, historyFailure }: Plan): JSX.Element {
  const { sent, read_from_source, delay_removed, already_sent, without_source, failed, failures } = report;
  const unlisted = failures.reduce((rest, it) => rest - it.count, failed);
  return (
    <>
      <div class="well">
        {sent.map(({ topic, count }) => (
          <p key={topic}>
            {counted(count, "record")} to <b class="name">{topic}</b>
          </p>
        ))}
        {sent.length === 0 && <p>There is nothing to send back.</p>}
        {read_from_source > 0 && (
          <p class="dim">Read from the source offset: {counted(read_from_source, "record")} without a copy.</p>
        )}
        {delay_removed > 0 && <p class="dim">Sent without the invalid delay header: {counted(delay_removed, "record")}.</p>}
        {already_sent > 0 && <p class="dim">Already sent: {counted(already_sent, "dead letter")}.</p>}
      </div>
      {sent.length > 0 && <Warning>All other groups that read the source topic will read these records again.</Warning>}
      {without_source > 0 && (
        <Warning>This leaves out {counted(without_source, "record")} whose headers specify no source.</Warning>
      )}
      {failures.map(({ reason, count }) => (
        <Warning key={reason}>
          This leaves out {counted(count, "dead letter")}. <bdi>{sentence(reason)}</bdi>
        </Warning>
      ))}
      {unlisted > 0 && <Warning>This leaves out {counted(unlisted, "other dead letter")}.</Warning>}
      {historyFailure && (
        <Warning>
          You can send these dead letters only if you ignore the history, which can duplicate them.{" "}
          <bdi>{sentence(historyFailure.message)}</bdi>
        </Warning>
      )}
    </>
  );
}
