// The dialog that takes the Avro or Protobuf schema of a topic's keys or values.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { Failure } from "../../api/client";
import type { ShownRecord } from "../../api/types";
import { notice } from "../../frame/state";
import { counted, sentence } from "../../lib/format";
import { compile, type Schema } from "../../lib/schema/decode";
import { Dialog, Field } from "../../parts/dialog";
import { Failed, Pick } from "../../parts/layout";
import { type PartName, schemaOf, setSchema, tryDecode } from "./schemas";

const PARTS = [
  ["value", "Values"],
  ["key", "Keys"],
] as const;
/** The records that a schema is tried on while it is typed. */
const TRIED = 20;

interface Props {
  topic: string;
  sample: ShownRecord[];
}

export function SchemaButton(props: Props): JSX.Element {
  const [isOpen, setIsOpen] = useState(false);
  const [part, setPart] = useState<PartName>("value");
  const close = (): void => setIsOpen(false);
  return (
    <>
      <button type="button" onClick={() => setIsOpen(true)}>
        {PARTS.some(([part]) => schemaOf(props.topic, part)) ? "Edit schema" : "Add schema"}
      </button>
      {isOpen && (
        <Dialog title={`Schema of ${props.topic}`} onClose={close}>
          <SchemaForm key={part} {...props} part={part} onPick={setPart} onClose={close} />
        </Dialog>
      )}
    </>
  );
}

/** Says how a schema fits some records. */
function trial(schema: Schema, part: PartName, sample: ShownRecord[]): string | Failure {
  try {
    const decode = compile(schema);
    const previews = sample.flatMap((record) => record[part] ?? []).filter((it) => !it.is_cut);
    const tried = previews.slice(0, TRIED).map((it) => tryDecode(decode, it));
    const failures = tried.filter((it) => it instanceof Failure);
    const reason = failures[0] ? ` The first other one does not fit: ${failures[0].message}` : "";
    return sentence(`It fits ${tried.length - failures.length} of ${counted(tried.length, part)} on the page.${reason}`);
  } catch (error) {
    return Failure.of(error);
  }
}

interface FormProps extends Props {
  part: PartName;
  onPick: (part: PartName) => void;
  onClose: () => void;
}

function SchemaForm({ topic, sample, part, onPick, onClose }: FormProps): JSX.Element {
  const [schema, setText] = useState<Schema>(schemaOf(topic, part)?.schema ?? { text: "", message: "" });
  const isEmpty = !schema.text.trim();
  const result = useMemo(
    () => (isEmpty ? "Without a schema, the bytes are shown as JSON, text or hex." : trial(schema, part, sample)),
    [schema],
  );
  const save = (event: SubmitEvent): void => {
    event.preventDefault();
    if (!setSchema(topic, part, isEmpty ? undefined : schema)) notice.value = "This browser forgets the schema with this page.";
    onClose();
  };
  return (
    <form onSubmit={save}>
      <Pick label="Part of the records" options={PARTS} value={part} onPick={onPick} />
      <Field label="Avro schema or .proto files" hint="It stays in this browser. Filters still compare the bytes.">
        <textarea
          rows={12}
          spellcheck={false}
          value={schema.text}
          onInput={(event) => setText({ ...schema, text: event.currentTarget.value })}
        />
      </Field>
      {!/^\s*($|[["]|\{(?!.*"schemaType"))/s.test(schema.text) && (
        <Field label="Message" hint="Empty for the first one, or the one that the prefix of a record names.">
          <input
            autocomplete="off"
            value={schema.message}
            onInput={(event) => setText({ ...schema, message: event.currentTarget.value })}
          />
        </Field>
      )}
      {result instanceof Failure ? <Failed action="This is no schema" failure={result} /> : <p role="status">{result}</p>}
      <footer>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
        <button type="submit" class="main" disabled={result instanceof Failure}>
          Save
        </button>
      </footer>
    </form>
  );
}
