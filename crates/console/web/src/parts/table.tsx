// Tables, and the filter, order and page of a list, which are part of the address.

import type { ComponentChildren, JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import type { Page } from "../api/types";
import { address, setQuery } from "../frame/state";
import type { Query } from "../lib/address";
import { whole } from "../lib/format";
import { HiddenCharacters } from "./layout";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `number` aligns to the right, `wide` takes the free width and cuts long text, `minor` is hidden on a phone. */
  class?: string;
  /** The value of `sort` in the address. */
  sort?: string;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string | number;
  rowClass?: (row: T) => string | undefined;
  /** Changes when the user has asked for other rows. */
  source?: string;
  /** The order without `sort` in the address. */
  defaultSort?: string;
  empty?: ComponentChildren;
}

/** Keeps the rows where they are, with their new values. Only rows that follow all of them are added. */
function held<T>(shown: T[], rows: T[], rowKey: Props<T>["rowKey"]): T[] {
  const [current, known] = [new Map(rows.map((row) => [rowKey(row), row])), new Set(shown.map(rowKey))];
  const last = rows.findLastIndex((row) => known.has(rowKey(row)));
  return [...shown.map((row) => current.get(rowKey(row)) ?? row), ...(last < 0 && shown.length > 0 ? [] : rows.slice(last + 1))];
}

/** A table whose rows do not move under the pointer or the keyboard's focus. */
export function Table<T>({ label, columns, rows, rowKey, rowClass, source, defaultSort, empty }: Props<T>): JSX.Element {
  const body = useRef<HTMLTableSectionElement | null>(null);
  const last = useRef({ rows, source });
  const [, setReleases] = useState(0);
  const isPointed = matchMedia("(hover: hover)").matches && body.current?.matches(":hover");
  const isHeld = last.current.source === source && (isPointed || body.current?.querySelector(":focus-visible"));
  const shown = isHeld ? held(last.current.rows, rows, rowKey) : rows;
  last.current = { rows: shown, source };
  const release = (): void => void setTimeout(() => setReleases((count) => count + 1));
  if (shown.length === 0 && empty) return <div class="empty">{empty}</div>;
  return (
    <table aria-label={label}>
      <thead>
        <tr>
          {columns.map((column) => (
            <Heading key={column.title} column={column} defaultSort={defaultSort} />
          ))}
        </tr>
      </thead>
      <tbody ref={body} onPointerLeave={release} onFocusOut={release}>
        {shown.map((row) => (
          <tr key={rowKey(row)} class={rowClass?.(row)}>
            {columns.map((column) => (
              <td key={column.title} class={column.class} data-title={column.title}>
                {column.cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Heading<T>({ column, defaultSort }: { column: Column<T>; defaultSort?: string }): JSX.Element {
  if (!column.sort) return <th class={column.class}>{column.title}</th>;
  const { sort = defaultSort, reverse } = address.value.query;
  const isChosen = sort === column.sort;
  const ascends = ["name", "state"].includes(column.sort) !== Boolean(reverse);
  return (
    <th class={`sorts ${column.class ?? ""}`} aria-sort={isChosen ? (ascends ? "ascending" : "descending") : undefined}>
      <button type="button" onClick={() => setQuery({ sort: column.sort, reverse: isChosen && !reverse, after: null })}>
        {column.title}
      </button>
    </th>
  );
}

/** The parameters of a list in the address. */
export function listQuery(): Query {
  const { filter, sort, reverse, after } = address.value.query;
  return { filter, sort, reverse, after };
}

export function FilterInput({ label }: { label: string }): JSX.Element {
  const set = (text: string): void => setQuery({ filter: text || null, after: null }, true);
  const value = address.value.query.filter ?? "";
  return (
    <>
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(event) => set(event.currentTarget.value)}
      />
      <HiddenCharacters text={value} />
    </>
  );
}

/** Says which rows of a long list are shown, and turns its pages. */
export function Pager({ page, size }: { page: Page; size: number }): JSX.Element | null {
  const after = Number(address.value.query.after ?? 0);
  if (after === 0 && page.next == null) return null;
  return (
    <footer>
      <span class="grow dim">
        {whole(Math.min(after + 1, page.total))} to {whole(page.next ?? page.total)} of {whole(page.total)}
      </span>
      <button type="button" disabled={after === 0} onClick={() => setQuery({ after: Math.max(0, after - size) || null })}>
        Previous
      </button>
      <button type="button" disabled={page.next == null} onClick={() => setQuery({ after: page.next })}>
        Next
      </button>
    </footer>
  );
}

/** Moves the focus to the link of the next or the previous row. */
export function moveFocus(within: ParentNode, step: number): void {
  const rows = [...within.querySelectorAll<HTMLElement>("a.open")];
  const at = rows.indexOf(document.activeElement as HTMLElement);
  rows[Math.max(0, Math.min(rows.length - 1, at + step))]?.focus();
}
