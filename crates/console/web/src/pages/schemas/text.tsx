// The text of a schema, and the difference of two. A long one is drawn in portions.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import type { Reference, SchemaSource } from "../../api/registry";
import { type DiffLine, diff, folded } from "../../lib/diff";
import { counted, whole } from "../../lib/format";
import { indented, indentedText, type Token } from "../../lib/json";
import { Tokens } from "../../parts/json";
import { Warning } from "../../parts/layout";

/** A field of a usual length stays on one line. */
const INLINE_CHARS = 90;
const PORTION_LINES = 1000;
const PORTION_TOKENS = 10_000;

/** The text for people. The registry stores JSON without spaces. */
export function readableText({ schema, schemaType }: SchemaSource): string {
  return schemaType === "PROTOBUF" ? schema.trimEnd() : indentedText(schema, INLINE_CHARS);
}

/** A reference, as `dlog schema register` takes it. */
export function referenceText({ name, subject, version }: Reference): string {
  return `${name}=${subject}:${version}`;
}

/** The first items of a list, and a button that adds more. */
function usePortion<T>(all: T[], size: number): [T[], JSX.Element | null] {
  const [count, setCount] = useState(size);
  const button = (
    <footer>
      <span class="grow dim">This is the first {whole(Math.floor((count / all.length) * 100))}% of the text.</span>
      <button type="button" onClick={() => setCount(count + size)}>
        Show more
      </button>
    </footer>
  );
  return [all.slice(0, count), count < all.length ? button : null];
}

function tokensOf({ schema, schemaType }: SchemaSource): Token[] {
  return schemaType === "PROTOBUF"
    ? schema.split(/^/m).map((text) => ({ kind: "syntax", text }))
    : indented(schema, INLINE_CHARS);
}

export function SchemaText({ of }: { of: SchemaSource }): JSX.Element {
  const tokens = useMemo(() => tokensOf(of), [of]);
  const [shown, more] = usePortion(tokens, of.schemaType === "PROTOBUF" ? PORTION_LINES : PORTION_TOKENS);
  return (
    <>
      <pre class="item schema">
        <Tokens of={shown} />
      </pre>
      {more}
    </>
  );
}

/** Two versions may differ only in their references, so these are lines too. */
function linesOf(source: SchemaSource): string[] {
  const references = (source.references ?? []).map((it) => `reference ${referenceText(it)}`);
  return [...references, ...readableText(source).split(/\r?\n/)];
}

function Line({ kind, text }: DiffLine): JSX.Element {
  if (kind === "skipped") return <span class="skipped">{counted(text, "unchanged line")}</span>;
  const Tag = ({ same: "span", removed: "del", added: "ins" } as const)[kind];
  return <Tag>{`${text}\n`}</Tag>;
}

export function Difference({ from, to }: { from: SchemaSource; to: SchemaSource }): JSX.Element {
  const { lines, isShortest } = useMemo(() => diff(linesOf(from), linesOf(to)), [from, to]);
  const [shown, more] = usePortion(
    useMemo(() => folded(lines), [lines]),
    PORTION_LINES,
  );
  const [added = 0, removed = 0] = ["added", "removed"].map((kind) => lines.filter((line) => line.kind === kind).length);
  if (added + removed === 0) return <p class="empty">The two versions have the same text and references.</p>;
  return (
    <>
      <p class="item dim">
        {counted(added, "line")} added, {whole(removed)} removed.
      </p>
      {!isShortest && <Warning>The versions differ in too many lines to pair them. Some marked lines may be equal.</Warning>}
      <pre class="diff">
        {shown.map((line, at) => (
          <Line key={at} {...line} />
        ))}
      </pre>
      {more}
    </>
  );
}
