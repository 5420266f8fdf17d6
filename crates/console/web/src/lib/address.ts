// Addresses of pages. They are fragments, so that no proxy logs the keys in a search.

export type Query = Record<string, string | number | boolean | null | undefined>;

export interface Address {
  /** The parts of the path: `#/topics/orders` has two. */
  path: string[];
  query: Record<string, string>;
}

export function queryText(query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value != null && value !== false);
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

export function href(path: string[], query?: Query): string {
  return `#/${path.map(encodeURIComponent).join("/")}${queryText(query)}`;
}

export function parseAddress(fragment: string): Address {
  const [path = "", ...rest] = fragment.replace(/^#/, "").split("?");
  return {
    path: path.split("/").filter(Boolean).map(decoded),
    query: Object.fromEntries(new URLSearchParams(rest.join("?"))),
  };
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

export function topicHref(name: string, tab = "records", query?: Query): string {
  return href(["topics", name, tab], query);
}

/** The name of a group is a parameter, because it may be `..`. */
export function groupHref(id: string): string {
  return href(["group"], { id });
}

/** The name of a subject is a parameter, like that of a group. */
export function subjectHref(name: string, query?: Query): string {
  return href(["subject"], { name, ...query });
}
