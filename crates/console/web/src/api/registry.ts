// The paths and answers of the schema registry. `openapi.json` does not describe them.

import { readIfExists } from "./client";

/** The page reaches the registry below `api/v1`, because browsers send the session's cookie only there. */
const REGISTRY = "registry/";

export const FORMAT_NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
export type SchemaType = keyof typeof FORMAT_NAMES;

export const SUBJECT_LIST = `${REGISTRY}dlog/subjects`;

/** A subject with its latest version. */
export interface SubjectRow {
  subject: string;
  schemaType: SchemaType;
  version: number;
  id: number;
  /** The number of its versions. */
  versions: number;
  compatibilityLevel: string;
  /** The topic whose records it describes. */
  topic: string | null;
}

export interface SubjectList {
  total: number;
  subjects: SubjectRow[];
  /** The registry that writes the topic `_schemas`. */
  owner: "none" | "this" | "other";
}

/** A topic that uses a subject. `subject` is the topic's own subject. */
export interface TopicUse {
  topic: string;
  subject: string;
}

export interface VersionName {
  subject: string;
  version: number;
}

export interface Reference extends VersionName {
  name: string;
}

export interface SchemaSource {
  schema: string;
  /** Without it the schema is Avro. */
  schemaType?: SchemaType;
  references?: Reference[];
}

export interface SchemaVersion extends VersionName, SchemaSource {
  id: number;
}

export interface Verdict {
  is_compatible: boolean;
  messages: string[];
  /** The keywords that the validation of records does not check. */
  warnings?: string[];
}

/** The path of a subject below a route such as `subjects` or `config`. */
export function subjectPath(route: string, subject: string, rest = ""): string {
  // A browser removes the segments `.` and `..` from a path. The prefix names the default context.
  const name = /^\.\.?$/.test(subject) ? `:.:${subject}` : subject;
  return `${REGISTRY}${route}/${encodeURIComponent(name)}${rest}`;
}

export function versionPath(subject: string, version: number | string): string {
  return subjectPath("subjects", subject, `/versions/${encodeURIComponent(version)}`);
}

/** A version that has a schema id. The subject `TOPIC-PART` is preferred, and then the other subjects of the topic. */
export async function versionWithId(id: number, topic: string, part: string): Promise<VersionName | undefined> {
  const all = (await readIfExists<VersionName[]>(`${REGISTRY}schemas/ids/${id}/versions`)) ?? [];
  return all.find((it) => it.subject === `${topic}-${part}`) ?? all.find((it) => it.subject.startsWith(`${topic}-`)) ?? all[0];
}
