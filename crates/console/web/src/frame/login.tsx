import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, Failure, needsLogin } from "../api/client";
import { Field } from "../parts/dialog";
import { Failed, Head, Pick } from "../parts/layout";

const KINDS = [
  ["password", "Password"],
  ["token", "Token"],
] as const;

export function askForLogin(): void {
  needsLogin.value = true;
}

export async function logOut(): Promise<void> {
  await change("DELETE", "session");
  location.reload();
}

export function Login(): JSX.Element {
  const [kind, setKind] = useState<"password" | "token">("password");
  const [failure, setFailure] = useState<Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const body = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement));
    setFailure(undefined);
    change("POST", "session", { body }).then(
      () => location.reload(),
      (error) => setFailure(new Failure({ ...Failure.of(error).details, error: "no_login" })),
    );
  };
  return (
    <main class="alone">
      <Head title="Log in" facts="The console has the users and the rights of the cluster." />
      <form class="panel" onSubmit={submit}>
        <Pick label="Kind of login" options={KINDS} value={kind} onPick={setKind} />
        {kind === "password" && (
          <>
            <Field label="User">
              <input name="user" required autocomplete="username" autocapitalize="none" />
            </Field>
            <Field label="Password">
              <input name="password" type="password" required autocomplete="current-password" />
            </Field>
          </>
        )}
        {kind === "token" && (
          <Field label="Token" hint="A token of the cluster's identity provider. The session ends with it.">
            <input name="token" type="password" required autocomplete="off" />
          </Field>
        )}
        <Failed action="The login failed" failure={failure} />
        <button type="submit" class="main">
          Log in
        </button>
      </form>
    </main>
  );
}
