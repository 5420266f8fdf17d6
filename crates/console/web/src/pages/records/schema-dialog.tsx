// The dialog that takes the Avro or Protobuf schema of a topic's keys or values.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { read, topicPath } from "../../api/client";
import { usePlan } from "../../api/plan";
import type { RecordAnswer, RecordQuery } from "../../api/types";
import { notice } from "../../frame/state";
import { counted, sentence } from "../../lib/format";
import { Dialog, Field } from "../../parts/dialog";
import { Failed, Pick } from "../../parts/layout";
import { forQuery, type PartName, type Schema, schemaOf, setSchema } from "./schemas";

const PARTS = [
  ["value", "Values"],
  ["key", "Keys"],
] as const;
/** The records that a schema is tried on while it is typed. */
const TRIED = 20;

interface Props {
  topic: string;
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

/** Says how a schema fits the newest records. The node refuses a wrong schema. */
async function trial(topic: string, part: PartName, schema: Schema, signal: AbortSignal): Promise<string> {
  if (!schema.text.trim()) return "Without a pasted schema, the registry decodes the records that refer to one of its schemas.";
  const body: RecordQuery = { order: "newest", limit: TRIED, schemas: { [part]: forQuery(schema) } };
  const { records } = await read<RecordAnswer>(topicPath(topic, "/records/query"), { body, signal });
  const tried = records.flatMap((record) => record[part] ?? []);
  const fitting = tried.filter((it) => it.decoded?.is_pasted);
  const problem = tried.find((it) => it.problem)?.problem;
  const reason = problem ? ` First mismatch: ${problem}` : "";
  return sentence(`It decodes ${fitting.length} of ${counted(tried.length, part)} in the newest records.${reason}`);
}

interface FormProps extends Props {
  part: PartName;
  onPick: (part: PartName) => void;
  onClose: () => void;
}

function SchemaForm({ topic, part, onPick, onClose }: FormProps): JSX.Element {
  const [schema, setText] = useState<Schema>(schemaOf(topic, part) ?? { text: "", message: "" });
  const isEmpty = !schema.text.trim();
  const { plan, failure } = usePlan((stop) => trial(topic, part, schema, stop), [schema]);
  const isWrong = failure?.code === "invalid";
  const save = (event: SubmitEvent): void => {
    event.preventDefault();
    if (!setSchema(topic, part, isEmpty ? undefined : schema))
      notice.value = "This browser cannot store the schema, so it is lost when you reload or close the tab.";
    onClose();
  };
  return (
    <form onSubmit={save}>
      <Pick label="Part of the records" options={PARTS} value={part} onPick={onPick} />
      <Field
        label="Avro schema or .proto files"
        hint="This browser keeps it, and sends it with each search. It takes the place of the registry."
      >
        <textarea
          rows={12}
          spellcheck={false}
          value={schema.text}
          onInput={(event) => setText({ ...schema, text: event.currentTarget.value })}
        />
      </Field>
      {!/^\s*($|[["]|\{(?!.*"schemaType"))/s.test(schema.text) && (
        <Field label="Message" hint="Defaults to the message given in the record's prefix, or else the first message.">
          <input
            autocomplete="off"
            value={schema.message}
            onInput={(event) => setText({ ...schema, message: event.currentTarget.value })}
          />
        </Field>
      )}
      <Failed action={isWrong ? "The schema is invalid" : "Cannot try the schema"} failure={failure} />
      {!failure && <p role="status">{plan ?? "Trying the schema…"}</p>}
      <footer>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
        <button type="submit" class="main" disabled={isWrong || !(isEmpty || plan || failure)}>
          Save
        </button>
      </footer>
    </form>
  );
}
