// Links from other pages to subjects.

import type { JSX } from "preact";
import { usePoll } from "../../api/poll";
import { SUBJECT_LIST, type SubjectList, type VersionName } from "../../api/registry";
import { href, subjectHref } from "../../lib/address";
import { whole } from "../../lib/format";
import { Name } from "../../parts/values";

const NAMED_SUBJECTS = 3;
const INTERVAL_MS = 30_000;

export function VersionLink({ subject, version }: VersionName): JSX.Element {
  return (
    <a href={subjectHref(subject, { version })}>
      <Name of={subject} />, version {version}
    </a>
  );
}

/** The subjects of a topic, as the end of its facts. */
export function SubjectLinks({ topic }: { topic: string }): JSX.Element | null {
  const { data } = usePoll<SubjectList>(SUBJECT_LIST, { topic, limit: NAMED_SUBJECTS }, INTERVAL_MS);
  if (!data?.total) return null;
  const more = data.total - data.subjects.length;
  return (
    <>
      {data.total === 1 ? " · schema " : " · schemas "}
      {data.subjects.map(({ subject }, at) => [
        at > 0 && ", ",
        <a key={subject} href={subjectHref(subject)}>
          <Name of={subject} />
        </a>,
      ])}{" "}
      {more > 0 && <a href={href(["schemas"], { topic })}>+ {whole(more)}</a>}
    </>
  );
}
