import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read } from "../../api/client";
import type { Quota, QuotaList } from "../../api/types";
import { dlog, useView } from "../../frame/state";
import { parseSize, sizeText } from "../../lib/format";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action } from "../../parts/layout";
import { List, useList } from "../../parts/list";
import { type Column, Table } from "../../parts/table";
import { Name } from "../../parts/values";

function target(name: string | null | undefined): JSX.Element | string {
  if (name == null) return "any";
  return name === "" ? "each without its own" : <Name of={name} />;
}

function quotaKey({ user, client_id }: Quota): string {
  return JSON.stringify([user, client_id]);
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
    { title: "Change", cell: (quota) => open("Change…", quota) },
  ];
  return (
    <>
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
      {dialog && <QuotaDialog quota={dialog.quota} onClose={() => setDialog(undefined)} />}
    </>
  );
}

function QuotaDialog({ quota, onClose }: { quota?: Quota; onClose: () => void }): JSX.Element {
  const prepare = (field: (name: string) => string): Change => {
    const name = (given: string): string | null => (given === "*" ? "" : given || null);
    const rate = (given: string): number | null => (given.trim() ? parseSize(given) : null);
    const body: Quota = {
      ...(quota ?? { user: name(field("user").trim()), client_id: name(field("client")) }),
      producer_byte_rate: rate(field("produce")),
      consumer_byte_rate: rate(field("fetch")),
    };
    const isMade = async (): Promise<boolean> => {
      const { quotas } = await read<QuotaList>("quotas", { query: { filter: body.user || body.client_id } });
      const found = quotas.find((it) => quotaKey(it) === quotaKey(body));
      return (
        (found?.producer_byte_rate ?? null) === body.producer_byte_rate &&
        (found?.consumer_byte_rate ?? null) === body.consumer_byte_rate
      );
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
      </div>
    </ChangeDialog>
  );
}
