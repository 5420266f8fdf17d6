// Commands for copying. Clients choose names freely, so each word is quoted for a POSIX shell.

/** Control characters, and those that change the direction of text: they could hide a part of a command. */
const HIDDEN = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/u;

export type Flags = Record<string, string | string[] | number | boolean | undefined>;

export function quote(word: string): string {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  // A backslash stands outside the quotes, because fish reads it as an escape inside them.
  return `'${word.replace(/['\\]/g, (special) => `'\\${special}'`)}'`;
}

/** A command line; `undefined` if a word has a control character. */
export function commandLine(program: string, names: string[], flags: Flags = {}): string | undefined {
  const options = Object.entries(flags).flatMap(([flag, value]) => {
    if (value === undefined || value === false) return [];
    if (value === true) return [flag];
    return [value].flat().flatMap((one) => (String(one).startsWith("-") ? [`${flag}=${one}`] : [flag, String(one)]));
  });
  const words = names.some((name) => name.startsWith("-")) ? [...options, "--", ...names] : [...names, ...options];
  return words.some((word) => HIDDEN.test(word)) ? undefined : [program, ...words.map(quote)].join(" ");
}

/** `orders` or `orders:0,4`, as commands name partitions. */
export function partitionsOf(topic: string, partitions?: number[] | null): string {
  return partitions ? `${topic}:${partitions.join(",")}` : topic;
}
