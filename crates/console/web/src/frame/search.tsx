// Finds topics, groups and nodes by a part of their name.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../api/poll";
import type { GroupList, NodeList, TopicList } from "../api/types";
import { groupHref, href, topicHref } from "../lib/address";
import { Dialog } from "../parts/dialog";
import { Failed, HiddenCharacters } from "../parts/layout";
import { moveFocus } from "../parts/table";
import { Name } from "../parts/values";
import { overview } from "./state";

/** The results of each kind. */
const LIMIT = 6;
const REFRESH_MS = 30_000;

export function Search({ onClose }: { onClose: () => void }): JSX.Element {
  const [text, setText] = useState("");
  const query = { filter: text, sort: "name", limit: LIMIT };
  const { data: topics, failure: topicFailure } = usePoll<TopicList>("topics", query, REFRESH_MS);
  const { data: groups, failure = topicFailure } = usePoll<GroupList>("groups", query, REFRESH_MS);
  const has = (name: string): boolean => name.toLowerCase().includes(text.trim().toLowerCase());
  const allNodes = usePoll<NodeList>("nodes", undefined, REFRESH_MS).data?.nodes ?? overview.value?.nodes;
  const nodes = allNodes?.filter((node) => has(`node ${node.id} ${node.address ?? ""} ${node.rack ?? ""}`)) ?? [];
  // The answers may still be those to an earlier text.
  const results = [
    ...(topics?.topics ?? []).map(({ name }) => ({ kind: "topic", name, target: topicHref(name) })).filter((it) => has(it.name)),
    ...(groups?.groups ?? []).map(({ id }) => ({ kind: "group", name: id, target: groupHref(id) })).filter((it) => has(it.name)),
    ...nodes.slice(0, LIMIT).map(({ id }) => ({ kind: "node", name: `node ${id}`, target: "#/nodes" })),
  ];
  const onKeyDown = (event: KeyboardEvent): void => {
    const within = event.currentTarget as HTMLElement;
    if (event.key === "Enter" && event.target instanceof HTMLInputElement) within.querySelector<HTMLElement>("a.found")?.click();
    else if (event.key === "ArrowDown" || event.key === "ArrowUp") moveFocus(within, event.key === "ArrowDown" ? 1 : -1);
    else return;
    event.preventDefault();
  };
  return (
    <Dialog title="Search" onClose={onClose}>
      <form class="search" onKeyDown={onKeyDown}>
        <input
          aria-label="Topic, group or node"
          placeholder="Topic, group or node"
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <HiddenCharacters text={text} />
        {results.map(({ kind, name, target }) => (
          <a key={kind + name} class="open row found" href={target} onClick={onClose}>
            <span class="grow cut">
              <Name of={name} />
            </span>
            <small>{kind}</small>
          </a>
        ))}
        {results.length === 0 && topics && groups && !failure && <p class="dim">No topic, group or node matches.</p>}
        <Failed action="Cannot search all topics and groups" failure={failure} />
        {text.trim() && (
          <a class="open row" href={href(["follow"], { key: text.trim() })} onClick={onClose}>
            <span class="grow cut">
              Follow <Name of={text.trim()} /> through the topics
            </span>
            <small>key</small>
          </a>
        )}
        {(topics?.page.next != null || groups?.page.next != null || nodes.length > LIMIT) && (
          <small>There are more. Type more of the name.</small>
        )}
      </form>
    </Dialog>
  );
}
