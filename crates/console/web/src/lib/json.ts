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

export function indented(text: string): Token[] {
  const words = text.match(TOKEN) ?? [];
  let depth = 0;
  const line = (): string => `\n${"  ".repeat(Math.max(0, Math.min(depth, MAX_INDENT)))}`;
  const opens = (word?: string): boolean => word === "{" || word === "[";
  const closes = (word?: string): boolean => word === "}" || word === "]";
  return words.map((word, at): Token => {
    const syntax = (text: string): Token => ({ kind: "syntax", text });
    depth += Number(opens(word)) - Number(closes(word));
    if (opens(word)) return syntax(closes(words[at + 1]) ? word : word + line());
    if (closes(word)) return syntax(opens(words[at - 1]) ? word : line() + word);
    if (word === ",") return syntax(word + line());
    if (word === ":") return syntax(": ");
    if (!word.startsWith('"')) return { kind: "literal", text: word };
    return { kind: words[at + 1] === ":" ? "name" : "string", text: word };
  });
}
