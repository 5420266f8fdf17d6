// The query of the records tab. Its address has one parameter for each filter.

import { topicPath } from "../../api/client";
import type { Filter, Order, RecordQuery, ShownRecord } from "../../api/types";
import { curl, dlog } from "../../frame/state";
import { parseComparison } from "../../lib/comparison";
import { parsePartitions, parseWhole } from "../../lib/format";
import { parseTime } from "../../lib/time";

export const MAX_PARTITIONS = 1000;

export type Params = Record<string, string>;

/**
 * The filter of a parameter such as `key`, `key.hex`, `value.has`, `value.like`, `value.null`, `header.trace-id` or `json.customer.id`.
 * A condition can be all in the name, as in `json:total>5` or `value.has:paid`, so that a field can have several. Throws an error
 * for a wrong one.
 */
export function filterOf(name: string, text: string): Filter | undefined {
  const [, kind, contained] = /^(key\.has|value\.has|value\.like):(.*)$/s.exec(name) ?? [];
  if (kind) return filterOf(kind, text ? `${contained}=${text}` : (contained ?? ""));
  if (name === "key.hex") return { field: "key", test: "is", text, is_hex: true };
  if (name === "value.like") return { field: "value", test: "has", text, ignores_case: true };
  const [, field, test = "is"] = /^(key|value)(?:\.(has|null))?$/.exec(name) ?? [];
  if (field) return { field, test, text } as Filter;
  const [, named, mark, rest = ""] = /^(header|json)([.:])(.+)$/s.exec(name) ?? [];
  if (named !== "header" && named !== "json") return undefined;
  if (mark === "." && !/[<>]|!$/.test(rest)) return { field: named, name: rest, test: "is", text };
  // An address that was typed by hand is split at the first `=`.
  return { field: named, ...parseComparison(named, text ? `${rest}=${text}` : rest) };
}

export function orderOf(params: Params): Order {
  return params.order === "oldest" || params.order === "live" ? params.order : "newest";
}

/** The request for an address, whose times are UTC. Throws an error for a wrong parameter. */
export function recordQuery(params: Params, nowMs: number): RecordQuery {
  const order = orderOf(params);
  const time = (text?: string): string | undefined => text && String(Math.round(parseTime(text, "UTC", nowMs)));
  const offset = (text?: string): string | undefined => text && parseWhole(text, "The offset");
  return {
    order,
    partitions: params.partitions ? parsePartitions(params.partitions, MAX_PARTITIONS) : undefined,
    any_partition: Boolean(params.any),
    ignores_key_index: params.scan ? true : undefined,
    committed_only: Boolean(params.committed),
    from_offset: offset(params.offset),
    from_ms: time(params.from),
    until_ms: time(params.until),
    filters: Object.entries(params).flatMap(([name, text]) => filterOf(name, text) ?? []),
  };
}

/** The command that reads the same records. `dlog consume` filters only by key, and has no pasted schemas. */
export function recordCommand(topic: string, query: RecordQuery, shown: ShownRecord[] = []): string | undefined {
  const { filters = [], from_ms, from_offset, until_ms, order } = query;
  const key = filters.find((filter) => filter.field === "key" && filter.test === "is" && !filter.is_hex);
  const lacksFlags = filters.length > Number(Boolean(key)) || (from_ms && from_offset) || (until_ms && order === "live");
  if (lacksFlags) return curl(topicPath(topic, "/records/query"), query);
  const time = (ms?: string | null): string | undefined => (ms ? new Date(Number(ms)).toISOString() : undefined);
  const start = { live: "end", oldest: "beginning", newest: key || until_ms ? "beginning" : "-100" }[order ?? "newest"];
  return dlog("consume", [topic], {
    "--partitions": query.partitions?.join(","),
    "--key": key?.text,
    "--from": from_offset ?? time(from_ms) ?? start,
    "--until": time(until_ms),
    "--follow": order === "live",
    "--committed": query.committed_only,
    "--json": true,
    "--decode": shown.some(({ key, value }) => [key, value].some((part) => part?.decoded && !part.decoded.is_pasted)),
  });
}
