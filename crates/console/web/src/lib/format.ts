// Numbers as people read them.

type Amount = number | string;

const WHOLE = new Intl.NumberFormat("en");

export function whole(amount: Amount): string {
  return WHOLE.format(typeof amount === "string" ? BigInt(amount) : Math.round(amount));
}

/** `1 topic`, `1,204 topics`. */
export function counted(amount: Amount, noun: string): string {
  return `${whole(amount)} ${noun}${Number(amount) === 1 ? "" : "s"}`;
}

/** A rate above zero is never shown as 0. */
export function rateText(rate: number): string {
  if (rate === 0 || rate >= 10) return whole(rate);
  return rate < 0.1 ? "< 0.1" : rate.toFixed(1);
}

export function sizeText(amount: Amount): string {
  const bytes = Number(amount);
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const scaled = bytes / 1024 ** power;
  return `${scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** `0.3 s`, `42 s`, `6 min 12 s`, `3 h 5 min`, `2 d 4 h`. */
export function durationText(amount: Amount): string {
  const seconds = Math.max(0, Number(amount)) / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  const units = [
    [86_400, "d"],
    [3600, "h"],
    [60, "min"],
    [1, "s"],
  ] as const;
  const first = units.findIndex(([size]) => seconds >= size);
  const parts = units.map(([size, name], at) => [Math.floor((seconds % (units[at - 1]?.[0] ?? Infinity)) / size), name] as const);
  const shown = parts.slice(first, first + 2).filter(([count]) => count > 0);
  return shown.map(([count, name]) => `${whole(count)} ${name}`).join(" ");
}

/** Reads a whole number that may have separators between groups of three digits. */
export function parseWhole(given: string, what: string): string {
  const text = given.trim().replace("−", "-").replace(/^\+/, "");
  if (!/^-?(\d{1,19}|\d{1,3}([\s,.'_]\d{3}){1,6})$/.test(text)) throw new Error(`${what} must be a whole number.`);
  return text.replace(/[^\d-]/g, "");
}

/** Reads `3`, `0, 4, 8` or `100-199`. */
export function parsePartitions(text: string, limit: number): number[] {
  const parts = text.replace(/\s*[-–]\s*/g, "-").split(/[\s,;]+/);
  const partitions = new Set<number>();
  for (const part of parts.filter(Boolean)) {
    const [, first, last = first] = /^(\d{1,9})(?:-(\d{1,9}))?$/.exec(part) ?? [];
    if (!first || Number(last) < Number(first)) throw new Error("Write partitions as 3, as 0, 4, 8 or as 100-199.");
    for (let at = Number(first); at <= Number(last) && partitions.size <= limit; at++) partitions.add(at);
  }
  if (partitions.size > limit) throw new Error(`Choose at most ${whole(limit)} partitions at a time.`);
  return [...partitions];
}

export function sentence(text: string): string {
  return text && text.charAt(0).toUpperCase() + text.slice(1) + (/[.?!…]$/.test(text) ? "" : ".");
}

/** Reads `1048576`, `512 KiB` or `2.5MB/s`. All units are powers of 1024, as in the commands. */
export function parseSize(text: string): number {
  const [, number, unit = ""] = /^\s*(\d+(?:\.\d+)?)\s*(?:([kmgt])i?)?b?(?:\/s)?\s*$/i.exec(text) ?? [];
  if (!number) throw new Error(`“${text.trim()}” is not a size such as 512KB or 10 MiB.`);
  return Math.round(Number(number) * 1024 ** (unit ? "kmgt".indexOf(unit.toLowerCase()) + 1 : 0));
}

/** The characters that text has no use for. The node adds hex to the previews that have one. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are the subject
export const CONTROLS = /[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f\x7f]/g;

export function hexOf(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** The big-endian integer in 4 or 8 bytes, as Java's serializers write it. */
export function integerOf(hex: string): string | undefined {
  return hex.length === 8 || hex.length === 16 ? String(BigInt.asIntN(hex.length * 4, BigInt(`0x${hex}`))) : undefined;
}

/** The 8 bytes of a big-endian integer. */
export function hexOfInteger(text: string): string {
  const number = BigInt(parseWhole(text, "The key"));
  if (BigInt.asIntN(64, number) !== number) throw new Error("The key must fit into 64 bits.");
  return BigInt.asUintN(64, number).toString(16).padStart(16, "0");
}

/** Reads lines of `name=value`. */
export function parsePairs(text: string, what: string): [string, string][] {
  const lines = text.split("\n").filter((line) => line.trim());
  return lines.map((line) => {
    const [, name, value] = /^\s*([^=]*?)\s*=\s*(.*?)\s*$/.exec(line) ?? [];
    if (!name || value === undefined)
      throw new Error(`Write each ${what} as name=value. “${line.trim()}” is not in this format.`);
    return [name, value];
  });
}

/** `a, b + 3`: the first names of a longer list. */
export function listed(names: string[], total: number): string {
  return names.join(", ") + (total > names.length ? ` + ${whole(total - names.length)}` : "");
}
