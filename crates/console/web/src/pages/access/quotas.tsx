import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read } from "../../api/client";
import type { Quota, QuotaList } from "../../api/types";
import { dlog, useView } from "../../frame/state";
import { parseSize, sizeText } from "../../lib/format";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Warning } from "../../parts/layout";
import { List, useList } from "../../parts/list";
import { type Column, Table } from "../../parts/table";
import { Name } from "../../parts/values";
import { ThrottledClients } from "../throttled";

const LIMITS = [
  "producer_byte_rate",
  "consumer_byte_rate",
  "request_percentage",
  "controller_mutation_rate",
  "connection_creation_rate",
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

function parseLimit(given: string): number | null {
  if (!given.trim()) return null;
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

function QuotaDialog({ quota, onClose }: { quota?: Quota; onClose: () => void }): JSX.Element {
  const prepare = (field: (name: string) => string): Change => {
    const name = (given: string): string | null => (given === "*" ? "" : given || null);
    const rate = (given: string): number | null => (given.trim() ? parseSize(given) : null);
    const body: Quota = {
      ...(quota ?? { user: name(field("user").trim()), client_id: name(field("client")), ip: name(field("ip").trim()) }),
      producer_byte_rate: rate(field("produce")),
      consumer_byte_rate: rate(field("fetch")),
      request_percentage: parseLimit(field("time")),
      controller_mutation_rate: parseLimit(field("partitions")),
      connection_creation_rate: parseLimit(field("connections")),
    };
    const isMade = async (): Promise<boolean> => {
      const { quotas } = await read<QuotaList>("quotas", { query: { filter: body.user || body.client_id || body.ip } });
      const found = quotas.find((it) => quotaKey(it) === quotaKey(body));
      return LIMITS.every((limit) => (found?.[limit] ?? null) === body[limit]);
    };
    return { send: () => change("PUT", "quotas", { body }), isMade, done: () => "The quota is saved." };
  };
  return (
    <ChangeDialog title="Quota" submit="Save" prepare={prepare} onClose={onClose}>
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
        <Field label="Produce, per second" hint="Such as 10MB. Empty for no limit.">
          <input name="produce" defaultValue={String(quota?.producer_byte_rate ?? "")} />
        </Field>
        <Field label="Fetch, per second" hint="Each node applies the limit separately.">
          <input name="fetch" defaultValue={String(quota?.consumer_byte_rate ?? "")} />
        </Field>
        <Field label="Time, in percent of a thread" hint="Such as 50.">
          <input name="time" defaultValue={String(quota?.request_percentage ?? "")} />
        </Field>
        <Field label="Partitions, per second" hint="Counts created and deleted partitions.">
          <input name="partitions" defaultValue={String(quota?.controller_mutation_rate ?? "")} />
        </Field>
        {!quota && (
          <Field label="Or an IP address" hint="* for each address without a quota.">
            <input name="ip" />
          </Field>
        )}
        <Field label="New connections, per second" hint="This is the only quota that applies to an address.">
          <input name="connections" defaultValue={String(quota?.connection_creation_rate ?? "")} />
        </Field>
      </div>
    </ChangeDialog>
  );
}
