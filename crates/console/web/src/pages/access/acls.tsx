// ACLs, and the requests that they have denied.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, now } from "../../api/client";
import type { Acl, AclList, Denial, DenialList } from "../../api/types";
import { dlog, session, useView } from "../../frame/state";
import { durationText, whole } from "../../lib/format";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Warning } from "../../parts/layout";
import { findInList, List, useList } from "../../parts/list";
import { type Column, Table } from "../../parts/table";
import { Name } from "../../parts/values";

export const CHOICES = {
  permission: ["ALLOW", "DENY"],
  operation: [
    "READ",
    "WRITE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
    "CLUSTER_ACTION",
    "ALL",
  ],
  resource_type: ["TOPIC", "GROUP", "TRANSACTIONAL_ID", "CLUSTER"],
  pattern_type: ["LITERAL", "PREFIXED"],
};
const NEW_ACL: Acl = {
  principal: "",
  host: "*",
  permission: "ALLOW",
  operation: "READ",
  resource_type: "TOPIC",
  pattern_type: "LITERAL",
  name: "",
};

function aclKey(acl: Acl): string {
  return JSON.stringify(acl, Object.keys(NEW_ACL));
}

function aclText({ permission, principal, operation, resource_type, pattern_type, name, host }: Acl): string {
  return `${permission} ${operation} on ${resource_type} ${name}${pattern_type === "PREFIXED" ? "…" : ""} for ${principal} from ${host}`;
}

async function exists(acl: Acl): Promise<boolean> {
  return Boolean(await findInList("acls", acl.principal, ({ acls }: AclList) => acls.find((it) => aclKey(it) === aclKey(acl))));
}

export function Acls(): JSX.Element {
  const list = useList<AclList>("acls");
  const [isAdding, setIsAdding] = useState(false);
  const [removed, setRemoved] = useState<Acl>();
  const mode = list.data?.mode;
  // The cluster refuses to list ACLs while they are off, and only an authenticated super user can turn them on.
  useView("ACLs", dlog(mode === "off" ? "acl mode" : "acl list"));
  const howToEnable = session.value?.has_logins ? "A super user must run dlog acl mode watch, or on" : "Needs authentication";
  const blocked = mode === "off" ? howToEnable : blockedBy("ALTER");
  const remove = (acl: Acl): JSX.Element => (
    <Action blocked={blocked} onClick={() => setRemoved(acl)}>
      Remove…
    </Action>
  );
  const columns: Column<Acl>[] = [
    { title: "Principal", class: "title", cell: (acl) => <Name of={acl.principal} /> },
    { title: "Permission", cell: (acl) => `${acl.permission} ${acl.operation}` },
    {
      title: "Resource",
      class: "wide",
      cell: (acl) => [
        `${acl.resource_type} ${acl.pattern_type === "PREFIXED" ? "beginning with " : ""}`,
        <Name key="name" of={acl.name} />,
      ],
    },
    { title: "Host", class: "minor", cell: (acl) => acl.host },
    { title: "Change", cell: remove },
  ];
  const add = (
    <Action blocked={blocked} onClick={() => setIsAdding(true)}>
      Add ACL…
    </Action>
  );
  return (
    <>
      {mode === "watch" && (
        <Warning>ACLs are not enforced: the mode is watch. The list of denials shows what they would refuse.</Warning>
      )}
      {list.data?.warnings?.map((warning) => (
        <Warning key={warning}>
          <Name of={warning} />
        </Warning>
      ))}
      <List what="ACLs" list={list} tools={add}>
        <Table
          label="ACLs"
          columns={columns}
          rows={list.data?.acls ?? []}
          rowKey={aclKey}
          source={`${list.source} ${list.data?.page.total}`}
          empty={mode === "off" ? "ACLs are off: each client may do everything." : "No ACL is listed."}
        />
      </List>
      {isAdding && <AddDialog start={NEW_ACL} onClose={() => setIsAdding(false)} />}
      {removed && <RemoveDialog acl={removed} onClose={() => setRemoved(undefined)} />}
    </>
  );
}

