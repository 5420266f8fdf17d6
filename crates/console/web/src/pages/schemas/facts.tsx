// The lists beside the text of a subject.

import type { JSX } from "preact";
import type { Reference, TopicUse } from "../../api/registry";
import { subjectHref, topicHref } from "../../lib/address";
import { whole } from "../../lib/format";
import { Panel } from "../../parts/layout";
import { Name } from "../../parts/values";
import { VersionLink } from "./links";

const LISTED_VERSIONS = 8;
const LISTED_TOPICS = 100;

export function Versions({ subject, versions, current }: { subject: string; versions: number[]; current: number }): JSX.Element {
  const newest = versions.toReversed();
  return (
    <Panel title="Versions">
      {newest.slice(0, LISTED_VERSIONS).map((version, at) => (
        <div key={version} class={version === current ? "item row current" : "item row"}>
          <span class="grow">
            <a href={subjectHref(subject, { version })} aria-current={version === current}>
              Version {version}
            </a>
          </span>
          {newest[at + 1] && <a href={subjectHref(subject, { version, from: newest[at + 1] })}>Changes since {newest[at + 1]}</a>}
        </div>
      ))}
      {versions.length > LISTED_VERSIONS && <p class="item dim">and {whole(versions.length - LISTED_VERSIONS)} older</p>}
    </Panel>
  );
}

export function References({ of }: { of: Reference[] }): JSX.Element | null {
  if (of.length === 0) return null;
  return (
    <Panel title="References">
      {of.map(({ name, subject, version }) => (
        <p key={name} class="item">
          <code>
            <Name of={name} />
          </code>{" "}
          is <VersionLink subject={subject} version={version} />
        </p>
      ))}
    </Panel>
  );
}

export function Topics({ subject, uses }: { subject: string; uses: TopicUse[] | undefined }): JSX.Element | null {
  if (!uses) return null;
  return (
    <Panel title="Topics that use it">
      {uses.length === 0 && <p class="item dim">None. The subjects of a topic are named TOPIC-value and TOPIC-key.</p>}
      {uses.slice(0, LISTED_TOPICS).map((use) => (
        <p key={`${use.topic} ${use.subject}`} class="item">
          <a href={topicHref(use.topic)}>
            <Name of={use.topic} />
          </a>
          {use.subject !== subject && (
            <span class="dim">
              , through{" "}
              <a href={subjectHref(use.subject)}>
                <Name of={use.subject} />
              </a>
            </span>
          )}
        </p>
      ))}
      {uses.length > LISTED_TOPICS && <p class="item dim">and {whole(uses.length - LISTED_TOPICS)} more</p>}
    </Panel>
  );
}
