// The dialog for a new subject or version. The registry checks the schema while it is typed.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read, readIfExists } from "../../api/client";
import { usePlan } from "../../api/plan";
import {
  FORMAT_NAMES,
  type Reference,
  type SchemaSource,
  type SchemaType,
  type SchemaVersion,
  subjectPath,
  type Verdict,
} from "../../api/registry";
import { dlog, goTo } from "../../frame/state";
import { subjectHref } from "../../lib/address";
import { parsePairs, whole } from "../../lib/format";
import { type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Failed, Warning } from "../../parts/layout";
import { Flag } from "../../parts/values";
import { readableText, referenceText } from "./text";

const FILES = { AVRO: "schema.avsc", PROTOBUF: "schema.proto", JSON: "schema.json" };
const MAX_SCHEMA_BYTES = 1 << 20;
const LISTED_REASONS = 10;
/** The registry's number for the latest version. */
const LATEST = -1;

interface Inputs {
  subject: string;
  schema: string;
  /** Without it the text decides. */
  format?: SchemaType;
  references: string;
}

interface Check extends Verdict {
  /** The version that has this schema already. */
  existing?: number;
}

/** Indentation counts towards the registry's limit, so a large schema stays as it is stored. */
function editableText(source: SchemaSource): string {
  const text = readableText(source);
  return new Blob([text]).size > MAX_SCHEMA_BYTES ? source.schema : text;
}

function formatOf({ format, schema }: Inputs): SchemaType {
  if (format) return format;
  const afterComments = schema.replace(/^(\s+|\/\/[^\n]*|\/\*.*?\*\/)*/s, "");
  if (!/^($|[{["])/.test(afterComments)) return "PROTOBUF";
  return /"(\$schema|properties)"\s*:|"type"\s*:\s*"object"/.test(schema) && !/"fields"\s*:\s*\[/.test(schema) ? "JSON" : "AVRO";
}

function parseReferences(text: string): Reference[] {
  return parsePairs(text, "reference").map(([name, target]) => {
    const [, subject = target, version] = /^(.+):(\d+|latest)$/.exec(target) ?? [];
    return { name, subject, version: Number(version) || LATEST };
  });
}

function sourceOf(inputs: Inputs): SchemaSource {
  return { schema: inputs.schema, schemaType: formatOf(inputs), references: parseReferences(inputs.references) };
}

async function versionWith(subject: string, source: SchemaSource): Promise<number | undefined> {
  const found = await readIfExists<SchemaVersion>(subjectPath("subjects", subject), undefined, source);
  // The registry also searches other contexts. It names the default context without a prefix.
  return found?.subject === subject.replace(/^:\.:/, "") ? found.version : undefined;
}

async function checked(subject: string, body: SchemaSource, signal: AbortSignal): Promise<Check> {
  const path = subjectPath("compatibility/subjects", subject, "/versions");
  const verdict = await read<Verdict>(path, { query: { verbose: true }, body, signal });
  return { ...verdict, existing: await versionWith(subject, body) };
}

function registration(subject: string, body: SchemaSource): Change {
  let id: number | undefined;
  return {
    send: async () => {
      ({ id } = await change<{ id: number }>("POST", subjectPath("subjects", subject, "/versions"), { body }));
    },
    isMade: async () => (await versionWith(subject, body)) !== undefined,
    done: () => {
      goTo(subjectHref(subject));
      return `The schema is registered in ${subject}${id === undefined ? "" : `, with the id ${id}`}.`;
    },
  };
}

function Result({ check: { existing, is_compatible, messages } }: { check: Check }): JSX.Element {
  if (existing) return <p class="note">Version {existing} has this schema already.</p>;
  if (is_compatible) return <p class="note">The schema is valid, and compatible with the subject.</p>;
  return (
    <div class="note bad">
      <Flag isBad>The schema is not compatible.</Flag>
      <ul>
        {messages.slice(0, LISTED_REASONS).map((message, at) => (
          <li key={at}>
            <bdi>{message}</bdi>
          </li>
        ))}
        {messages.length > LISTED_REASONS && <li>and {whole(messages.length - LISTED_REASONS)} more</li>}
      </ul>
    </div>
  );
}

function Fields({
  inputs,
  isNew,
  set,
}: {
  inputs: Inputs;
  isNew: boolean;
  set: (changes: Partial<Inputs>) => void;
}): JSX.Element {
  const bound = (name: "subject" | "schema" | "references") => ({
    value: inputs[name],
    spellcheck: false,
    onInput: (event: Event) => set({ [name]: (event.currentTarget as HTMLInputElement).value }),
  });
  return (
    <>
      {isNew && (
        <Field label="Subject" hint="Serializers use TOPIC-value and TOPIC-key.">
          <input required autocomplete="off" autocapitalize="none" {...bound("subject")} />
        </Field>
      )}
      <Field label="Schema">
        <textarea rows={12} required {...bound("schema")} />
      </Field>
      <div class="halves">
        <Field label="Format">
          <select value={formatOf(inputs)} onChange={(event) => set({ format: event.currentTarget.value as SchemaType })}>
            {Object.entries(FORMAT_NAMES).map(([format, title]) => (
              <option key={format} value={format}>
                {title}
              </option>
            ))}
          </select>
        </Field>
        <Field label="References" hint="name=subject:version, one on each line.">
          <textarea rows={2} {...bound("references")} />
        </Field>
      </div>
    </>
  );
}

interface Props {
  /** Without it the user names a subject. */
  subject?: string;
  /** The version that the text begins with. */
  like?: SchemaVersion;
  onClose: () => void;
}

export function RegisterDialog({ subject: given, like, onClose }: Props): JSX.Element {
  const [inputs, setInputs] = useState<Inputs>(() => ({
    subject: "",
    schema: like ? editableText(like) : "",
    format: like && (like.schemaType ?? "AVRO"),
    references: (like?.references ?? []).map(referenceText).join("\n"),
  }));
  const subject = given ?? inputs.subject.trim();
  const isFilled = Boolean(subject && inputs.schema.trim());
  const { plan, failure } = usePlan(async (stop) => (isFilled ? checked(subject, sourceOf(inputs), stop) : undefined), [inputs]);
  const command = (): string | undefined =>
    dlog("schema register", [subject || "SUBJECT", FILES[formatOf(inputs)]], {
      "-r": parsePairs(inputs.references, "reference").map((pair) => pair.join("=")),
    });
  return (
    <ChangeDialog
      title={given ? `New version of ${given}` : "New subject"}
      submit="Register"
      // The registration makes the same check, so it may follow a check that got no answer.
      isBlocked={!failure?.isTemporary && (!plan?.is_compatible || Boolean(plan.existing))}
      prepare={() => registration(subject, sourceOf(inputs))}
      command={plan?.is_compatible === false ? undefined : command}
      onClose={onClose}
    >
      <Fields inputs={inputs} isNew={!given} set={(changes) => setInputs((last) => ({ ...last, ...changes }))} />
      <div class="verdict" aria-live="polite">
        {plan && <Result check={plan} />}
        {plan?.warnings?.slice(0, LISTED_REASONS).map((text) => (
          <Warning key={text}>{text}</Warning>
        ))}
        {isFilled && !plan && !failure && <p class="dim">Checking the schema…</p>}
        <Failed action="The check failed" failure={failure} />
      </div>
    </ChangeDialog>
  );
}
