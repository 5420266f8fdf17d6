// Symbols for the characters that a browser would hide or obey. `dlog consume` escapes the same ones on a terminal.

const SYMBOL = /⟨U\+([0-9A-F]{4})⟩/g;

/**
 * Control characters, direction controls and invisible separators, but not tabs, line breaks, or the joiners of scripts and emoji.
 * The bracket of a text that looks like a symbol also gets one, so that two different texts never look the same.
 */
const HIDDEN = /(?![\t\n]|\r\n)[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060-\u206f\ufeff]|⟨(?=U\+[0-9A-F]{4}⟩)/gu;

/** The characters on each side of the first hidden one in an excerpt. */
const EXCERPT_CHARS = 40;

/** The text with a symbol such as `⟨U+202E⟩` for each hidden character. */
export function visible(text: string): string {
  return text.replace(HIDDEN, (hidden) => `⟨U+${hidden.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}⟩`);
}

/** The inverse of `visible`. */
export function original(shown: string): string {
  return shown.replace(SYMBOL, (_, code: string) => String.fromCharCode(Number.parseInt(code, 16)));
}

/** The part of a text around its first hidden character, if it has one. */
export function hiddenExcerpt(text: string): string | undefined {
  const at = text.search(HIDDEN);
  if (at < 0) return undefined;
  const [from, to] = [Math.max(0, at - EXCERPT_CHARS), at + EXCERPT_CHARS];
  return `${from > 0 ? "…" : ""}${text.slice(from, to)}${to < text.length ? "…" : ""}`;
}
