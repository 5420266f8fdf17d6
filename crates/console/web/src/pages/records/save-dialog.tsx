// Saves the results of a search. The file contains all matches, or the dialog says what it lacks before it is saved.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { Failure } from "../../api/client";
import type { RecordQuery, ShownRecord } from "../../api/types";
import { notice } from "../../frame/state";
import { counted, sizeText, whole } from "../../lib/format";
import { Dialog } from "../../parts/dialog";
import { Failed, saveFile, Warning } from "../../parts/layout";
import { hasOmissions, isComplete, NOTHING, oldestFirst, type Results, readOn } from "./reader";
import { lineOf } from "./save";
import { Omissions } from "./status";

/** The size limit of a file, which the browser holds in memory. */
const MAX_BYTES = 256 << 20;
/** The records that are read before they are added to the file. */
const PAGE_ROWS = 500;

/** The lines of a file that is not saved yet. */
class Lines {
  readonly parts: Blob[] = [];
  count = 0;
  bytes = 0;

  constructor(readonly topic: string) {}

  /** Returns whether all records were added. */
  async add(records: ShownRecord[], stop: AbortSignal): Promise<boolean> {
    const lines: string[] = [];
    try {
      for (const record of records) {
        const line = await lineOf(this.topic, record, stop);
        if (line === undefined) return false;
        const bytes = this.bytes + new TextEncoder().encode(line).length;
        if (bytes > MAX_BYTES) {
          const message = `the file has reached its limit of ${sizeText(MAX_BYTES)}`;
          throw new Failure({
            error: "invalid",
            message,
            help: "Narrow the search, or export the topic with dlog consume --json.",
          });
        }
        lines.push(line);
        [this.count, this.bytes] = [this.count + 1, bytes];
      }
      return true;
    } finally {
      this.parts.push(new Blob(lines));
    }
  }

  save(): void {
    saveFile(`${this.topic}.jsonl`, this.parts);
  }
}

/** Repeats the search from its oldest record on, and adds all matches. Returns whether nothing is left out. */
async function addAll(lines: Lines, query: RecordQuery, stop: AbortSignal, show: (results: Results) => void): Promise<boolean> {
  const oldest: RecordQuery = { ...query, order: "oldest" };
  let last = NOTHING;
  const keep = (results: Results): void => {
    last = results;
    show(results);
  };
  while (last.answer?.cursor !== null && !stop.aborted) {
    last = { ...last, records: [] };
    await readOn(lines.topic, oldest, last, stop, keep, last.count + PAGE_ROWS);
    if (!(await lines.add(last.records, stop))) return false;
    if (last.failure && !last.failure.isTemporary) throw last.failure;
  }
  return isComplete(last, query);
}

interface Props {
  topic: string;
  query: RecordQuery;
  /** The results that the page has loaded. */
  loaded: Results;
  onClose: () => void;
}

interface Attempt {
  lines: Lines;
  stop: AbortController;
  /** The search for all matches, if the user has chosen that. */
  results?: Results;
  isRunning: boolean;
  failure?: Failure;
}

function loadedText({ records, count, answer }: Results, isLive: boolean): string {
  const kept = `The page has ${count > records.length ? "kept the last" : "loaded"} ${counted(records.length, "record")}`;
  if (count > records.length) return `${kept} of the ${whole(count)} that it has read.`;
  return isLive || answer?.cursor === null
    ? `${kept}.`
    : `${kept}, and ${counted(answer?.remaining ?? 0, "offset")} remain unread.`;
}

function Progress({
  attempt: { lines, results, isRunning, failure },
  query,
}: {
  attempt: Attempt;
  query: RecordQuery;
}): JSX.Element {
  const { total = "0", remaining = "0" } = results?.answer ?? {};
  const read = results?.answer && ` in ${whole(String(BigInt(total) - BigInt(remaining)))} of ${counted(total, "offset")}`;
  return (
    <>
      {isRunning ? (
        <p>{results?.answer ? `${counted(results.count, "record")}${read} so far.` : "Reading…"}</p>
      ) : (
        <Warning>
          The file is incomplete. It contains {counted(lines.count, "record")}, and any other matches are missing.
        </Warning>
      )}
      <Failed action="Cannot add all records" failure={failure ?? results?.failure} />
      {results && <Omissions results={results} query={query} />}
    </>
  );
}

export function SaveDialog({ topic, query, loaded: current, onClose }: Props): JSX.Element {
  // The page may read on behind the dialog.
  const [loaded] = useState(current);
  const [attempt, setAttempt] = useState<Attempt>();
  const closed = useMemo(() => new AbortController(), []);
  const isLive = query.order === "live";
  const finish = (lines: Lines): void => {
    lines.save();
    notice.value = `${counted(lines.count, "record")} saved.`;
    onClose();
  };
  const begin = async (savesAll: boolean): Promise<void> => {
    const [lines, stop] = [new Lines(topic), new AbortController()];
    const signal = AbortSignal.any([stop.signal, closed.signal]);
    const update = (changes: Partial<Attempt>): void => setAttempt((last) => last && { ...last, ...changes });
    setAttempt({ lines, stop, isRunning: true });
    try {
      const isWhole = savesAll
        ? await addAll(lines, query, signal, (results) => update({ results }))
        : await lines.add(oldestFirst(loaded.records), signal);
      if (isWhole && !closed.signal.aborted) finish(lines);
      else update({ isRunning: false });
    } catch (error) {
      update({ isRunning: false, failure: Failure.of(error) });
    }
  };
  const isLoaded = isLive ? !hasOmissions(loaded, query) : isComplete(loaded, query);
  useEffect(() => {
    if (isLoaded && loaded.count === loaded.records.length) void begin(false);
    return () => closed.abort();
  }, []);
  return (
    <Dialog title="Save results" onClose={onClose}>
      <form onSubmit={(event) => event.preventDefault()}>
        {attempt ? (
          <Progress attempt={attempt} query={query} />
        ) : (
          <>
            <p>{loadedText(loaded, isLive)}</p>
            <Omissions results={loaded} query={query} />
          </>
        )}
        <footer>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          {!attempt && (
            <button type="button" onClick={() => begin(false)}>
              Save only these {whole(loaded.records.length)}
            </button>
          )}
          {!attempt && !isLive && (
            <button type="button" class="main" onClick={() => begin(true)}>
              Save all matches
            </button>
          )}
          {attempt?.isRunning && (
            <button type="button" onClick={() => attempt.stop.abort()}>
              Stop
            </button>
          )}
          {attempt && !attempt.isRunning && attempt.lines.count > 0 && (
            <button type="button" class="main" onClick={() => finish(attempt.lines)}>
              Save the incomplete file
            </button>
          )}
        </footer>
      </form>
    </Dialog>
  );
}
