// Says what a query has read, what it has left out, and how to continue.

import type { ComponentChildren, JSX } from "preact";
import { now } from "../../api/client";
import type { Gap, Order, RecordAnswer } from "../../api/types";
import { setQuery, zone } from "../../frame/state";
import { counted, sentence, whole } from "../../lib/format";
import { secondsText } from "../../lib/time";
import { Failed, Warning } from "../../parts/layout";
import { MAX_PARTITIONS, type Params } from "./query";
import { MAX_ROWS, type Reader } from "./reader";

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

function LeftOut({ answer, params }: { answer: RecordAnswer; params: Params }): JSX.Element | null {
  if (answer.other_partitions === 0 || params.partitions) return null;
  return <> Only {whole(MAX_PARTITIONS)} partitions are read; the filter “Partitions” chooses others.</>;
}

export function Gaps({ gaps }: { gaps: Gap[] }): JSX.Element {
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
    </>
  );
}

interface Props {
  reader: Reader;
  order: Order;
  params: Params;
  /** The progress of a search. */
  children: ComponentChildren;
}

export function Status({ reader, order, params, children }: Props): JSX.Element {
  const { answer, count, isReading } = reader;
  const isLive = order === "live";
  return (
    <>
      <div class="row status">
        <p class="grow dim">
          <b>{answer ? `${counted(count, "record")}${isLive ? " received" : ""}.` : isReading && "Reading…"}</b>{" "}
          {answer && progressText(answer, order)}
          {count > MAX_ROWS && ` The console keeps the last ${whole(MAX_ROWS)}.`}
          {answer && <LeftOut answer={answer} params={params} />}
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
      <Gaps gaps={reader.gaps} />
    </>
  );
}
