// Offset resets, and what undoing them does.

import type { Move, ResetPlan } from "../api/types";

export interface Reset {
  group: string;
  atMs: number;
  moves: Move[];
  /** Whether these moves have undone a reset. */
  isUndone: boolean;
  /** The finished records of a share group whose state the reset has discarded. */
  finished?: number;
}

export function partitionKey({ topic, partition }: Move): string {
  return `${topic} ${partition}`;
}

/** One reset with the effect of `first` and of all later ones, which are listed newest first. */
export function combined(first: Reset, later: Reset[]): Reset {
  const moves = new Map(first.moves.map((move) => [partitionKey(move), move]));
  for (const move of later.toReversed().flatMap((reset) => reset.moves)) {
    const earlier = moves.get(partitionKey(move));
    moves.set(partitionKey(move), earlier && earlier.topic_id === move.topic_id ? { ...earlier, to: move.to } : move);
  }
  const finished = [first, ...later].reduce((sum, reset) => sum + (reset.finished ?? 0), 0);
  return { ...first, moves: [...moves.values()], finished };
}

/** The most finished records that a share group receives again if `plan` undoes `reset`. */
export function rerunCount(reset: Reset, plan: Pick<ResetPlan, "moves" | "finished">): number {
  const afterReset = new Map(reset.moves.map((move) => [partitionKey(move), Number(move.to)]));
  const finishedSince = (move: Move): number =>
    Math.max(0, Number(move.from) - Math.max(Number(move.to), afterReset.get(partitionKey(move)) ?? 0));
  return plan.moves.reduce((sum, move) => sum + finishedSince(move), (reset.finished ?? 0) + Number(plan.finished));
}

/** The old offsets, as `kafka-consumer-groups --reset-offsets --from-file` reads them. */
export function offsetsFile({ moves }: Reset): string {
  return moves.flatMap(({ topic, partition, from }) => (from == null ? [] : `${topic},${partition},${from}\n`)).join("");
}
