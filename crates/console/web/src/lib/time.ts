// Shows and reads times in a zone, such as `UTC` or `Europe/Berlin`.

const MINUTE = 60_000;
const DAY = 86_400_000;
/** The end of the year 9999. Producers can write any number as a timestamp. */
const MAX_MS = 253_402_214_400_000;
const UNITS: Record<string, number> = { s: 1000, m: MINUTE, min: MINUTE, h: 60 * MINUTE, d: DAY };
const WRITTEN = /^(\d{4}-\d\d-\d\d)?[T\s]*(?:(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)?)?\s*(Z|UTC|[+-]\d\d:?\d\d)?$/i;

const formats = new Map<string, Intl.DateTimeFormat>();

function offsetOf(text: string): number {
  const [, sign, hours, minutes] = /([+-])(\d\d):?(\d\d)/.exec(text) ?? [];
  return sign ? Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * MINUTE : 0;
}

function offsetAt(ms: number, timeZone: string): number {
  if (timeZone === "UTC") return 0;
  const format = formats.get(timeZone) ?? new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
  formats.set(timeZone, format);
  return offsetOf(format.format(ms));
}

function offsetText(offsetMs: number): string {
  return (offsetMs < 0 ? "-" : "+") + new Date(Math.abs(offsetMs)).toISOString().slice(11, 16);
}

/** The instants at which the clocks of a zone show a time: two in the hour that is repeated, none in the one that is skipped. */
function instants(wallMs: number, zone: string): number[] {
  const offsets = new Set([offsetAt(wallMs - DAY, zone), offsetAt(wallMs + DAY, zone)]);
  return [...offsets].map((offset) => wallMs - offset).filter((ms) => ms + offsetAt(ms, zone) === wallMs);
}

/** `2026-12-26 13:47:31.204`. The date is left out on the day of `nowMs`. In a repeated hour the offset follows. */
export function timeText(ms: number, zone: string, nowMs?: number): string {
  if (ms === -1) return "no time";
  if (!(ms >= 0 && ms < MAX_MS)) return `${ms} ms`;
  const wall = (ms: number): string => new Date(ms + offsetAt(ms, zone)).toISOString().slice(0, 23).replace("T", " ");
  const [text, offset] = [wall(ms), offsetAt(ms, zone)];
  const isToday = nowMs !== undefined && wall(nowMs).slice(0, 10) === text.slice(0, 10);
  return text.slice(isToday ? 11 : 0) + (instants(ms + offset, zone).length > 1 ? ` ${offsetText(offset)}` : "");
}

/** As `timeText`, in whole seconds. */
export function secondsText(ms: number, zone: string, nowMs?: number): string {
  return timeText(ms, zone, nowMs).replace(/\.\d{3}/, "");
}

/** Reads `2026-12-26 13:45`, `13:45`, a time with an offset, `-10m` or Unix ms. Throws an error that says what to write. */
export function parseTime(given: string, zone: string, nowMs: number): number {
  const text = given.trim();
  const [, count, unit] = /^[-−]\s*(\d{1,6})\s*(s|min|m|h|d)$/.exec(text) ?? [];
  if (count && unit) return nowMs - Number(count) * (UNITS[unit] ?? 0);
  if (/^@?\d{12,14}$/.test(text)) return Number(text.replace("@", ""));
  const [, date, hour, minute = "00", second = "00", fraction = "", offset] = WRITTEN.exec(text) ?? [];
  const day = date ?? timeText(nowMs, zone).slice(0, 10);
  const clock = `${(hour ?? "0").padStart(2, "0")}:${minute}:${second}.${fraction.padEnd(3, "0").slice(0, 3)}`;
  const wallMs = Date.parse(`${day}T${clock}Z`);
  if ((!date && !hour) || Number.isNaN(wallMs) || !new Date(wallMs).toISOString().startsWith(day)) {
    throw new Error(`“${text}” is not a time. Write 2026-12-26 13:45, 13:45, or -10m for ten minutes ago.`);
  }
  if (offset) return wallMs - offsetOf(offset);
  const [first, other] = instants(wallMs, zone);
  if (first === undefined) throw new Error(`The clocks of ${zone} skipped ${text}. Choose an earlier or a later time.`);
  if (other === undefined) return first;
  const [one, two] = [first, other].map((ms) => offsetText(wallMs - ms));
  throw new Error(`${text} happened twice in ${zone}. Add ${one} for the first time, or ${two} for the second.`);
}
