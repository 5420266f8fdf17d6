// The groups of the user, and the rule that decides a request.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { Failure, read } from "../../api/client";
import type { AclDecision, AclQuestion } from "../../api/types";
import { dlog, session, useView } from "../../frame/state";
import { counted, sentence } from "../../lib/format";
import { Field } from "../../parts/dialog";
import { Failed, Panel } from "../../parts/layout";
import { Name } from "../../parts/values";
import { CHOICES } from "./acls";

export function Rights(): JSX.Element {
  useView("Permissions", dlog("whoami"));
  const groups = session.value?.groups ?? [];
  return (
    <div class="rights">
      <Panel title="Check a request">
        <Check />
      </Panel>
      <Panel title={`You are in ${counted(groups.length, "group")}`}>
        {groups.length === 0 ? (
          <p class="dim">
            Groups come from the claim set in dlog.oauthbearer.groups.claim. For single sign-on, the provider must put it into the
            ID token. Passwords and certificates have no groups.
          </p>
        ) : (
          <ul aria-label="Your groups">
            {groups.map((name) => (
              <li key={name}>
                <Name of={name} />
              </li>
            ))}
          </ul>
        )}
      </Panel>
    </div>
  );
}

function questionOf(form: FormData): AclQuestion {
  const field = (name: string): string => String(form.get(name) ?? "").trim();
  const [user, resource_type] = [field("user").replace(/^User:/, ""), field("resource_type")];
  const groups = field("groups")
    .split("\n")
    .map((it) => it.trim().replace(/^Group:/, ""))
    .filter(Boolean);
  return {
    operation: field("operation"),
    resource_type,
    name: resource_type === "CLUSTER" ? "kafka-cluster" : field("resource"),
    other: user || groups.length ? { principal: `User:${user}`, groups, host: field("address") || null } : null,
  };
}

function Check(): JSX.Element {
  const [result, setResult] = useState<AclDecision | Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const body = questionOf(new FormData(event.currentTarget as HTMLFormElement));
    read<AclDecision>("acls/check", { body }).then(setResult, (error) => setResult(Failure.of(error)));
  };
  const select = (label: string, name: "operation" | "resource_type"): JSX.Element => (
    <Field label={label}>
      <select name={name}>{CHOICES[name].map((choice) => choice !== "ALL" && <option key={choice}>{choice}</option>)}</select>
    </Field>
  );
  return (
    <form onSubmit={submit} onInput={() => setResult(undefined)}>
      <div class="halves">
        {select("Operation", "operation")}
        {select("Type of resource", "resource_type")}
        <Field label="Name of the resource">
          <input name="resource" autocapitalize="none" />
        </Field>
        {!session.value?.missing_rights.includes("DESCRIBE") && (
          <>
            <Field label="Another user" hint="Empty for yourself.">
              <input name="user" autocapitalize="none" />
            </Field>
            <Field label="Groups of that user" hint="One per line.">
              <textarea name="groups" rows={2} />
            </Field>
            <Field label="Address of that user" hint="Optional.">
              <input name="address" />
            </Field>
          </>
        )}
      </div>
      <button type="submit" class="main">
        Check
      </button>
      {result instanceof Failure ? (
        <Failed action="The check failed" failure={result} />
      ) : (
        result && (
          <p role="status" class={result.is_allowed ? "note" : "note warn"}>
            <bdi>{sentence(result.rule)}</bdi>{" "}
            {result.mode !== "on" && `The mode is ${result.mode}, so the request succeeds in any case.`}
          </p>
        )
      )}
    </form>
  );
}
