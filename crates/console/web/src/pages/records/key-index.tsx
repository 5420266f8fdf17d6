// Shows the progress of a topic's key index, and offers an index when a search for a key is slow.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { change, read, topicPath } from "../../api/client";
import type { RecordAnswer, TopicChange, TopicSettings } from "../../api/types";
import { dlog, setQuery } from "../../frame/state";
import { type Change, ChangeDialog } from "../../parts/dialog";
import { Action, Warning } from "../../parts/layout";

const SETTING = "dlog.key.index";
/** A search that takes this long is slow. */
const SLOW_MS = 1000;

function IndexDialog({ topic, onClose }: { topic: string; onClose: () => void }): JSX.Element {
  const current = async (): Promise<string | null> => {
    const { settings } = await read<TopicSettings>(topicPath(topic, "/settings"));
    return settings.find((it) => it.name === SETTING && it.is_set)?.value ?? null;
  };
  const prepare = (): Change => ({
    send: async () => {
      const body: TopicChange = { settings: [{ name: SETTING, expected: await current(), value: "true" }] };
      await change("PATCH", topicPath(topic), { body });
    },
    isMade: async () => (await current()) === "true",
    done: () => `The key index of ${topic} is being built.`,
  });
  return (
    <ChangeDialog
      title="Add a key index"
      submit="Add the index"
      prepare={prepare}
      command={() => dlog("topic alter", [topic], { "--config": `${SETTING}=true` })}
      onClose={onClose}
    >
      <p>Each replica indexes the records of {topic} in the background. The index takes about 8 bytes per record.</p>
    </ChangeDialog>
  );
}

/** Says what a search with the index may have missed, and repeats it as a scan. */
export function EncodedKeys(): JSX.Element {
  return (
    <Warning>
      The key index compares bytes, so records whose key was encoded with a schema are left out.{" "}
      <button type="button" class="link" onClick={() => setQuery({ scan: true })}>
        Search without the index
      </button>
    </Warning>
  );
}

interface Props {
  topic: string;
  answer?: RecordAnswer;
  isReading: boolean;
  /** The reason why the user cannot change settings. */
  blocked?: string;
}

export function KeyIndexNote({ topic, answer, isReading, blocked }: Props): JSX.Element | null {
  const [isSlow, setSlow] = useState(false);
  const [isOpen, setOpen] = useState(false);
  useEffect(() => {
    const timer = isReading ? setTimeout(() => setSlow(true), SLOW_MS) : undefined;
    return () => clearTimeout(timer);
  }, [isReading]);
  const { is_enabled, percent } = answer?.key_index ?? {};
  return (
    <>
      {is_enabled && (percent ?? 100) < 100 && <p class="dim">The key index is {percent}% built. The rest is scanned.</p>}
      {is_enabled === false && isSlow && (
        <p class="row dim">
          This search scans the topic.
          <Action blocked={blocked} onClick={() => setOpen(true)}>
            Add a key index…
          </Action>
        </p>
      )}
      {isOpen && <IndexDialog topic={topic} onClose={() => setOpen(false)} />}
    </>
  );
}
