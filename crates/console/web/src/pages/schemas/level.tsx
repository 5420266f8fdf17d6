// The compatibility level of a subject.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, readIfExists } from "../../api/client";
import { useOnce, usePoll } from "../../api/poll";
import { subjectPath } from "../../api/registry";
import { dlog } from "../../frame/state";
import { type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Failed, Panel } from "../../parts/layout";

const INTERVAL_MS = 5000;
const LEVELS: Record<string, string> = {
  BACKWARD: "A new schema must read the data of the latest version. Upgrade consumers first.",
  BACKWARD_TRANSITIVE: "A new schema must read the data of all versions. Upgrade consumers first.",
  FORWARD: "The latest version must read the data of a new schema. Upgrade producers first.",
  FORWARD_TRANSITIVE: "All versions must read the data of a new schema. Upgrade producers first.",
  FULL: "A new schema and the latest version must read each other's data.",
  FULL_TRANSITIVE: "A new schema and all versions must read each other's data.",
  NONE: "Every valid schema is accepted, even if consumers fail on it.",
};

interface Config {
  compatibilityLevel?: string;
}

/** Empty for a subject that follows the default. */
async function ownLevel(subject: string): Promise<string> {
  return (await readIfExists<Config>(subjectPath("config", subject)))?.compatibilityLevel ?? "";
}

/** DELETE removes all settings of a subject, also its alias and its rules. */
async function resetLevel(path: string): Promise<void> {
  const names = Object.keys((await readIfExists<Config>(path)) ?? {});
  if (names.every((name) => name === "compatibilityLevel")) await change("DELETE", path);
  else await change("PUT", path, { body: { compatibility: null } });
}

export function Level({ subject, blocked }: { subject: string; blocked?: string }): JSX.Element {
  const { data, failure } = usePoll<Config>(subjectPath("config", subject), { defaultToGlobal: true }, INTERVAL_MS);
  const [isChanging, setIsChanging] = useState(false);
  const tools = (
    <Action blocked={blocked} onClick={() => setIsChanging(true)}>
      Change…
    </Action>
  );
  return (
    <Panel title="Compatibility" tools={tools}>
      <Failed action="Cannot read the level" failure={failure} />
      {data?.compatibilityLevel && (
        <div class="item">
          <b>{data.compatibilityLevel}</b>
          <p class="dim">{LEVELS[data.compatibilityLevel]}</p>
        </div>
      )}
      {isChanging && <LevelDialog subject={subject} onClose={() => setIsChanging(false)} />}
    </Panel>
  );
}

function LevelDialog({ subject, onClose }: { subject: string; onClose: () => void }): JSX.Element {
  const { data: own, failure } = useOnce(() => ownLevel(subject), []);
  const [picked, setPicked] = useState<string>();
  const [level, path] = [picked ?? own ?? "", subjectPath("config", subject)];
  const prepare = (): Change => ({
    send: () => (level ? change("PUT", path, { body: { compatibility: level } }) : resetLevel(path)),
    isMade: async () => (await ownLevel(subject)) === level,
    done: () => `${subject} has ${level ? `the level ${level}` : "the default level"}.`,
  });
  const isUnchanged = own === undefined || level === own;
  const flags = level ? { "--set": level } : { "--reset": true };
  return (
    <ChangeDialog
      title={`Compatibility of ${subject}`}
      submit="Save"
      isBlocked={isUnchanged}
      prepare={prepare}
      command={() => dlog("schema level", [subject], isUnchanged ? {} : flags)}
      onClose={onClose}
    >
      <Field label="Level" hint={LEVELS[level] ?? "The subject follows the level of its context, or of the whole registry."}>
        <select value={level} onChange={(event) => setPicked(event.currentTarget.value)}>
          <option value="">The default</option>
          {Object.keys(LEVELS).map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </Field>
      <Failed action="Cannot read the level" failure={failure} />
    </ChangeDialog>
  );
}
