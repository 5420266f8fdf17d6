// The fields for the key or the value of a new record.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { read } from "../../api/client";
import { useOnce } from "../../api/poll";
import { FORMAT_NAMES, type SchemaVersion, subjectPath, versionPath } from "../../api/registry";
import type { ChosenSchema } from "../../api/types";
import { messagesOf } from "../../lib/protobuf";
import { Field } from "../../parts/dialog";
import { Failed, Pick, Warning } from "../../parts/layout";
import { Name } from "../../parts/values";
import { SchemaText } from "../schemas/text";
import { type Draft, type Form, hexOfPreview, isNull, keepsBytes, type Start } from "./draft";
import { TITLES } from "./part";
import type { PartName } from "./schemas";

const FORMS = [
  ["schema", "JSON with schema"],
  ["text", "Text"],
  ["hex", "Hex"],
  ["empty", "Empty"],
  ["null", "Null"],
] as const;

interface SelectProps {
  title: string;
  part: PartName;
  options: (readonly [string, string])[];
  value: string;
  onPick: (value: string) => void;
}

function Select({ title, part, options, value, onPick }: SelectProps): JSX.Element {
  return (
    <Field label={title}>
      <select aria-label={`${title} of the ${part}`} value={value} onChange={(event) => onPick(event.currentTarget.value)}>
        {options.map(([option, text]) => (
          <option key={option} value={option}>
            {text}
          </option>
        ))}
      </select>
    </Field>
  );
}

interface ChoiceProps {
  part: PartName;
  subjects: string[];
  choice: ChosenSchema;
  onChange: (choice: ChosenSchema) => void;
}

function Choice({ part, subjects, choice, onChange }: ChoiceProps): JSX.Element {
  const { subject, version, message } = choice;
  const versions = useOnce(() => read<number[]>(subjectPath("subjects", subject, "/versions")), [subject]).data ?? [];
  const { data, failure } = useOnce(() => read<SchemaVersion>(versionPath(subject, version ?? "latest")), [subject, version]);
  const messages = useMemo(() => (data?.schemaType === "PROTOBUF" ? messagesOf(data.schema).map((it) => it.name) : []), [data]);
  const [isOpen, setIsOpen] = useState(false);
  const named = (names: (string | number)[]) => names.map((name) => [String(name), String(name)] as const);
  return (
    <>
      <div class="choice">
        <Select
          title={data ? `${FORMAT_NAMES[data.schemaType ?? "AVRO"]} subject` : "Subject"}
          part={part}
          options={named(subjects)}
          value={subject}
          onPick={(subject) => onChange({ subject })}
        />
        <Select
          title="Version"
          part={part}
          options={[["", "latest"], ...named(versions.toReversed())]}
          value={String(version ?? "")}
          onPick={(picked) => onChange({ ...choice, version: picked ? Number(picked) : undefined })}
        />
        {(messages.length > 1 || (message && data && !messages.includes(message))) && (
          <Select
            title="Message"
            part={part}
            options={named([...new Set([...messages, message ?? []].flat())])}
            value={message ?? messages[0] ?? ""}
            onPick={(message) => onChange({ ...choice, message })}
          />
        )}
      </div>
      <details onToggle={(event) => setIsOpen(event.currentTarget.open)}>
        <summary class="dim">Show the schema</summary>
        {isOpen && data && <SchemaText key={data.id} of={data} />}
      </details>
      <Failed action="Cannot read the schema" failure={failure} />
    </>
  );
}

/** An unchanged record shows its JSON or its bytes, as the form asks. */
function withForm(draft: Draft, form: Form, start: Start): Draft {
  if (start.draft.form !== "schema" || !start.original || !keepsBytes(draft, start)) return { ...draft, form };
  return form === "hex" ? { ...draft, form, text: hexOfPreview(start.original) } : { ...start.draft, form };
}

interface Props {
  part: PartName;
  /** The subjects of the topic. */
  subjects: string[];
  start: Start;
  draft: Draft;
  onChange: (draft: Draft) => void;
}

export function DraftField({ part, subjects, start, draft, onChange }: Props): JSX.Element {
  const { form, choice } = draft;
  const isKeptEncoded = keepsBytes(draft, start) && start.original?.decoded;
  const [sendsNull, hasText] = [isNull(part, draft, start), form !== "null" && form !== "empty"];
  const isRaw = form !== "schema" && !sendsNull && !(isKeptEncoded && !isKeptEncoded.is_pasted);
  const type = (text: string): void => onChange({ ...draft, text, form: hasText ? form : choice ? "schema" : "text" });
  return (
    <div class="bytes">
      <Field label={TITLES[part]}>
        <textarea
          name={part}
          rows={part === "key" ? Math.min(3, start.draft.text.split("\n").length) : 6}
          spellcheck={false}
          value={hasText ? draft.text : ""}
          placeholder={sendsNull ? "null" : form === "schema" ? "" : "empty"}
          onInput={(event) => type(event.currentTarget.value)}
        />
      </Field>
      <Pick
        label={`Form of the ${part}`}
        options={FORMS.filter(([it]) => (it !== "schema" || choice) && (it !== "empty" || part === "key"))}
        value={form}
        onPick={(form) => onChange(withForm(draft, form, start))}
      />
      {form === "schema" && choice && (
        <Choice
          part={part}
          subjects={[...new Set([start.draft.choice?.subject ?? choice.subject, ...subjects])]}
          choice={choice}
          onChange={(choice) => onChange({ ...draft, choice })}
        />
      )}
      {isKeptEncoded && (
        <small>
          {start.draft.form === "schema"
            ? `The ${part} is unchanged, so it keeps its bytes.`
            : "The registry has no version with this schema, so only the bytes can be edited."}
        </small>
      )}
      {isRaw && start.expected && (
        <Warning>
          This {part} is sent as it is, without the schema <Name of={start.expected} />. Consumers that expect the schema may fail
          on it.
        </Warning>
      )}
    </div>
  );
}
