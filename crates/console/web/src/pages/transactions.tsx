// The open transactions, and their abort.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, read } from "../api/client";
import type { Abort, TransactionList, TransactionRow } from "../api/types";
import { address, dlog, olderNodes, useView } from "../frame/state";
import { groupHref, topicHref } from "../lib/address";
import { counted, durationText, whole } from "../lib/format";
import { type Change, ChangeDialog } from "../parts/dialog";
import { Action, Head, OlderNodes, Warning } from "../parts/layout";
import { List, useList } from "../parts/list";
import { type Column, Table } from "../parts/table";
import { Flag, Name } from "../parts/values";

/** Tells a transaction from the next one of its producer. */
function keyOf({ id, start_ms, partitions: [first] }: TransactionRow): string {
  return JSON.stringify(id == null ? first : [id, start_ms]);
}

function Partitions({ of }: { of: TransactionRow }): JSX.Element {
  if (of.partition_count === 0) return <span class="faint">no records yet</span>;
  return (
    <>
      {of.partitions.map(({ topic, partition, first_offset: offset }) => (
        <a
          key={`${topic} ${partition}`}
          class="chip"
          href={topicHref(topic, "records", { partitions: partition, offset, order: "oldest" })}
        >
          {topic} · {partition}
        </a>
      ))}
      {of.partition_count > of.partitions.length && `+ ${whole(of.partition_count - of.partitions.length)}`}
    </>
  );
}

function Waiting({ of }: { of: TransactionRow }): JSX.Element {
  if (of.waiting_count === 0) return <span class="faint">none</span>;
  return (
    <>
      {of.waiting_groups.map((id) => (
        <a key={id} class="chip" href={groupHref(id)}>
          <Name of={id} />
        </a>
      ))}
      {of.waiting_count > of.waiting_groups.length && `+ ${whole(of.waiting_count - of.waiting_groups.length)}`}
    </>
  );
}

const COLUMNS: Column<TransactionRow>[] = [
  {
    title: "Transactional id",
    class: "title",
    cell: (it) => (it.id == null ? `producer ${it.producer_id}` : <Name of={it.id} />),
  },
  { title: "State", cell: (it) => (it.is_hanging ? <Flag isBad>hanging</Flag> : (it.state ?? "no coordinator has reported it")) },
  { title: "Open for", class: "number", cell: (it) => durationText(it.age_ms) },
  { title: "Timeout", class: "number minor", cell: (it) => (it.timeout_ms == null ? "none" : durationText(it.timeout_ms)) },
  { title: "Partitions", class: "chips", cell: (it) => <Partitions of={it} /> },
  { title: "Waiting groups", class: "chips", cell: (it) => <Waiting of={it} /> },
];

function blocked({ missing_right, is_hanging, state }: TransactionRow): string | undefined {
  if (missing_right) return `Needs ${missing_right}`;
  return is_hanging || state === "Ongoing" ? undefined : state ? "It is ending" : "Not known to hang yet";
}

function headline({ page, hanging }: TransactionList): string {
  const count = page.total === 0 ? "No open transactions" : counted(page.total, "open transaction");
  return `${count}${address.value.query.filter ? " with this filter" : ""}${hanging > 0 ? `, ${whole(hanging)} hanging` : ""}.`;
}

export function TransactionsPage(): JSX.Element {
  useView("Transactions", dlog("transaction list", [], { "--state": "Ongoing" }));
  const list = useList<TransactionList>("transactions");
  const [aborted, setAborted] = useState<TransactionRow>();
  const abort: Column<TransactionRow> = {
    title: "Change",
    cell: (row) => (
      <Action blocked={blocked(row)} onClick={() => setAborted(row)}>
        Abort…
      </Action>
    ),
  };
  return (
    <>
      <Head
        title={list.data ? headline(list.data) : "Transactions"}
        facts="Consumers with read_committed wait at the oldest open transaction of a partition. No coordinator will end a hanging one."
      />
      <OlderNodes effect="this list lacks the transactions there" />
      {list.data?.is_incomplete && olderNodes.value.length === 0 && (
        <Warning>Transactions may be missing: a node is unreachable, is loading them, or has more than 20,000.</Warning>
      )}
      <List what="transactions" list={list}>
        <Table
          label="Transactions"
          columns={[...COLUMNS, abort]}
          rows={list.data?.transactions ?? []}
          rowKey={keyOf}
          source={list.source}
          empty="No transaction is open."
        />
      </List>
      {aborted && <AbortDialog row={aborted} onClose={() => setAborted(undefined)} />}
    </>
  );
}

function AbortDialog({ row, onClose }: { row: TransactionRow; onClose: () => void }): JSX.Element {
  const {
    id,
    start_ms,
    partitions: [first],
  } = row;
  const body = (id == null ? { hanging: first } : { coordinated: { id, start_ms } }) as Abort;
  const prepare = (): Change => ({
    send: () => change("POST", "transaction/abort", { body }),
    isMade: async () => {
      const now = await read<TransactionList>("transactions", { query: { filter: id ?? first?.topic } });
      return !now.is_incomplete && now.transactions.every((it) => keyOf(it) !== keyOf(row));
    },
    done: () => "The transaction has ended.",
  });
  const command = (): string | undefined =>
    id == null
      ? dlog("transaction abort", [first?.topic ?? ""], {
          "--partition": first?.partition,
          "--start-offset": first?.first_offset,
        })
      : dlog("transaction terminate", [id]);
  return (
    <ChangeDialog title="Abort the transaction" submit="Abort" isDangerous prepare={prepare} command={command} onClose={onClose}>
      <p>Consumers with read_committed will skip its records permanently. It has been open for {durationText(row.age_ms)}.</p>
      <dl class="facts">
        <dt>Partitions</dt>
        <dd class="chips">
          <Partitions of={row} />
        </dd>
        <dt>Waiting groups</dt>
        <dd class="chips">
          <Waiting of={row} />
        </dd>
      </dl>
      {id != null && (
        <Warning>
          The producer of <Name of={id} /> is fenced. It receives an error and must be restarted.
        </Warning>
      )}
    </ChangeDialog>
  );
}
