// Indents JSON as text. Parsing it would round 9007199254740993, and turn 1.10 into 1.1.

export interface Token {
  kind: "name" | "string" | "literal" | "syntax";
  text: string;
}

/** Deeper levels get no further indentation, so that the result grows no faster than the text. */
const MAX_INDENT = 24;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Whether a text is a JSON object or array. For a text that was cut, its beginning decides. */
export function isJson(text: string, isCut: boolean): boolean {
  if (!/^\s*[{[]/.test(text)) return false;
  if (isCut) return /^\s*(\{\s*"|\[)/.test(text);
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

function opens(word?: string): boolean {
  return word === "{" || word === "[";
}

function closes(word?: string): boolean {
  return word === "}" || word === "]";
}

/** The index of the word that closes the bracket at `start`, if at most `maxChars` lie between them. Otherwise -1. */
function shortEnd(words: string[], start: number, maxChars: number): number {
  for (let [at, depth, chars] = [start + 1, 1, 0]; at < words.length && chars <= maxChars; at++) {
    depth += Number(opens(words[at])) - Number(closes(words[at]));
    if (depth === 0) return at;
    chars += words[at]?.length ?? 0;
  }
  return -1;
}

/** An object or array stays on one line if its content has at most `maxInlineChars`. */
export function indented(text: string, maxInlineChars = 0): Token[] {
  const words = text.match(TOKEN) ?? [];
  let [depth, inlineEnd] = [0, -1];
  return words.map((word, at): Token => {
    const syntax = (text: string): Token => ({ kind: "syntax", text });
    depth += Number(opens(word)) - Number(closes(word));
    if (opens(word) && at > inlineEnd) inlineEnd = shortEnd(words, at, maxInlineChars);
    const line = at <= inlineEnd ? "" : `\n${"  ".repeat(Math.max(0, Math.min(depth, MAX_INDENT)))}`;
    if (opens(word)) return syntax(word + line);
    if (closes(word)) return syntax(line + word);
    if (word === ",") return syntax(word + (line || " "));
    if (word === ":") return syntax(": ");
    if (!word.startsWith('"')) return { kind: "literal", text: word };
    return { kind: words[at + 1] === ":" ? "name" : "string", text: word };
  });
}

export function indentedText(text: string, maxInlineChars = 0): string {
  return indented(text, maxInlineChars)
    .map((token) => token.text)
    .join("");
}

/** An object or array that is not empty. */
export interface Branch {
  /** The index of its closing token, or the number of tokens if the text was cut before it. */
  end: number;
  /** The number of its fields or items. */
  size: number;
}

/** The branches in the result of `indented`, by the index of their opening token. */
export function branchesOf(tokens: Token[]): Map<number, Branch> {
  const [branches, open] = [new Map<number, Branch>(), [] as Branch[]];
  for (const [at, { kind, text }] of tokens.entries()) {
    const [word, inner] = [kind === "syntax" ? text.trim() : "", open.at(-1)];
    if (opens(word)) {
      const branch = { end: tokens.length, size: 1 };
      open.push(branch);
      if (text !== word) branches.set(at, branch);
    } else if (inner && closes(word)) {
      inner.end = at;
      open.pop();
    } else if (inner && word === ",") inner.size++;
  }
  return branches;
}
