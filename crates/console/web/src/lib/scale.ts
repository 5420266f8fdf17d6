// The y-axis of a plot.

const SECOND = 1000;
const TIME_STEPS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200].map(
  (s) => s * SECOND,
);
const DAY_MS = 86_400 * SECOND;

function round(least: number): number {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * ([1, 2, 3, 5].find((factor) => factor * power >= least) ?? 10);
}

/** A round step, two of which reach `highest`. */
export function axisStep(highest: number, isTime: boolean): number {
  const least = highest / 2;
  if (isTime) return TIME_STEPS_MS.find((step) => step >= least) ?? round(Math.max(1, least / DAY_MS)) * DAY_MS;
  return round(Math.max(0.5, least));
}
