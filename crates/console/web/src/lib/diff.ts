// The difference of two texts by lines, with the algorithm of Myers. Its work is bounded, so that no input blocks the page.

export interface DiffLine {
  /** `skipped` stands for equal lines that are left out. Its text is their number. */
  kind: "same" | "removed" | "added" | "skipped";
  text: string;
}

export interface Diff {
  lines: DiffLine[];
  /** Without it, all lines from the first to the last change count as removed and added. */
  isShortest: boolean;
}

/** The most removed and added lines that the search finds. Its memory grows with the square of this number. */
const MAX_EDITS = 2000;
const MAX_COMPARISONS = 20_000_000;
/** The equal lines that are shown before and after a change. */
const CONTEXT_LINES = 3;

type Kind = "same" | "removed" | "added";

/** Whether the best path to `slot` of a round adds a line. Otherwise it removes one. */
function addsLine(before: Int32Array, slot: number): boolean {
  return slot === 0 || (slot < before.length && (before[slot - 1] ?? 0) < (before[slot] ?? 0));
}

/** `rounds[edits][removed]` is the number of old lines that a path with these edits has passed. */
function search(old: number[], next: number[]): { rounds: Int32Array[]; slot: number } | undefined {
  const rounds: Int32Array[] = [];
  for (let [edits, comparisons] = [0, 0]; edits <= MAX_EDITS && comparisons <= MAX_COMPARISONS; edits++) {
    const [before, reached] = [rounds.at(-1) ?? new Int32Array(1), new Int32Array(edits + 1)];
    rounds.push(reached);
    for (let slot = 0; slot <= edits; slot++) {
      const shift = edits - 2 * slot;
      let at = addsLine(before, slot) ? (before[slot] ?? 0) : (before[slot - 1] ?? 0) + 1;
      for (; at < old.length && old[at] === next[at + shift]; at++) comparisons++;
      reached[slot] = at;
      if (at >= old.length && at + shift >= next.length) return { rounds, slot };
    }
  }
  return undefined;
}

function repeated(kind: Kind, count: number): Kind[] {
  return Array(count).fill(kind);
}

/** The steps of the shortest path, or `undefined` if the search reaches a limit. */
function shortestPath(old: number[], next: number[]): Kind[] | undefined {
  const found = search(old, next);
  if (!found) return undefined;
  const parts: Kind[][] = [];
  let slot = found.slot;
  for (let edits = found.rounds.length - 1; edits >= 0; edits--) {
    const [before, end] = [found.rounds[edits - 1], found.rounds[edits]?.[slot] ?? 0];
    if (!before) {
      parts.push(repeated("same", end));
    } else if (addsLine(before, slot)) {
      parts.push(repeated("same", end - (before[slot] ?? 0)), ["added"]);
    } else {
      slot--;
      parts.push(repeated("same", end - (before[slot] ?? 0) - 1), ["removed"]);
    }
  }
  return parts.reverse().flat();
}

/** Keeps the equal beginning and end, and replaces all lines between them. */
function coarsePath(old: number[], next: number[]): Kind[] {
  const shorter = Math.min(old.length, next.length);
  let [head, tail] = [0, 0];
  while (head < shorter && old[head] === next[head]) head++;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  const [removed, added] = [old.length - head - tail, next.length - head - tail];
  return [repeated("same", head), repeated("removed", removed), repeated("added", added), repeated("same", tail)].flat();
}

/** A comma at the end of a line does not count: in JSON, a new last field adds one to the line before it. */
export function diff(old: string[], next: string[]): Diff {
  const numbers = new Map<string, number>();
  const numberOf = (line: string): number => {
    const key = line.endsWith(",") ? line.slice(0, -1) : line;
    if (!numbers.has(key)) numbers.set(key, numbers.size);
    return numbers.get(key) ?? 0;
  };
  const [oldNumbers, nextNumbers] = [old.map(numberOf), next.map(numberOf)];
  const shortest = shortestPath(oldNumbers, nextNumbers);
  let [oldAt, nextAt] = [0, 0];
  const lines = (shortest ?? coarsePath(oldNumbers, nextNumbers)).map((kind) => {
    const text = (kind === "removed" ? old[oldAt] : next[nextAt]) ?? "";
    if (kind !== "added") oldAt++;
    if (kind !== "removed") nextAt++;
    return { kind, text };
  });
  return { lines, isShortest: Boolean(shortest) };
}

/** Replaces each long run of equal lines by one line that counts them. */
export function folded(lines: DiffLine[]): DiffLine[] {
  const parts: DiffLine[][] = [];
  let start = 0;
  for (let end = 0; end <= lines.length; end++) {
    if (lines[end]?.kind === "same") continue;
    const [from, until] = [start === 0 ? 0 : start + CONTEXT_LINES, end === lines.length ? end : end - CONTEXT_LINES];
    if (until - from <= CONTEXT_LINES) parts.push(lines.slice(start, end + 1));
    else parts.push(lines.slice(start, from), [{ kind: "skipped", text: String(until - from) }], lines.slice(until, end + 1));
    start = end + 1;
  }
  return parts.flat();
}
