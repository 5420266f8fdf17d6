// JSON in colours: as text, and as a tree.

import type { ComponentChild, JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { counted } from "../lib/format";
import { branchesOf, indented, type Token } from "../lib/json";

function coloured({ kind, text }: Token, at: number): ComponentChild {
  if (kind === "syntax") return text;
  return (
    <bdi key={at} class={`json-${kind}`}>
      {text}
    </bdi>
  );
}

export function Tokens({ of }: { of: Token[] }): JSX.Element {
  return <>{of.map(coloured)}</>;
}

/** JSON whose objects and arrays can be collapsed. While all are expanded, its text is exactly the indented JSON. */
export function JsonTree({ text, ...attributes }: { text: string; tabIndex?: number }): JSX.Element {
  const tokens = useMemo(() => indented(text), [text]);
  const branches = useMemo(() => branchesOf(tokens), [tokens]);
  const [collapsed, setCollapsed] = useState(new Set<number>());
  const toggle = (at: number): void =>
    setCollapsed(new Set(collapsed.has(at) ? [...collapsed].filter((it) => it !== at) : [...collapsed, at]));
  // The page renders again with each poll, and a large value has many thousand tokens.
  const content = useMemo(() => {
    const shown: ComponentChild[] = [];
    let hiddenUntil = -1;
    for (const [at, token] of tokens.entries()) {
      const branch = branches.get(at);
      if (at < hiddenUntil) continue;
      if (!branch) {
        shown.push(at === hiddenUntil ? token.text.trim() : coloured(token, at));
        continue;
      }
      const [bracket, isCollapsed] = [token.text.trim(), collapsed.has(at)];
      const name = tokens[at - 2]?.kind === "name" ? `${tokens[at - 2]?.text}: ` : "";
      const size = `${branch.end === tokens.length ? "at least " : ""}${counted(branch.size, bracket === "{" ? "field" : "item")}`;
      shown.push(
        bracket,
        <button
          key={at}
          type="button"
          class="fold"
          aria-label={name + size}
          aria-expanded={!isCollapsed}
          onClick={() => toggle(at)}
        >
          {isCollapsed && size}
        </button>,
        !isCollapsed && token.text.slice(1),
      );
      if (isCollapsed) hiddenUntil = branch.end;
    }
    return shown;
  }, [tokens, collapsed]);
  // The outermost branch stays open, because its fields are the overview.
  const toggleAll = (): void => setCollapsed(new Set(collapsed.size > 0 ? [] : [...branches.keys()].slice(1)));
  return (
    <div class="tree">
      {branches.size > 1 && (
        <button type="button" class="link" onClick={toggleAll}>
          {collapsed.size > 0 ? "Expand all" : "Collapse all"}
        </button>
      )}
      <pre {...attributes}>{content}</pre>
    </div>
  );
}
