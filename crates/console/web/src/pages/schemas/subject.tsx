// The page of a subject: one version or the difference of two, and the facts beside it.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { read, topicPath } from "../../api/client";
import { useOnce, usePoll } from "../../api/poll";
import {
  FORMAT_NAMES,
  type SchemaVersion,
  SUBJECT_LIST,
  type SubjectList,
  subjectPath,
  type TopicUse,
  versionPath,
} from "../../api/registry";
import type { TopicDetails } from "../../api/types";
import { address, dlog, setQuery, useView } from "../../frame/state";
import { href } from "../../lib/address";
import { counted } from "../../lib/format";
import { lacks } from "../../parts/dialog";
import { Action, Copy, Failed, Head, Panel } from "../../parts/layout";
import { Name } from "../../parts/values";
import { DeleteDialog } from "./delete";
import { References, Topics, Versions } from "./facts";
import { Level } from "./level";
import { notOwned, OtherOwner } from "./owner";
import { RegisterDialog } from "./register";
import { Difference, readableText, SchemaText } from "./text";

const INTERVAL_MS = 5000;
const SLOW_INTERVAL_MS = 30_000;

/** A version never changes, so it is read once. */
function useVersion(subject: string, version: string | undefined) {
  return useOnce(async () => (version ? read<SchemaVersion>(versionPath(subject, version)) : undefined), [subject, version]);
}

/** A subject has the rights of its topic. For a subject without one, the registry's refusal names the missing right. */
function useBlocked(subject: string, uses: TopicUse[] | undefined, list: SubjectList | undefined) {
  const topic = uses?.find((use) => use.subject === subject)?.topic;
  const { data } = usePoll<TopicDetails>(topic && topicPath(topic), { limit: 0 }, INTERVAL_MS);
  return (operation: string) => notOwned(list) ?? (topic && lacks(data?.missing_rights, operation, "topic"));
}

interface SelectProps {
  /** The parameter of the address. */
  name: "version" | "from";
  label: string;
  versions: number[];
  value?: string;
}

function VersionSelect({ name, label, versions, value = "" }: SelectProps): JSX.Element {
  return (
    <label class="row">
      {label}
      <select aria-label={label} value={value} onChange={(event) => setQuery({ [name]: event.currentTarget.value || null })}>
        {name === "from" && <option value="">none</option>}
        {versions.toReversed().map((version) => (
          <option key={version} value={version}>
            {version}
          </option>
        ))}
      </select>
    </label>
  );
}

interface VersionProps {
  subject: string;
  versions: number[];
  version?: string;
  shown?: SchemaVersion;
}

function VersionPanel({ subject, versions, version, shown }: VersionProps): JSX.Element {
  const { from } = address.value.query;
  const { data: older, failure } = useVersion(subject, from);
  const text = useMemo(() => shown && readableText(shown), [shown]);
  const tools = (
    <div class="row wrap grow">
      <VersionSelect name="version" label="Version" versions={versions} value={version} />
      {versions.length > 1 && <VersionSelect name="from" label="Changes since" versions={versions} value={from} />}
      <span class="grow" />
      {text && !from && <Copy text={text} label="Copy schema" />}
    </div>
  );
  return (
    <Panel tools={tools}>
      <Failed action="Cannot read the other version" failure={failure} />
      {shown && older && <Difference key={`${from} ${version}`} from={older} to={shown} />}
      {shown && !from && <SchemaText key={version} of={shown} />}
    </Panel>
  );
}

export function SubjectPage({ name }: { name: string }): JSX.Element {
  const { version: wanted, from } = address.value.query;
  useView(
    name,
    from ? dlog("schema diff", [name, from, wanted ?? "latest"]) : dlog("schema show", wanted ? [name, wanted] : [name]),
  );
  const { data: versions, failure } = usePoll<number[]>(subjectPath("subjects", name, "/versions"), undefined, INTERVAL_MS);
  const { data: uses } = usePoll<TopicUse[]>(subjectPath("dlog/subjects", name, "/topics"), undefined, SLOW_INTERVAL_MS);
  const { data: list } = usePoll<SubjectList>(SUBJECT_LIST, { search: name, limit: 1 }, SLOW_INTERVAL_MS);
  const version = versions && (wanted ?? String(versions.at(-1)));
  const { data: shown, failure: unread } = useVersion(name, version);
  const blocked = useBlocked(name, uses, list);
  const [dialog, setDialog] = useState<"register" | "delete">();
  const close = (): void => setDialog(undefined);
  const facts = versions && [
    counted(versions.length, "version"),
    shown && ` · ${FORMAT_NAMES[shown.schemaType ?? "AVRO"]} · version ${shown.version} has the id ${shown.id}`,
  ];
  return (
    <>
      <Head title={<Name of={name} />} facts={facts ?? (failure && <a href={href(["schemas"])}>Show all subjects</a>)}>
        {versions && (
          <>
            <Action isMain blocked={blocked("WRITE")} onClick={() => setDialog("register")}>
              New version…
            </Action>
            <Action blocked={blocked("DELETE")} onClick={() => setDialog("delete")}>
              Delete…
            </Action>
          </>
        )}
      </Head>
      <Failed action="Cannot show the subject" failure={failure ?? unread} />
      <OtherOwner list={list} />
      {versions && (
        <div class="columns">
          <VersionPanel subject={name} versions={versions} version={version} shown={shown} />
          <div class="stack">
            <Versions subject={name} versions={versions} current={Number(version)} />
            <Level subject={name} blocked={blocked("ALTER_CONFIGS")} />
            <References of={shown?.references ?? []} />
            <Topics subject={name} uses={uses} />
          </div>
        </div>
      )}
      {dialog === "register" && (shown || unread) && <RegisterDialog subject={name} like={shown} onClose={close} />}
      {dialog === "delete" && <DeleteDialog subject={name} versions={versions ?? []} uses={uses} onClose={close} />}
    </>
  );
}
