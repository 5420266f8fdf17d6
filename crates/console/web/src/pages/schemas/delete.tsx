// The dialog that deletes a subject or one of its versions.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, readIfExists } from "../../api/client";
import { subjectPath, type TopicUse, versionPath } from "../../api/registry";
import { dlog, goTo } from "../../frame/state";
import { href, subjectHref } from "../../lib/address";
import { counted, listed } from "../../lib/format";
import { type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Warning } from "../../parts/layout";

const NAMED_TOPICS = 5;

interface Props {
  subject: string;
  versions: number[];
  /** Missing while they are not known. */
  uses?: TopicUse[];
  onClose: () => void;
}

export function DeleteDialog({ subject, versions, uses, onClose }: Props): JSX.Element {
  // Empty for the whole subject.
  const [version, setVersion] = useState("");
  const topics = [...new Set(uses?.map((use) => use.topic))];
  const prepare = (): Change => ({
    send: () => change("DELETE", version ? versionPath(subject, version) : subjectPath("subjects", subject)),
    isMade: async () => !(await readIfExists(versionPath(subject, version || "latest"))),
    done: () => {
      goTo(version && versions.length > 1 ? subjectHref(subject) : href(["schemas"]));
      return version ? `Version ${version} of ${subject} is deleted.` : `The subject ${subject} is deleted.`;
    },
  });
  return (
    <ChangeDialog
      title={`Delete ${subject}`}
      submit="Delete"
      isDangerous
      prepare={prepare}
      command={() => dlog("schema delete", version ? [subject, version] : [subject])}
      onClose={onClose}
    >
      <Field label="Versions" hint="The schema ids remain valid, so consumers can still decode the existing records.">
        <select value={version} onChange={(event) => setVersion(event.currentTarget.value)}>
          <option value="">The whole subject, with {counted(versions.length, "version")}</option>
          {versions.toReversed().map((number) => (
            <option key={number} value={number}>
              Only version {number}
            </option>
          ))}
        </select>
      </Field>
      {!uses && <Warning>The topics that use this subject are not known yet.</Warning>}
      {topics.length > 0 && (
        <Warning>
          The subject is used by {listed(topics.slice(0, NAMED_TOPICS), topics.length)}. Producers that look up a deleted version
          fail, unless they may register it again.
        </Warning>
      )}
    </ChangeDialog>
  );
}
