// The dialog that changes one setting of a topic or of nodes.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { type Change, ChangeDialog } from "./dialog";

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
