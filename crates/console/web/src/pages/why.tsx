// The causes of a group's lag.

import type { JSX } from "preact";
import type { Polled } from "../api/poll";
import type { Bar, Causes, LagCause } from "../api/types";
import { href, topicHref } from "../lib/address";
import { Failed, Panel } from "../parts/layout";
import { Flag, Num } from "../parts/values";

/** The causes that need no change. */
const HARMLESS_KINDS = ["catching_up", "delay", "not_due"];

/** The address and the text of the link that follows a remedy. */
function linkOf({ kind, place }: LagCause): [string, string] | undefined {
  if (kind === "no_leader") return ["#/nodes", "Show the nodes"];
  if (kind === "throttled") return ["#/access/quotas", "Show the quotas"];
  if (!place) return undefined;
  const { topic, partition: partitions, offset, key } = place;
  if (kind === "open_transaction") return [href(["transactions"], { filter: topic }), "Show the transaction"];
  if (kind === "lost_records") return [topicHref(topic, "settings", { filter: "retention" }), "Show the retention"];
  return [
    topicHref(topic, "records", { partitions, offset, key, order: "oldest" }),
    key == null ? "Show the next records" : "Show these records",
  ];
}

function Bars({ bars }: { bars: Bar[] }): JSX.Element {
  const top = Math.max(1, ...bars.map((bar) => Number(bar.value)));
  return (
    <div>
      {bars.map(({ label, value }) => (
        <div key={label} class="bar">
          <span class="dim cut">{label}</span>
          <Num of={value} />
          <progress aria-label={label} value={Number(value)} max={top} />
        </div>
      ))}
    </div>
  );
}

function Cause({ cause }: { cause: LagCause }): JSX.Element {
  const [target, text] = linkOf(cause) ?? [];
  const title = <bdi>{cause.title}.</bdi>;
  return (
    <div class="item cause" data-kind={cause.kind}>
      <div>
        <h3 class="problem">{HARMLESS_KINDS.includes(cause.kind) ? title : <Flag>{title}</Flag>}</h3>
        <p class="dim">
          <bdi>{cause.detail}</bdi>
        </p>
        <p>
          <b>What helps:</b> {cause.remedy} {target && <a href={target}>{text}</a>}
        </p>
      </div>
      <Bars bars={cause.bars} />
    </div>
  );
}

export function Why({ found: { data, failure } }: { found: Polled<Causes> }): JSX.Element | null {
  if (!data) return <Failed action="Cannot find the causes of the lag" failure={failure} />;
  if (data.verdict === "healthy") return null;
  return (
    <Panel title="Why is this group behind?">
      {data.causes.map((cause) => (
        <Cause key={cause.kind} cause={cause} />
      ))}
      {data.is_measuring && (
        <p class="item">
          Watching the group for {data.causes.length > 0 ? "further causes" : "its rates"}. This takes 15 to 80 s.
        </p>
      )}
      {!data.is_measuring && data.causes.length === 0 && (
        <p class="item">
          <b>The cause is unknown.</b> No known cause matches these facts.
        </p>
      )}
      <footer class="dim">
        {data.facts.join(" ")}
        {failure && " These findings are stale."}
      </footer>
    </Panel>
  );
}
