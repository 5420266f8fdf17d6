import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import type { Quota, QuotaList } from "../../api/types";
import { dlog, useView } from "../../frame/state";
import { parseSize, sizeText } from "../../lib/format";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Warning } from "../../parts/layout";
import { findInList, List, useList } from "../../parts/list";
import { type Column, Table } from "../../parts/table";
import { Name } from "../../parts/values";
import { ThrottledClients } from "../throttled";

const LIMITS = [
  { name: "producer_byte_rate", label: "Produce, per second", hint: "Such as 10MB.", parse: parseSize },
  { name: "consumer_byte_rate", label: "Fetch, per second", hint: "Each node applies the limit separately.", parse: parseSize },
  { name: "request_percentage", label: "Time, in percent of a thread", hint: "Such as 50.", parse: parseLimit },
  {
    name: "controller_mutation_rate",
    label: "Partitions, per second",
    hint: "Counts created and deleted partitions.",
    parse: parseLimit,
  },
  {
    name: "connection_creation_rate",
    label: "New connections, per second",
    hint: "This is the only quota that applies to an address.",
    parse: parseLimit,
  },
] as const;

function otherLimits({
  request_percentage: time,
  controller_mutation_rate: partitions,
  connection_creation_rate: connections,
}: Quota): string {
  const limits = [
    time && `${time}% of a thread`,
    partitions && `${partitions} partitions/s`,
    connections && `${connections} connections/s`,
  ];
  return limits.filter(Boolean).join(", ") || "none";
}

function parseLimit(given: string): number {
  const limit = Number(given.replace(/%\s*$/, ""));
  if (!Number.isFinite(limit)) throw new Error(`${given} is not a number such as 2.5`);
  return limit;
}

function target(name: string | null | undefined): JSX.Element | string {
  if (name == null) return "any";
  return name === "" ? "default" : <Name of={name} />;
}

function quotaKey({ user, client_id, ip }: Quota): string {
  return JSON.stringify([user, client_id, ip]);
}

export function Quotas(): JSX.Element {
  useView("Quotas", dlog("quota list"));
  const list = useList<QuotaList>("quotas");
  const [dialog, setDialog] = useState<{ quota?: Quota }>();
  const rate = (bytes?: number | null): string => (bytes == null ? "no limit" : `${sizeText(bytes)}/s`);
  const open = (text: string, quota?: Quota): JSX.Element => (
    <Action blocked={blockedBy("ALTER_CONFIGS")} onClick={() => setDialog({ quota })}>
      {text}
    </Action>
  );
  const columns: Column<Quota>[] = [
    { title: "User", class: "title", cell: (quota) => target(quota.user) },
    { title: "Client id", class: "wide", cell: (quota) => target(quota.client_id) },
    { title: "Produce", class: "number", cell: (quota) => rate(quota.producer_byte_rate) },
    { title: "Fetch", class: "number", cell: (quota) => rate(quota.consumer_byte_rate) },
    { title: "Address", cell: (quota) => target(quota.ip) },
    { title: "Other limits", cell: otherLimits },
    { title: "Change", cell: (quota) => open("Change…", quota) },
  ];
  return (
    <>
      {list.data?.warnings?.map((warning) => (
        <Warning key={warning}>
          <bdi>{warning}</bdi>
        </Warning>
      ))}
      <List what="quotas" list={list} tools={open("Set quota…")}>
        <Table
          label="Quotas"
          columns={columns}
          rows={list.data?.quotas ?? []}
          rowKey={quotaKey}
          source={`${list.source} ${list.data?.page.total}`}
          empty="No quota is listed."
        />
      </List>
      <ThrottledClients />
      {dialog && <QuotaDialog quota={dialog.quota} onClose={() => setDialog(undefined)} />}
    </>
  );
}

/** Sends only the limits that the user has edited, so the others keep their current values. */
function QuotaDialog({ quota, onClose }: { quota?: Quota; onClose: () => void }): JSX.Element {
  const initial = (name: (typeof LIMITS)[number]["name"]): string => String(quota?.[name] ?? "");
  const prepare = (field: (name: string) => string): Change => {
    const nameOf = (given: string): string | null => (given === "*" ? "" : given || null);
    const body: Quota = quota
      ? { user: quota.user, client_id: quota.client_id, ip: quota.ip }
      : { user: nameOf(field("user").trim()), client_id: nameOf(field("client")), ip: nameOf(field("ip").trim()) };
    const edited = LIMITS.filter(({ name }) => field(name).trim() !== initial(name));
    if (edited.length === 0) throw new Error(quota ? "No limit was changed." : "Enter at least one limit.");
    for (const { name, parse } of edited) body[name] = field(name).trim() ? parse(field(name)) : null;
    const isMade = async (): Promise<boolean> => {
      const find = ({ quotas }: QuotaList): Quota | undefined => quotas.find((it) => quotaKey(it) === quotaKey(body));
      const found = await findInList("quotas", body.user || body.client_id || body.ip, find);
      return edited.every(({ name }) => (found?.[name] ?? null) === body[name]);
    };
    return { send: () => change("PATCH", "quotas", { body }), isMade, done: () => "The quota is saved." };
  };
  return (
    <ChangeDialog title="Quota" submit="Save" prepare={prepare} onClose={onClose}>
      <p class="dim">
        {quota ? "Clear a field to remove its limit." : "An empty field keeps the current limit, if there is one."}
      </p>
      <div class="halves">
        {!quota && (
          <>
            <Field label="User" hint="* for each user without a quota.">
              <input name="user" autocapitalize="none" />
            </Field>
            <Field label="Client id" hint="* for each id without a quota.">
              <input name="client" autocapitalize="none" />
            </Field>
          </>
        )}
        {LIMITS.map(({ name, label, hint }) => (
          <Field key={name} label={label} hint={hint}>
            <input name={name} defaultValue={initial(name)} />
          </Field>
        ))}
        {!quota && (
          <Field label="Or an IP address" hint="* for each address without a quota.">
            <input name="ip" />
          </Field>
        )}
      </div>
    </ChangeDialog>
  );
}
