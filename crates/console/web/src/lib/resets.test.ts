import { expect, test } from "vitest";
import { combined, offsetsFile, type Reset, rerunCount } from "./resets";

const move = (partition: number, from: number, to: number) => ({ topic: "t", partition, from: String(from), to: String(to) });
const reset = (moves: Reset["moves"], finished = 0): Reset => ({ group: "g", atMs: 0, moves, isUndone: false, finished });

test("undoing a reset also undoes the later ones", () => {
  const all = combined(reset([move(0, 5, 0)], 1), [reset([move(1, 9, 2)]), reset([move(0, 0, 8), move(1, 3, 9)], 2)]);
  expect(all).toMatchObject({ moves: [move(0, 5, 8), move(1, 3, 2)], finished: 3 });
  expect(offsetsFile(all)).toBe("t,0,5\nt,1,3\n");
});

test("an undo reruns the jobs that were finished before or after the reset, but not the skipped ones", () => {
  const count = (before: Reset, start: number, finished = "0") => rerunCount(before, { moves: [move(0, start, 5)], finished });
  expect(count(reset([move(0, 5, 20)]), 20)).toBe(0);
  expect(count(reset([move(0, 5, 20)], 3), 20)).toBe(3);
  expect(count(reset([move(0, 5, 20)]), 24, "2")).toBe(6);
  expect(count(reset([move(0, 5, 0)]), 4)).toBe(0);
  expect(count(reset([move(0, 5, 0)]), 9)).toBe(4);
});
