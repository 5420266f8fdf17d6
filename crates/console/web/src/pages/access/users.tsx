import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import type { UserList } from "../../api/types";
import { address, dlog, session, useView } from "../../frame/state";
import { blockedBy, type Change, ChangeDialog, Field } from "../../parts/dialog";
import { Action, Warning } from "../../parts/layout";
import { findInList, List, useList } from "../../parts/list";
import { type Column, Table } from "../../parts/table";
import { Name } from "../../parts/values";

async function exists(user: string): Promise<boolean> {
  return (await findInList("users", user, ({ users }: UserList) => users.find((it) => it === user))) !== undefined;
}

export function Users(): JSX.Element {
  useView("Users", dlog("user list"));
  const list = useList<UserList>("users");
  const [dialog, setDialog] = useState<{ user?: string; removes?: boolean }>();
  const [blocked, close] = [blockedBy("ALTER"), (): void => setDialog(undefined)];
  const actions = (user: string): JSX.Element => (
    <span class="row">
      <Action blocked={blocked} onClick={() => setDialog({ user })}>
        New password…
      </Action>
      <Action blocked={blocked} onClick={() => setDialog({ user, removes: true })}>
        Remove…
      </Action>
    </span>
  );
  const columns: Column<string>[] = [
    { title: "User", class: "wide", cell: (user) => <Name of={user} /> },
    { title: "Change", cell: actions },
  ];
  const add = (
    <Action blocked={blocked} onClick={() => setDialog({})}>
      Add user…
    </Action>
  );
  return (
    <>
      <List what="users" list={list} tools={add}>
        <Table
          label="Users"
          columns={columns}
          rows={list.data?.users ?? []}
          rowKey={(user) => user}
          source={`${list.source} ${list.data?.page.total}`}
          empty={address.value.query.filter ? "No user matches the filter." : "No user has a password."}
        />
      </List>
      {dialog?.removes && dialog.user ? (
        <RemoveDialog user={dialog.user} onClose={close} />
      ) : (
        dialog && <PasswordDialog user={dialog.user} onClose={close} />
      )}
    </>
  );
}

function PasswordDialog({ user, onClose }: { user?: string; onClose: () => void }): JSX.Element {
  const prepare = (field: (name: string) => string): Change => {
    const body = { user: user ?? field("user").trim(), password: field("password") };
    return {
      send: async () => {
        if (!user && (await exists(body.user))) throw new Error(`The user ${body.user} exists. Use New password in its row.`);
        await change("PUT", "users", { body });
      },
      // No request shows a password, and setting it twice does no harm.
      isMade: async () => !user && (await exists(body.user)),
      done: () => (user ? `${user} has a new password.` : `The user ${body.user} is added. Add ACLs to grant it permissions.`),
    };
  };
  return (
    <ChangeDialog title={user ? `New password for ${user}` : "Add a user"} submit="Save" prepare={prepare} onClose={onClose}>
      {!user && (
        <Field label="User">
          <input name="user" required autocomplete="off" autocapitalize="none" />
        </Field>
      )}
      <Field label="Password" hint={user && "This ends the user's console sessions. Existing Kafka connections stay open."}>
        <input name="password" type="password" required autocomplete="new-password" />
      </Field>
    </ChangeDialog>
  );
}

function RemoveDialog({ user, onClose }: { user: string; onClose: () => void }): JSX.Element {
  const prepare = (): Change => ({
    send: () => change("DELETE", "users", { query: { user } }),
    isMade: async () => !(await exists(user)),
    done: () => `The user ${user} is removed.`,
  });
  return (
    <ChangeDialog title={`Remove ${user}`} submit="Remove" isDangerous prepare={prepare} onClose={onClose}>
      <p>The user's connections are closed immediately. The user's ACLs are kept.</p>
      {user === session.value?.user && <Warning>You are logged in as this user.</Warning>}
    </ChangeDialog>
  );
}