function AddDialog({ start, onClose }: { start: Acl; onClose: () => void }): JSX.Element {
  const prepare = (field: (name: string) => string): Change => {
    const given = field("principal").trim();
    const acl: Acl = {
      principal: /^(User|Group):/i.test(given) ? given : `User:${given}`,
      host: field("address").trim(),
      permission: field("permission"),
      operation: field("operation"),
      resource_type: field("resource_type"),
      pattern_type: field("pattern_type"),
      name: field("resource_type") === "CLUSTER" ? "kafka-cluster" : field("resource"),
    };
    return {
      send: () => change("POST", "acls", { body: acl }),
      isMade: () => exists(acl),
      done: () => `Added: ${aclText(acl)}.`,
    };
  };
  const select = (label: string, name: keyof typeof CHOICES): JSX.Element => (
    <Field label={label}>
      <select name={name}>
        {[...new Set([start[name], ...CHOICES[name]])].map((choice) => (
          <option key={choice}>{choice}</option>
        ))}
      </select>
    </Field>
  );
  return (
    <ChangeDialog title="Add an ACL" submit="Add" prepare={prepare} onClose={onClose}>
      <div class="halves">
        <Field label="User" hint="* for all users, or Group:NAME.">
          <input name="principal" required defaultValue={start.principal} autocapitalize="none" />
        </Field>
        <Field label="From address" hint="* for all addresses.">
          <input name="address" required defaultValue={start.host} />
        </Field>
        {select("Permission", "permission")}
        {select("Operation", "operation")}
        {select("Type of resource", "resource_type")}
        {select("Pattern", "pattern_type")}
      </div>
      <Field label="Name of the resource" hint="* for all. The cluster needs no name.">
        <input name="resource" defaultValue={start.name} autocapitalize="none" />
      </Field>
    </ChangeDialog>
  );
}

function RemoveDialog({ acl, onClose }: { acl: Acl; onClose: () => void }): JSX.Element {
  const prepare = (): Change => ({
    send: () => change("DELETE", "acls", { query: { ...acl } }),
    isMade: async () => !(await exists(acl)),
    done: () => `Removed: ${aclText(acl)}.`,
  });
  return (
    <ChangeDialog title="Remove the ACL" submit="Remove" isDangerous prepare={prepare} onClose={onClose}>
      <p>
        <Name of={aclText(acl)} />
      </p>
      <p class="dim">The change applies to open connections at once.</p>
    </ChangeDialog>
  );
}

export function Denials(): JSX.Element {
  useView("Denials", dlog("acl denied"));
  const list = useList<DenialList>("denials");
  const [allowed, setAllowed] = useState<Acl>();
  // A client chooses the name in a denial, and `*` in an ACL would allow all resources.
  const allow = ({ principal, operation, resource_type, name, denied_by }: Denial): JSX.Element => (
    <Action
      blocked={denied_by ? "No ALLOW overrides a DENY" : name === "*" ? "An ACL for * allows all names" : blockedBy("ALTER")}
      onClick={() => setAllowed({ ...NEW_ACL, principal, operation, resource_type, name })}
    >
      Allow…
    </Action>
  );
  const columns: Column<Denial>[] = [
    { title: "Principal", class: "title", cell: (denial) => <Name of={denial.principal} /> },
    {
      title: "Missing permission",
      class: "wide",
      cell: (denial) => [`${denial.operation} on ${denial.resource_type} `, <Name key="name" of={denial.name} />],
    },
    { title: "Cause", cell: (denial) => (denial.denied_by ? <Name of={denial.denied_by} /> : "No ACL allows it") },
    { title: "Host", class: "minor", cell: (denial) => denial.host },
    { title: "Count", class: "number", cell: (denial) => whole(denial.count) },
    { title: "Last", class: "number", cell: (denial) => `${durationText(now() - Number(denial.last_ms))} ago` },
    { title: "Change", cell: allow },
  ];
  const key = (it: Denial): string => JSON.stringify([it.principal, it.host, it.operation, it.resource_type, it.name]);
  return (
    <>
      {Boolean(list.data?.silent_nodes.length) && (
        <Warning>Node {list.data?.silent_nodes.join(", ")} did not respond, so denials may be missing.</Warning>
      )}
      <List what="denials" list={list}>
        <Table
          label="Denials"
          columns={columns}
          rows={list.data?.denials ?? []}
          rowKey={key}
          source={list.source}
          empty="No denial is listed."
        />
      </List>
      <p class="dim">Each node keeps up to 1,000 kinds of denial, and forgets them when it restarts.</p>
      {allowed && <AddDialog start={allowed} onClose={() => setAllowed(undefined)} />}
    </>
  );
}
