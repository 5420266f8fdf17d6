// The list of subjects.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../../api/poll";
import { FORMAT_NAMES, SUBJECT_LIST, type SubjectList, type SubjectRow } from "../../api/registry";
import { address, dlog, useView } from "../../frame/state";
import { href, subjectHref, topicHref } from "../../lib/address";
import { counted, whole } from "../../lib/format";
import { Action, Copy, Failed, Head, Panel } from "../../parts/layout";
import { type Column, FilterInput, Pager, Table } from "../../parts/table";
import { Name } from "../../parts/values";
import { notOwned, OtherOwner } from "./owner";
import { RegisterDialog } from "./register";

const PAGE_ROWS = 100;
const INTERVAL_MS = 5000;

const COLUMNS: Column<SubjectRow>[] = [
  {
    title: "Subject",
    class: "wide",
    cell: ({ subject }) => (
      <a class="open" href={subjectHref(subject)} title={subject}>
        <Name of={subject} />
      </a>
    ),
  },
  { title: "Topic", class: "key minor", cell: ({ topic }) => topic && <a href={topicHref(topic)}>{topic}</a> },
  { title: "Format", cell: (row) => FORMAT_NAMES[row.schemaType] },
  { title: "Versions", class: "number", cell: (row) => whole(row.versions) },
  { title: "Latest", class: "number minor", cell: (row) => row.version },
  { title: "Schema id", class: "number minor", cell: (row) => row.id },
  { title: "Compatibility", class: "minor", cell: (row) => row.compatibilityLevel },
];

function Line({ text = "" }: { text?: string }): JSX.Element {
  return (
    <div class="row well">
      <code class="grow name">{text}</code>
      <Copy text={text} />
    </div>
  );
}

function FirstSchema(): JSX.Element {
  return (
    <Panel title="Register the first schema">
      <div class="item">
        <p>Serializers for Avro, Protobuf and JSON Schema register their schemas themselves. Give them this setting:</p>
        <Line text={`schema.registry.url=${new URL("registry", location.href).href}`} />
      </div>
      <div class="item">
        <p>Or register a file for the values of the topic orders:</p>
        <Line text={dlog("schema register", ["orders-value", "order.avsc"])} />
      </div>
      <p class="item dim">The console then shows, searches and writes the records of that topic as JSON.</p>
    </Panel>
  );
}

function Subjects({ list, source, offset }: { list?: SubjectList; source?: string; offset: number }): JSX.Element {
  const end = offset + PAGE_ROWS;
  return (
    <Panel tools={<FilterInput label="Filter subjects" />}>
      <Table
        label="Subjects"
        columns={COLUMNS}
        rows={list?.subjects ?? []}
        rowKey={(row) => row.subject}
        source={source}
        empty={list && (address.value.query.filter ? "No subject matches the filter." : "No subject is listed.")}
      />
      {list && <Pager page={{ total: list.total, next: end < list.total ? end : null }} size={PAGE_ROWS} />}
    </Panel>
  );
}

export function SchemasPage(): JSX.Element {
  const { filter, topic, after } = address.value.query;
  useView("Schemas", dlog("schema list", topic ? [`${topic}-`] : []));
  const query = { search: filter, topic, offset: after, limit: PAGE_ROWS };
  const { data, source, failure } = usePoll<SubjectList>(SUBJECT_LIST, query, INTERVAL_MS);
  const [isAdding, setIsAdding] = useState(false);
  // The answer for a filter stays for a moment after the filter is cleared.
  const isEmpty = data?.total === 0 && !/[?&](search|topic)=/.test(source ?? "");
  const scope = `${topic ? ` of the topic ${topic}` : ""}${filter ? " with this filter" : ""}`;
  return (
    <>
      <Head
        title={data ? `${counted(data.total, "subject")}${scope}.` : "Schemas"}
        facts={topic ? <a href={href(["schemas"])}>Show all subjects</a> : "A subject contains the versions of one schema."}
      >
        <Action blocked={notOwned(data)} onClick={() => setIsAdding(true)}>
          New subject…
        </Action>
      </Head>
      <Failed action="Cannot list the subjects" failure={failure} />
      <OtherOwner list={data} />
      {isEmpty && !notOwned(data) ? <FirstSchema /> : <Subjects list={data} source={source} offset={Number(after ?? 0)} />}
      {isAdding && <RegisterDialog onClose={() => setIsAdding(false)} />}
    </>
  );
}
