// The settings of the nodes.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read } from "../api/client";
import { usePoll } from "../api/poll";
import type { NodeList, NodeSetting, NodeSettingChange, NodeSettings } from "../api/types";
import { address, dlog, setQuery, useView } from "../frame/state";
import { counted } from "../lib/format";
import { blockedBy } from "../parts/dialog";
import { Action, Failed, Head, Panel, Pick, Warning } from "../parts/layout";
import { SettingDialog, ValueField } from "../parts/setting-dialog";
import { type Column, FilterInput, Table } from "../parts/table";
import { SettingName, SettingValue } from "../parts/values";

const INTERVAL_MS = 10_000;
const ORIGINS = { node: "set for this node", cluster: "set for all nodes", start: "set at startup", default: "default" };

const COLUMNS: Column<NodeSetting>[] = [
  { title: "Setting", class: "setting", cell: (it) => <SettingName of={it.name} /> },
  {
    title: "Value",
    class: "text",
    cell: (it) => (it.is_secret ? <i class="faint">secret</i> : <SettingValue name={it.name} value={it.value} />),
  },
  { title: "Origin", cell: (it) => (it.origin === "default" ? ORIGINS.default : <b>{ORIGINS[it.origin]}</b>) },
  { title: "Default", class: "text minor", cell: (it) => <code>{it.default}</code> },
  { title: "Description", class: "prose minor dim", cell: (it) => it.help },
];

function NodeChoice({ node }: { node: number | undefined }): JSX.Element {
  const nodes = usePoll<NodeList>("nodes", undefined, INTERVAL_MS).data?.nodes ?? [];
  return (
    <select
      aria-label="Node"
      value={address.value.query.node ?? node}
      onChange={(event) => setQuery({ node: event.currentTarget.value })}
    >
      {nodes.map(({ id }) => (
        <option key={id} value={id}>
          node {id}
        </option>
      ))}
    </select>
  );
}

export function SettingsPage(): JSX.Element {
  const { node: wanted, filter = "" } = address.value.query;
  const { data: last, failure } = usePoll<NodeSettings>("settings", { node: wanted }, INTERVAL_MS);
  // The last answer may be that of another node.
  const data = wanted === undefined || String(last?.node) === wanted ? last : undefined;
  useView("Settings", dlog("config show", [], { "--broker": data?.node, "--all": true }));
  const [edited, setEdited] = useState<NodeSetting>();
  const rank = (it: NodeSetting): number => Number(it.origin === "default") + Number(!it.has_effect);
  const rows = (data?.settings ?? [])
    .filter((it) => it.name.includes(filter.trim().toLowerCase()))
    .sort((one, other) => rank(one) - rank(other));
  const edit: Column<NodeSetting> = {
    title: "Change",
    cell: (it) =>
      it.is_dynamic ? (
        <Action blocked={blockedBy("ALTER_CONFIGS")} onClick={() => setEdited(it)}>
          <span class="unseen">{it.name}: </span>Change…
        </Action>
      ) : (
        <span class="faint">needs a restart</span>
      ),
  };
  const own = data?.settings.filter((it) => it.origin !== "default").length ?? 0;
  return (
    <>
      <Head
        title={data ? `Node ${data.node} has ${counted(own, "setting")} besides the defaults.` : "Settings"}
        facts="A value set for this node overrides a value set for all nodes, which overrides the file, environment and flags."
      />
      <Failed action="Cannot show the settings" failure={failure} />
      <Panel tools={[<FilterInput key="filter" label="Filter settings" />, <NodeChoice key="node" node={data?.node} />]}>
        <Table
          label="Settings"
          columns={[...COLUMNS, edit]}
          rows={rows}
          rowKey={(it) => it.name}
          source={`${data?.node} ${filter}`}
          empty={data && "No setting matches the filter."}
        />
      </Panel>
      {edited && data && <NodeDialog node={data.node} shown={edited} onClose={() => setEdited(undefined)} />}
    </>
  );
}

function NodeDialog({ node, shown, onClose }: { node: number; shown: NodeSetting; onClose: () => void }): JSX.Element {
  const [scope, setScope] = useState<"cluster" | "node">(shown.origin === "node" ? "node" : "cluster");
  const { name } = shown;
  const [only, target] = scope === "node" ? [node, `node ${node}`] : [undefined, "all nodes"];
  const own = (it: NodeSetting | undefined): string | null => it?.[`${scope}_value`] ?? null;
  const command = (value: string, setting: NodeSetting): string | undefined => {
    if (!value && own(setting) == null) return undefined;
    return dlog(value ? "config set" : "config reset", [value ? `${name}=${value}` : name], { "--broker": only });
  };
  return (
    <SettingDialog
      shown={shown}
      readAll={() => read<NodeSettings>("settings", { query: { node } })}
      own={own}
      send={(wanted) => change("PATCH", "settings", { body: { node: only, ...wanted } satisfies NodeSettingChange })}
      done={(value) => (value == null ? `${name} is no longer set for ${target}.` : `${name} is ${value} for ${target} now.`)}
      command={command}
      onClose={onClose}
    >
      {(setting) => (
        <>
          <p>
            It is <code>{setting.value ?? "not set"}</code> on node {node} now ({ORIGINS[setting.origin]}).
          </p>
          <Pick
            label="Nodes"
            options={[
              ["cluster", "All nodes"],
              ["node", `Node ${node}`],
            ]}
            value={scope}
            onPick={setScope}
          />
          <ValueField
            setting={shown}
            initial={shown.node_value ?? shown.cluster_value ?? ""}
            empty="the inherited value"
            isRequired={own(setting) == null}
          />
          {scope === "cluster" && setting.origin === "node" && (
            <Warning>Node {node} has a value of its own, which stays in effect.</Warning>
          )}
          {/^log\.(retention\.|cleanup\.policy)/.test(name) && (
            <Warning>
              In all topics without a value of their own, records that the new value does not keep are deleted within minutes.
            </Warning>
          )}
        </>
      )}
    </SettingDialog>
  );
}
