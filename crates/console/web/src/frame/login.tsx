import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { change, Failure, needsLogin, sessionEnd, signOn, withSessionLock } from "../api/client";
import { usePoll } from "../api/poll";
import type { SignOnOffer } from "../api/types";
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
  await withSessionLock(() => change("DELETE", "session"));
  location.reload();
}

function SignOn({ address }: { address: string }): JSX.Element {
  const [failure, setFailure] = useState<Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    sessionEnd.value = undefined;
    setFailure(undefined);
    signOn().catch((error) => setFailure(Failure.of(error)));
  };
  // The provider sends the browser to that address, and only there can it have the cookie of its sign-on.
  const isHere = new URL(address).href === new URL(".", location.href).href;
  return (
    <form class="panel" onSubmit={submit}>
      <Failed action="You are signed out" failure={sessionEnd.value} />
      <Failed action="The sign-on failed" failure={failure} />
      {isHere ? (
        <button type="submit" class="main">
          Sign in with your company account
        </button>
      ) : (
        <a href={address + location.hash}>Sign in with your company account at {address}</a>
      )}
    </form>
  );
}

export function Login(): JSX.Element {
  const address = usePoll<SignOnOffer>("sign-on").data?.console_url;
  const [kind, setKind] = useState<"password" | "token">("password");
  const [failure, setFailure] = useState<Failure>();
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const body = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement));
    setFailure(undefined);
    withSessionLock(() => change("POST", "session", { body })).then(
      () => location.reload(),
      (error) => setFailure(new Failure({ ...Failure.of(error).details, error: "no_login" })),
    );
  };
  return (
    <main class="alone">
      <Head title="Log in" facts="The console uses the cluster's users and permissions." />
      {address && <SignOn address={address} />}
      <form class="panel" onSubmit={submit}>
        <Pick label="Authentication method" options={KINDS} value={kind} onPick={setKind} />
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
          <Field label="Token" hint="A token from the cluster's identity provider. The session ends when the token expires.">
            <input name="token" type="password" required autocomplete="off" />
          </Field>
        )}
        <Failed action="The login failed" failure={failure} />
        <button type="submit" class={address ? undefined : "main"}>
          Log in
        </button>
      </form>
    </main>
  );
}
