import type { JSX } from "preact";
import { session } from "../../frame/state";
import { href } from "../../lib/address";
import { Head, Tabs } from "../../parts/layout";
import { Acls, Denials } from "./acls";
import { Quotas } from "./quotas";
import { Rights } from "./rights";
import { Users } from "./users";

const TABS = ["Users", "ACLs", "Quotas", "Denials", "Permissions"];

export function AccessPage({ tab }: { tab: string }): JSX.Element {
  const { user, has_logins } = session.value ?? {};
  const title =
    (user && `You are logged in as ${user}.`) ||
    (has_logins ? "You are not logged in." : "Authentication is not enabled on this cluster.");
  return (
    <>
      <Head
        title={title}
        facts={
          has_logins
            ? "The console has the same permissions as a Kafka client of this user."
            : "dlog cluster secure DIR writes the files for TLS and authentication."
        }
      />
      <Tabs label="Access tabs" tabs={TABS.map((it) => [it, href(["access", it.toLowerCase()])])} current={tab} />
      {tab === "acls" ? (
        <Acls />
      ) : tab === "quotas" ? (
        <Quotas />
      ) : tab === "denials" ? (
        <Denials />
      ) : tab === "permissions" || tab === "rights" ? (
        <Rights />
      ) : (
        <Users />
      )}
    </>
  );
}
