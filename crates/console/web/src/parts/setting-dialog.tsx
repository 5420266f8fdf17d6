// The dialog that changes one setting of a topic or of nodes.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import type { AcceptedValues } from "../api/types";
import { sentence } from "../lib/format";
import { type Change, ChangeDialog, Field } from "./dialog";

interface Props<S> {
  shown: S;
  readAll: () => Promise<{ settings: S[] }>;
  /** The value that the changed topic or nodes have of their own. */
  own: (setting: S | undefined) => string | null;
  send: (change: { name: string; expected: string | null; value: string | null }) => ReturnType<Change["send"]>;
  done: (value: string | null) => string;
  command: (value: string, setting: S) => string | undefined;
  onClose: () => void;
  /** The rest of the form. It has the field `value`. */
  children: (setting: S) => ComponentChildren;
}

export function SettingDialog<S extends { name: string; help?: string | null }>(props: Props<S>): JSX.Element {
  const { shown, readAll, own, send, done, command, onClose, children } = props;
  // The values that the user has seen. They are read again only after a conflict.
  const [setting, setSetting] = useState(shown);
  const { name } = setting;
  const current = async (): Promise<S | undefined> => (await readAll()).settings.find((it) => it.name === name);
  const prepare = (field: (name: string) => string): Change => {
    const [expected, wanted] = [own(setting), field("value").trim() || null];
    let value = wanted;
    return {
      send: () => send({ name, expected, value: wanted }),
      isMade: async () => {
        // The node stores a value without its unit, so each new value counts.
        value = own(await current());
        return value === wanted || value !== expected;
      },
      done: () => done(value),
    };
  };
  return (
    <ChangeDialog
      title={`Change ${name}`}
      submit="Save"
      prepare={prepare}
      command={(field) => command(field("value").trim(), setting)}
      onConflict={() => void current().then((now) => now && setSetting(now), onClose)}
      onClose={onClose}
    >
      <p class="dim">{setting.help}</p>
      {children(setting)}
    </ChangeDialog>
  );
}

interface ValueProps {
  setting: { name: string; accepts?: AcceptedValues | null };
  initial: string;
  /** What an empty value means, such as `the default`. */
  empty: string;
  isRequired?: boolean;
  onInput?: (value: string) => void;
}

function valueHint({ name, accepts }: ValueProps["setting"]): string {
  if (name.endsWith(".ms")) return "Milliseconds, or a duration such as 30s or 7d.";
  if (/\.bytes(\.|$)/.test(name)) return "Bytes, or a size such as 512KB or 10GB.";
  return sentence(accepts?.description ?? "");
}

/** The field `value`: a list if the setting has few values, and otherwise text. */
export function ValueField({ setting, initial, empty, isRequired, onInput }: ValueProps): JSX.Element {
  const choices = setting.accepts?.choices ?? [];
  const [chosen, setChosen] = useState(choices.find((choice) => choice.toLowerCase() === initial.trim().toLowerCase()) ?? "");
  if (choices.length > 0) {
    return (
      <Field label="New value">
        <select name="value" required={isRequired} value={chosen} onInput={(event) => setChosen(event.currentTarget.value)}>
          <option value="">{empty}</option>
          {choices.map((choice) => (
            <option key={choice}>{choice}</option>
          ))}
        </select>
      </Field>
    );
  }
  return (
    <Field label="New value" hint={`${valueHint(setting)} Empty for ${empty}.`.trim()}>
      <input
        name="value"
        required={isRequired}
        autocomplete="off"
        autocapitalize="none"
        defaultValue={initial}
        onInput={(event) => onInput?.(event.currentTarget.value.trim())}
      />
    </Field>
  );
}
