// The filters of the records tab: those that are set, and the form that adds one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Failure, now } from "../../api/client";
import type { Filter } from "../../api/types";
import { setQuery, zone } from "../../frame/state";
import type { Query } from "../../lib/address";
import { parseComparison, wordsOf } from "../../lib/comparison";
import { hexOfInteger, parsePartitions, parseWhole } from "../../lib/format";
import { parseTime, timeText } from "../../lib/time";
import { Icon } from "../../parts/icon";
import { Failed, HiddenCharacters, Warning } from "../../parts/layout";
import { Name } from "../../parts/values";
import { filterOf, MAX_PARTITIONS, type Params } from "./query";

/** By parameter: its title, and an example of its text. Without an example it has no text. */
const KINDS = new Map<string, [string, string?]>([
  ["value.has", ["Value contains", "declined"]],
  ["value.like", ["Value contains, ignoring case", "müller"]],
  ["key", ["Key is", "c-81734"]],
  ["key.long", ["Key is the 64-bit integer", "81734"]],
  ["key.hex", ["Key is the hex", "00ff"]],
  ["key.has", ["Key contains", "c-81"]],
  ["json", ["JSON field", "items[0].price>=10"]],
  ["header", ["Header", "trace-id=4bf92f"]],
  ["from", ["From time", "13:45 or -10m"]],
  ["until", ["Until time", "2026-12-26 13:45"]],
  ["partitions", ["Partitions", "0, 4, 8 or 100-199"]],
  ["offset", ["From offset", "1500"]],
  ["value.null", ["Value is null"]],
  ["key.null", ["Key is null"]],
  ["committed", ["Only committed transactions"]],
  ["scan", ["Without the key index"]],
]);

/** A record can contain several texts, so a further filter of these kinds is added to the first. */
const REPEATABLE = ["value.has", "value.like", "key.has"];

/** As `filterOf`, but `null` for a wrong comparison. */
export function validFilter(name: string, text: string): Filter | null | undefined {
  try {
    return filterOf(name, text);
  } catch {
    return null;
  }
}

/** A JSON field has one value, so an equality replaces an earlier one. A header or a path with `*` can have several values. */
function comparisonParams(field: "json" | "header", expression: string, params: Params): Query {
  const added = parseComparison(field, expression);
  const isEquality = (it?: Filter | null): boolean =>
    it?.field === field && it.name === added.name && ["is", "equal"].includes(it.test);
  const isExclusive = field === "json" && added.test === "equal" && !added.name.includes("*");
  const replaced = Object.entries(params).filter(([name, text]) => isExclusive && isEquality(validFilter(name, text)));
  return { ...Object.fromEntries(replaced.map(([name]) => [name, null])), [`${field}:${expression.trim()}`]: "" };
}

/** The parameters for the text of a filter. Throws an error that says what to write. */
function paramsOf(kind: string, text: string, params: Params): Query {
  if (!KINDS.get(kind)?.[1]) return { [kind]: true };
  if (kind === "from" || kind === "until") return { [kind]: new Date(parseTime(text, zone.value, now())).toISOString() };
  if (kind === "offset") return { offset: parseWhole(text, "The offset"), order: "oldest" };
  if (kind === "key.long") return { "key.hex": hexOfInteger(text) };
  if (REPEATABLE.includes(kind) && kind in params && params[kind] !== text) return { [`${kind}:${text}`]: "" };
  if (kind === "partitions") parsePartitions(text, MAX_PARTITIONS);
  return kind === "json" || kind === "header" ? comparisonParams(kind, text, params) : { [kind]: text };
}

/** The title and the text of a parameter, if it is a filter. */
function described(name: string, text: string): [string, string?] | undefined {
  const filter = validFilter(name, text);
  if (filter === null) return [name, text || undefined];
  if (filter?.name) return [`${KINDS.get(filter.field)?.[0]} ${filter.name} ${wordsOf(filter.test)}`, filter.text];
  if (name === "key.long") return undefined;
  const repeated = REPEATABLE.find((kind) => name.startsWith(`${kind}:`));
  if (repeated) return described(repeated, filter?.text ?? "");
  const [title, example] = KINDS.get(name) ?? (filter ? ["Value is", text] : []);
  const ms = name === "from" || name === "until" ? Date.parse(text) : Number.NaN;
  if (!title) return undefined;
  return example === undefined ? [title] : [title, Number.isNaN(ms) ? text : timeText(ms, zone.value)];
}

/** The filters that cannot apply together with the one that is being typed. */
function replacedBy(kind: string, text: string, params: Params): string[] {
  try {
    const changed = Object.entries(text ? paramsOf(kind, text, params) : {});
    return changed.flatMap(([name, value]) => {
      const old = params[name];
      return old === undefined || old === String(value) ? [] : (described(name, old)?.join(" ") ?? []);
    });
  } catch {
    return [];
  }
}

function Token({ name, text }: { name: string; text: string }): JSX.Element | null {
  const [title, shown] = described(name, text) ?? [];
  if (!title) return null;
  return (
    <span class="chip token">
      <bdi class="dim">{title}</bdi> {shown !== undefined && <Name of={shown} />}
      <button
        type="button"
        class="plain"
        aria-label={`Remove the filter ${title}`}
        onClick={() => setQuery({ [name]: null, record: null })}
      >
        <Icon name="close" />
      </button>
    </span>
  );
}

export function Filters({ params }: { params: Params }): JSX.Element {
  const [kind, setKind] = useState("value.has");
  const [text, setText] = useState("");
  const [failure, setFailure] = useState<Failure>();
  const [title, example] = KINDS.get(kind) ?? [];
  const add = (event: SubmitEvent): void => {
    event.preventDefault();
    try {
      setQuery({ ...paramsOf(kind, text, params), record: null });
      setText("");
      setFailure(undefined);
    } catch (error) {
      setFailure(Failure.of(error));
    }
  };
  return (
    <>
      <form class="panel filters" onSubmit={add}>
        {Object.entries(params).map(([name, text]) => (
          <Token key={name} name={name} text={text} />
        ))}
        <select aria-label="Kind of filter" value={kind} onChange={(event) => setKind(event.currentTarget.value)}>
          {[...KINDS].map(([kind, [title]]) => (
            <option key={kind} value={kind}>
              {title}
            </option>
          ))}
        </select>
        {example && (
          <input
            class="grow"
            required
            aria-label={title}
            placeholder={example}
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        )}
        <button type="submit">Add filter</button>
      </form>
      {replacedBy(kind, text, params).map((filter) => (
        <Warning key={filter}>
          This replaces the filter “<bdi>{filter}</bdi>”, because only one of them can apply.
        </Warning>
      ))}
      <HiddenCharacters text={text} />
      <Failed action="The filter is not set" failure={failure} />
    </>
  );
}
