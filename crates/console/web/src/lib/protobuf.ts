// The messages of a `.proto` file, and the bytes with which a record names one of them.

export interface Message {
  /** The full name, with the package. */
  name: string;
  /** The position of the message in the file, followed by its positions in the enclosing messages. */
  indexes: number[];
}

const WORD = /\/\/.*|\/\*[\s\S]*?\*\/|"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'|[\w.]+|\S/g;

/** Lists the messages of a valid file in their order, with the nested ones. */
export function messagesOf(text: string): Message[] {
  const words = (text.match(WORD) ?? []).filter((word) => !/^\/[/*]/.test(word));
  const file = { name: "", indexes: [] as number[], count: 0 };
  // Each open brace has an entry. It is `undefined` for an enum, a oneof or an option.
  const open: (typeof file | undefined)[] = [file];
  const messages: Message[] = [];
  for (const [at, word] of words.entries()) {
    const parent = open.at(-1);
    if (word === "package" && parent === file && words[at + 2] === ";") file.name = words[at + 1] ?? "";
    // A map and a group are nested messages too, so they take a position.
    const isImplicit = (word === "map" && words[at + 1] === "<") || (word === "group" && words[at + 2] === "=");
    const enclosing = isImplicit && open.findLast(Boolean);
    if (enclosing) enclosing.count++;
    if (word === "}") open.pop();
    if (word !== "{") continue;
    const message = parent &&
      words[at - 2] === "message" && {
        name: [parent.name, words[at - 1]].filter(Boolean).join("."),
        indexes: [...parent.indexes, parent.count++],
      };
    if (message) messages.push(message);
    open.push(message ? { ...message, count: 0 } : undefined);
  }
  return messages;
}

function zigzagHex(number: number): string {
  let [rest, hex] = [number * 2, ""];
  for (; rest > 0x7f; rest >>= 7) hex += ((rest & 0x7f) | 0x80).toString(16);
  return hex + rest.toString(16).padStart(2, "0");
}

/** The message whose indexes begin `hex`. They follow the schema id of a record. A single zero stands for the first message. */
export function messageAt(messages: Message[], hex: string): Message | undefined {
  if (hex.startsWith("00")) return messages[0];
  return messages.find(({ indexes }) => hex.startsWith([indexes.length, ...indexes].map(zigzagHex).join("")));
}
