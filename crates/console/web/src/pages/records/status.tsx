// Says what a query has read, what it has left out, and how to continue.

import type { ComponentChildren, JSX } from "preact";
import { now } from "../../api/client";
import type { Order, RecordAnswer, RecordQuery } from "../../api/types";
import { setQuery, zone } from "../../frame/state";
import { counted, sentence, whole } from "../../lib/format";
import { secondsText } from "../../lib/time";
import { Failed, Warning } from "../../parts/layout";
import { EncodedKeys } from "./key-index";
import { MAX_PARTITIONS, type Params } from "./query";
import { MAX_ROWS, type Reader, type Results } from "./reader";

/** A live tail that is further behind offers to jump to the end. */
const FAR_BEHIND = 2000;

const GAP_TEXTS = {
  deleted: "were deleted before they were read",
  too_large: "are in a batch that is too large to show (above 32 MiB)",
  unreadable: "cannot be decoded",
  undecoded: "include some that their schema does not decode, so only their bytes were searched",
  open_transaction: "are left out: they are in an open transaction, or behind one",
};

function progressText(answer: RecordAnswer, order: Order): string {
  const isHeldBack = answer.gaps.some((gap) => gap.reason === "open_transaction");
  if (order === "live" && isHeldBack && answer.remaining === "0") return "The tail waits for an open transaction.";
  if (order === "live")
    return Number(answer.remaining) > 0
      ? `The tail is ${counted(answer.remaining, "offset")} behind.`
      : "The tail is at the end.";
  if (answer.cursor === null && Number(answer.total) === 1) return "The only offset is read.";
  if (answer.cursor === null) return `All ${counted(answer.total, "offset")} are read.`;
  const done = String(BigInt(answer.total) - BigInt(answer.remaining));
  const time =
    answer.reached_ms &&
    `, ${order === "newest" ? "back" : "up"} to ${secondsText(Number(answer.reached_ms), zone.value, now())}`;
  return `${whole(done)} of ${counted(answer.total, "offset")} are read${time ?? ""}.`;
}

/** Explains the effect of the filter *Until time* while a query runs. */
function untilText({ order, until_ms }: RecordQuery, answer: RecordAnswer): string | undefined {
  if (!until_ms || answer.cursor === null) return undefined;
  if (order !== "live") return " Later offsets are read too, because timestamps can be out of order.";
  return Number(until_ms) <= now() ? " “Until time” has passed, so only records with an earlier timestamp appear." : undefined;
}

/** Everything that a query has left out, apart from the offsets that it has yet to read. */
export function Omissions({ results, query }: { results: Results; query: RecordQuery }): JSX.Element {
  const { gaps, answer } = results;
  const unavailable = gaps.filter((gap) => gap.reason === "unavailable");
  const [first] = unavailable;
  const others = unavailable.length > 1 ? ` and ${counted(unavailable.length - 1, "other")}` : "";
  return (
    <>
      {first && (
        <Warning>
          Partition {first.partition}
          {others} cannot be read now. {sentence(first.message ?? "")} Their records follow later.
        </Warning>
      )}
      {gaps.map(
        ({ partition, reason, from, to }) =>
          reason !== "unavailable" && (
            <Warning key={`${partition} ${reason} ${from}`}>
              Offsets {from} to {String(BigInt(to ?? 0) - 1n)} of partition {partition} {GAP_TEXTS[reason]}.
            </Warning>
          ),
      )}
      {results.hasMoreGaps && <Warning>The search has further gaps, which are not listed.</Warning>}
      {!query.partitions && Boolean(answer?.other_partitions) && (
        <Warning>Only {whole(MAX_PARTITIONS)} partitions are read; the filter “Partitions” chooses others.</Warning>
      )}
      {results.maySkipEncodedKeys && <EncodedKeys />}
    </>
  );
}

interface Props {
  reader: Reader;
  query: RecordQuery;
  params: Params;
  /** The progress of a search. */
  children: ComponentChildren;
}

export function Status({ reader, query, params, children }: Props): JSX.Element {
  const { answer, count, isReading } = reader;
  const { order = "newest" } = query;
  const isLive = order === "live";
  return (
    <>
      <div class="row status">
        <p class="grow dim">
          <b>{answer ? `${counted(count, "record")}${isLive ? " received" : ""}.` : isReading && "Reading…"}</b>{" "}
          {answer && progressText(answer, order)}
          {count > MAX_ROWS && ` The console keeps the last ${whole(MAX_ROWS)}.`}
          {answer && untilText(query, answer)}
        </p>
        {isLive && Number(answer?.remaining) > FAR_BEHIND && (
          <button
            type="button"
            onClick={() => (params.from || params.offset ? setQuery({ from: null, offset: null }) : reader.restart())}
          >
            Jump to the end
          </button>
        )}
        {answer?.cursor === null ? null : (
          <button type="button" onClick={isReading ? reader.stop : reader.resume}>
            {isReading ? "Stop" : "Continue"}
          </button>
        )}
      </div>
      {!isLive && children}
      <Failed action="Cannot read the records" failure={reader.failure} />
      <Omissions results={reader} query={query} />
    </>
  );
}
