// The dialogs that create, grow and delete a topic.

import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { change, readIfExists, topicPath } from "../api/client";
import { usePoll } from "../api/poll";
import { useIsDisabled } from "../api/settings";
import type { ClientList, GroupList, NewTopic, TopicChange, TopicDetails } from "../api/types";
import { dlog, goTo, session } from "../frame/state";
import { topicHref } from "../lib/address";
import { counted, parsePairs, parseWhole, sizeText, whole } from "../lib/format";
import { type Change, ChangeDialog, Field } from "../parts/dialog";
import { Warning } from "../parts/layout";
import { Name } from "../parts/values";
import { CLIENTS_INTERVAL_MS } from "./clients";

/** The clients and groups that the dialog of a deletion names. */
const NAMED = 10;

/** The topic as the node has it now, if it exists. */
function currentTopic(name: string): Promise<TopicDetails | undefined> {
  return readIfExists(topicPath(name), { limit: 0 });
}

export function CreateDialog({ onClose }: { onClose: () => void }): JSX.Element {
  const prepare = (field: (name: string) => string): Change => {
    const count = (name: string, what: string): number | null =>
      field(name).trim() ? Number(parseWhole(field(name), what)) : null;
    const body: NewTopic = {
      name: field("topic").trim(),
      partitions: count("partitions", "The number of partitions"),
      replicas: count("replicas", "The number of replicas"),
      settings: Object.fromEntries(parsePairs(field("settings"), "setting")),
    };
    return {
      send: () => change("POST", "topics", { body }),
      isMade: async () => (await currentTopic(body.name)) !== undefined,
      done: () => {
        goTo(topicHref(body.name));
        return `The topic ${body.name} is created.`;
      },
    };
  };
  const command = (field: (name: string) => string): string | undefined =>
    dlog("topic create", [field("topic").trim() || "NAME"], {
      "--partitions": field("partitions").trim() || undefined,
      "--replicas": field("replicas").trim() || undefined,
      "--config": parsePairs(field("settings"), "setting").map((pair) => pair.join("=")),
    });
  return (
    <ChangeDialog title="Create a topic" submit="Create" prepare={prepare} command={command} onClose={onClose}>
      <Field label="Name" hint="Use a-z, A-Z, digits, dots, hyphens and underscores.">
        <input name="topic" required autocomplete="off" autocapitalize="none" />
      </Field>
      <div class="halves">
        <Field label="Partitions">
          <input
            name="partitions"
            inputmode="numeric"
            placeholder={`default: ${session.value?.default_partitions ?? "unknown"}`}
          />
        </Field>
        <Field label="Replicas">
          <input name="replicas" inputmode="numeric" placeholder={`default: ${session.value?.default_replicas ?? "unknown"}`} />
        </Field>
      </div>
      <Field label="Settings" hint="One on each line. Values may have units, such as 7d or 10GB.">
        <textarea name="settings" rows={3} placeholder="retention.ms=7d" />
      </Field>
    </ChangeDialog>
  );
}

export function GrowDialog({ topic, onClose }: { topic: TopicDetails; onClose: () => void }): JSX.Element {
  const { name, partition_count: expected } = topic;
  const prepare = (field: (name: string) => string): Change => {
    const total = Number(parseWhole(field("total"), "The number of partitions"));
    const body: TopicChange = { partitions: { expected, total } };
    return {
      send: () => change("PATCH", topicPath(name), { body }),
      isMade: async () => (await currentTopic(name))?.partition_count === total,
      done: () => `${name} has ${counted(total, "partition")} now.`,
    };
  };
  return (
    <ChangeDialog
      title="Add partitions"
      submit="Add partitions"
      prepare={prepare}
      command={(field) => dlog("topic alter", [name], { "--partitions": parseWhole(field("total"), "") })}
      onClose={onClose}
    >
      <Field label="New number of partitions" hint={`${name} has ${whole(expected)} now.`}>
        <input name="total" required inputmode="numeric" />
      </Field>
      <Warning>
        This cannot be undone. Most keys will map to a different partition, so their new records may be read before their old
        ones.
      </Warning>
    </ChangeDialog>
  );
}

function Names({ title, names, total }: { title: string; names?: string[]; total?: number }): JSX.Element {
  return (
    <>
      <dt>{title}</dt>
      <dd class="chips">
        {names?.map((name) => (
          <span key={name} class="chip">
            <Name of={name} />
          </span>
        ))}
        {names === undefined ? "unknown" : `${whole(total ?? 0)} in all`}
      </dd>
    </>
  );
}

interface ConfirmProps {
  name: string;
  /** Says whether the user has seen the lists and typed the name. */
  onConfirm: (isConfirmed: boolean) => void;
}

/** Lists the groups and connections of a topic, and asks for its name. */
export function ConfirmTopic({ name, onConfirm }: ConfirmProps): JSX.Element {
  const [typed, setTyped] = useState("");
  const groups = usePoll<GroupList>("groups", { topic: name, limit: NAMED }).data;
  const { data: clients, failure } = usePoll<ClientList>(topicPath(name, "/clients"), { limit: NAMED }, CLIENTS_INTERVAL_MS);
  const isConfirmed = typed.trim() === name && Boolean(clients || failure);
  useLayoutEffect(() => onConfirm(isConfirmed), [isConfirmed]);
  return (
    <>
      <dl class="facts">
        <Names title="Groups" names={groups?.groups.map((it) => it.id)} total={groups?.page.total} />
        <Names
          title="Connections"
          names={clients?.clients.map((it) => `${it.client_id ?? ""} ${it.address}`)}
          total={clients?.page.total}
        />
      </dl>
      {(clients?.is_incomplete || Boolean(groups?.missing_nodes.length)) && (
        <Warning>A node has not responded, so these lists may be incomplete.</Warning>
      )}
      <Field label="Type the name of the topic">
        <input autocomplete="off" autocapitalize="none" onInput={(event) => setTyped(event.currentTarget.value)} />
      </Field>
    </>
  );
}

interface DeleteProps {
  name: string;
  shown: TopicDetails | undefined;
  onClose: () => void;
}

export function DeleteDialog({ name, shown, onClose }: DeleteProps): JSX.Element {
  // The deletion is about the topic that the page showed when the dialog opened.
  const [topic] = useState(shown);
  const [isConfirmed, setIsConfirmed] = useState(false);
  const prepare = (): Change => ({
    send: () => change("DELETE", topicPath(name), { query: { id: topic?.id } }),
    isMade: async () => (await currentTopic(name))?.id !== topic?.id,
    done: () => {
      goTo("#/topics");
      return `The topic ${name} is deleted.`;
    },
  });
  const bytes = topic?.summary?.bytes;
  const bound = topic?.summary?.health.without_leader ? "at least " : "";
  const isDisabled = useIsDisabled("delete.topic.enable");
  return (
    <ChangeDialog
      title="Delete the topic"
      submit="Delete"
      isDangerous
      isBlocked={!isConfirmed || isDisabled}
      prepare={prepare}
      command={() => (isDisabled ? undefined : dlog("topic delete", [name]))}
      onClose={onClose}
    >
      <p>
        This deletes <b class="name">{name}</b> with all its records{bytes != null && ` (${bound}${sizeText(bytes)})`}, and the
        offsets of its groups.
      </p>
      {isDisabled ? (
        <Warning>Topics cannot be deleted, because delete.topic.enable is false.</Warning>
      ) : (
        <ConfirmTopic name={name} onConfirm={setIsConfirmed} />
      )}
    </ChangeDialog>
  );
}
