import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read, topicPath } from "../api/client";
import { usePoll } from "../api/poll";
import type { SettingRow, TopicChange, TopicDetails, TopicSettings } from "../api/types";
import { address, dlog, useView } from "../frame/state";
import { lacks, noController } from "../parts/dialog";
import { Action, Failed, Panel, Warning } from "../parts/layout";
import { SettingDialog, ValueField } from "../parts/setting-dialog";
import { type Column, FilterInput, Table } from "../parts/table";
import { SettingName, SettingValue } from "../parts/values";
import { RetentionPlan } from "./trim";

const INTERVAL_MS = 5000;

/** The value that the topic has of its own. */
function own(setting: SettingRow | undefined): string | null {
  return setting?.is_set ? (setting.value ?? null) : null;
}

export function SettingsTab({ topic: { name, missing_rights } }: { topic: TopicDetails }): JSX.Element {
  useView(name, dlog("topic describe", [name]));
  const { data, failure } = usePoll<TopicSettings>(topicPath(name, "/settings"), undefined, INTERVAL_MS);
  const [edited, setEdited] = useState<SettingRow>();
  const filter = address.value.query.filter?.trim().toLowerCase() ?? "";
  const rank = (setting: SettingRow): number => Number(!setting.is_set) + Number(!setting.has_effect);
  const rows = (data?.settings ?? []).filter((it) => it.name.includes(filter)).sort((one, other) => rank(one) - rank(other));
  const blocked = lacks(missing_rights, "ALTER_CONFIGS", "topic") ?? noController();
  const columns: Column<SettingRow>[] = [
    { title: "Setting", class: "setting", cell: (setting) => <SettingName of={setting.name} /> },
    {
      title: "Value",
      class: "text",
      cell: (setting) => <SettingValue name={setting.name} value={setting.value} />,
    },
    { title: "Origin", cell: (setting) => (setting.is_set ? <b>this topic</b> : "default") },
    { title: "Description", class: "prose minor dim", cell: (setting) => setting.help },
    {
      title: "Change",
      cell: (setting) => (
        <Action blocked={blocked} onClick={() => setEdited(setting)}>
          <span class="unseen">{setting.name}: </span>Change…
        </Action>
      ),
    },
  ];
  if (failure && !data) return <Failed action="Cannot show the settings" failure={failure} />;
  return (
    <Panel tools={<FilterInput label="Filter settings" />}>
      <Table
        label="Settings"
        columns={columns}
        rows={rows}
        rowKey={(it) => it.name}
        source={`${Boolean(data)} ${filter}`}
        empty={data && "No setting matches the filter."}
      />
      {edited && <TopicDialog topic={name} shown={edited} onClose={() => setEdited(undefined)} />}
    </Panel>
  );
}

function TopicDialog({ topic, shown, onClose }: { topic: string; shown: SettingRow; onClose: () => void }): JSX.Element {
  const { name } = shown;
  const [typed, setTyped] = useState("");
  return (
    <SettingDialog
      shown={shown}
      readAll={() => read<TopicSettings>(topicPath(topic, "/settings"))}
      own={own}
      send={(wanted) => change("PATCH", topicPath(topic), { body: { settings: [wanted] } satisfies TopicChange })}
      done={(value) => `${name} of ${topic} is ${value ?? "the default"} now.`}
      command={(value) => dlog("topic alter", [topic], value ? { "--config": `${name}=${value}` } : { "--reset": name })}
      onClose={onClose}
    >
      {(setting) => (
        <>
          <p>
            It is <code>{setting.value}</code> now{setting.is_set ? "" : ", the default"}.
          </p>
          <ValueField setting={shown} initial={own(shown) ?? ""} empty="the default" onInput={setTyped} />
          {/^(retention\.|cleanup\.policy)/.test(name) && (
            <Warning>Records that the new value does not keep are deleted within minutes.</Warning>
          )}
          {typed && /^retention\.(ms|bytes)$/.test(name) && <RetentionPlan topic={topic} name={name} value={typed} />}
        </>
      )}
    </SettingDialog>
  );
}
