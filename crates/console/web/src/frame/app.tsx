// The frame around all pages, and the screens for a node that starts or asks for a login.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { type Failure, isLost, isOutdated, needsLogin } from "../api/client";
import { loading, usePoll } from "../api/poll";
import type { Overview, Session } from "../api/types";
import { counted, sentence, whole } from "../lib/format";
import { AccessPage } from "../pages/access/page";
import { ClientsPage } from "../pages/clients";
import { EventsPage } from "../pages/events";
import { FollowPage } from "../pages/follow";
import { GroupPage } from "../pages/group";
import { GroupsPage } from "../pages/groups";
import { MirrorsPage } from "../pages/mirrors";
import { NodesPage } from "../pages/nodes/page";
import { OverviewPage } from "../pages/overview";
import { SchemasPage } from "../pages/schemas/list";
import { SubjectPage } from "../pages/schemas/subject";
import { SettingsPage } from "../pages/settings";
import { TopicPage } from "../pages/topic";
import { TopicsPage } from "../pages/topics";
import { TransactionsPage } from "../pages/transactions";
import { Copy, Head, Warning } from "../parts/layout";
import { addSamples } from "./history";
import { Keys } from "./keys";
import { Login } from "./login";
import { Navigation, TopBar } from "./navigation";
import { address, command, notice, overview, session } from "./state";

export function App(): JSX.Element {
  // Nothing of one user stays on the screen for the next: the login loads the page again.
  return needsLogin.value ? <Login /> : <Connected />;
}

function Connected(): JSX.Element {
  const { data, failure } = usePoll<Session>("session");
  useEffect(() => {
    session.value = data;
  }, [data]);
  return session.value ? <Frame failure={failure} /> : <Waiting failure={failure} />;
}

function startText(failure: Failure): string {
  const { opened = "0", remaining = "0" } = failure.details.progress ?? {};
  if (opened === "0" && remaining === "0")
    return "It is reading its metadata or waiting for the other nodes. Its log has the details.";
  return `It has opened ${counted(opened, "partition")}, and ${whole(remaining)} remain.`;
}

function Waiting({ failure }: { failure?: Failure }): JSX.Element {
  const { opened, remaining } = failure?.details.progress ?? {};
  const total = Number(opened) + Number(remaining);
  return (
    <main class="alone" aria-live="polite">
      {failure?.code === "starting" ? (
        <Head title="This node is starting." facts={startText(failure)} />
      ) : (
        <Head title={failure ? sentence(failure.message) : "Connecting…"} facts={failure?.details.help} />
      )}
      {total > 0 && <progress aria-label="Opened partitions" value={Number(opened)} max={total} />}
    </main>
  );
}

function Frame({ failure }: { failure?: Failure }): JSX.Element {
  const { data } = usePoll<Overview>("overview");
  useEffect(() => {
    overview.value = data;
    if (data) addSamples(data);
  }, [data]);
  return (
    <div class={isLost.value ? "app lost" : "app"}>
      <TopBar />
      <Navigation />
      <main>
        {loading.value > 0 && <div class="loading" />}
        <div role="status">
          <Banners failure={failure} />
        </div>
        <Page />
      </main>
      <CommandBar />
      <Keys />
    </div>
  );
}

function outageText(failure: Failure, node: number | undefined): string {
  if (failure.code === "provider_unavailable") return "The identity provider is unavailable, so your session cannot be renewed.";
  if (failure.code === "starting") return `Node ${node} is starting. ${startText(failure)}`;
  return `Node ${node} ${failure.code === "stopping" ? "is stopping, or has left its cluster" : "does not respond"}.`;
}

function Banners({ failure }: { failure?: Failure }): JSX.Element {
  const here = session.value?.node;
  const others = overview.value?.nodes.filter((node) => node.id !== here) ?? [];
  const names = others.map((node) => `node ${node.id}${node.address ? ` (${node.address.replace(/:\d+$/, "")})` : ""}`);
  return (
    <>
      {failure && (
        <Warning>
          {outageText(failure, here)} The values below are stale. The console keeps retrying.{" "}
          {names.length > 0 && failure.code !== "provider_unavailable" && `The console is also available on ${names.join(", ")}.`}
        </Warning>
      )}
      {isOutdated.value && (
        <p class="note">
          The node now runs a different release.{" "}
          <button type="button" class="link" onClick={() => location.reload()}>
            Reload the page
          </button>
        </p>
      )}
      {notice.value && (
        <p class="note row">
          <bdi class="grow">{notice.value}</bdi>
          <button type="button" class="small" onClick={() => (notice.value = undefined)}>
            Dismiss
          </button>
        </p>
      )}
    </>
  );
}

function Page(): JSX.Element {
  const { path, query } = address.value;
  const [page, name, tab] = path;
  if (page === undefined) return <OverviewPage />;
  if (page === "topics") return name ? <TopicPage key={name} name={name} tab={tab ?? "records"} /> : <TopicsPage />;
  if (page === "groups") return <GroupsPage />;
  if (page === "group" && query.id !== undefined) return <GroupPage key={query.id} id={query.id} />;
  if (page === "nodes") return <NodesPage tab={name ?? "nodes"} />;
  if (page === "schemas") return <SchemasPage />;
  if (page === "subject" && query.name) return <SubjectPage key={query.name} name={query.name} />;
  if (page === "clients") return <ClientsPage />;
  if (page === "transactions") return <TransactionsPage />;
  if (page === "mirrors") return <MirrorsPage />;
  if (page === "events") return <EventsPage />;
  if (page === "follow") return <FollowPage />;
  if (page === "settings") return <SettingsPage />;
  if (page === "access") return <AccessPage tab={name ?? "users"} />;
  return <Head title="There is no such page." facts={<a href="#/">Go to the overview</a>} />;
}

function CommandBar(): JSX.Element {
  const line = command.value;
  return (
    <footer class="command">
      <span class="dim">As a command</span>
      <code class="grow cut">{line ?? "none: a name contains control characters"}</code>
      {line && <Copy text={line} />}
    </footer>
  );
}
