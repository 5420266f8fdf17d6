// The bar at the top, and the list of pages. On a phone that list is at the bottom, and "More" has the choices of the bar.

import type { ComponentChildren, JSX } from "preact";
import { isLost } from "../api/client";
import { whole } from "../lib/format";
import { Icon, type IconName } from "../parts/icon";
import { Pick } from "../parts/layout";
import { Flag, Name } from "../parts/values";
import { askForLogin, logOut } from "./login";
import { address, LOCAL_ZONE, openDialog, overview, session, theme, zoneChoice } from "./state";

const ZONES = [
  ["utc", "UTC"],
  ["local", LOCAL_ZONE === "UTC" ? "Local" : (LOCAL_ZONE.split("/").at(-1) ?? "").replaceAll("_", " ")],
] as const;

const MINOR_PAGES = [
  ["mirrors", "Mirrors"],
  ["schemas", "Schemas"],
  ["clients", "Clients"],
  ["transactions", "Transactions"],
  ["events", "Events"],
  ["access", "Access"],
  ["settings", "Settings"],
] as const;

/** A phone has these pages in the dialog "More". */
export function minorPages(): (typeof MINOR_PAGES)[number][] {
  return MINOR_PAGES.filter(([page]) => page !== "mirrors" || overview.value?.mirror_count);
}

export function ZonePick(): JSX.Element {
  return <Pick label="Time zone" options={ZONES} value={zoneChoice.value} onPick={(value) => (zoneChoice.value = value)} />;
}

function switchTheme(): void {
  const isDark = theme.value === "system" ? matchMedia("(prefers-color-scheme: dark)").matches : theme.value === "dark";
  theme.value = isDark ? "light" : "dark";
}

export function User(): JSX.Element {
  const { user, has_logins, is_read_only } = session.value ?? {};
  return (
    <span class="row dim">
      {is_read_only && <span class="chip">read only</span>}
      {user && (
        <a href="#/access/permissions">
          <Name of={session.value?.person ?? user} />
        </a>
      )}
      {has_logins && (
        <button type="button" class="small" onClick={() => (user ? logOut() : askForLogin())}>
          {user ? "Log out" : "Log in"}
        </button>
      )}
    </span>
  );
}

export function TopBar(): JSX.Element {
  return (
    <header class="top">
      <a class="brand" href="#/">
        <img src="icon.svg" alt="" width="18" height="18" /> dlog
      </a>
      <span class="dim cut">
        <span class="minor" title={`Cluster id ${session.value?.cluster_id}`}>
          {session.value?.cluster_name ? (
            <b class="cluster">
              <Name of={session.value.cluster_name} />
            </b>
          ) : (
            session.value?.cluster_id
          )}{" "}
          ·{" "}
        </span>
        node {session.value?.node}
      </span>
      <button
        type="button"
        class="find"
        aria-label="Search topics, groups and nodes"
        onClick={() => (openDialog.value = "search")}
      >
        <Icon name="search" />
        <span class="grow minor">Search topics, groups and nodes</span>
      </button>
      <span class="row minor">
        <span class={isLost.value ? "dim" : "live dim"}>{isLost.value ? "no response" : "live"}</span>
        <ZonePick />
        <button type="button" class="plain" aria-label="Switch between light and dark" onClick={switchTheme}>
          <Icon name="theme" />
        </button>
        <User />
      </span>
    </header>
  );
}

interface LinkProps {
  icon: IconName;
  title: string;
  /** The first part of its address. */
  page: string;
  class?: string;
  /** A problem. It replaces the children, and a phone also shows it. */
  alert?: string;
  children?: ComponentChildren;
}

function Link({ icon, title, page, alert, children, ...rest }: LinkProps): JSX.Element {
  const current = address.value.path[0]?.replace(/^group$/, "groups").replace(/^subject$/, "schemas") ?? "";
  return (
    <a href={`#/${page}`} class={rest.class} aria-current={current === page ? "page" : undefined}>
      <Icon name={icon} />
      <span class="grow">{title}</span>
      <small class={alert ? undefined : "minor"}>{alert ? <Flag isBad>{alert}</Flag> : children}</small>
    </a>
  );
}

export function Navigation(): JSX.Element {
  const totals = overview.value;
  const groups = totals?.has_all_groups && whole(totals.group_count);
  return (
    <nav class="pages" aria-label="Pages">
      <Link icon="overview" title="Overview" page="" />
      <Link icon="topics" title="Topics" page="topics">
        {totals && whole(totals.topic_count)}
      </Link>
      <Link icon="groups" title="Groups" page="groups">
        {totals?.groups_behind ? <b class="warn">{whole(totals.groups_behind)} behind</b> : groups}
      </Link>
      <Link icon="nodes" title="Nodes" page="nodes" alert={totals?.nodes_down ? `${whole(totals.nodes_down)} down` : undefined}>
        {totals?.node_count}
      </Link>
      {minorPages().map(([page, title]) => (
        <Link key={page} icon={page} title={title} page={page} class="minor" />
      ))}
      <button type="button" class="plain" onClick={() => (openDialog.value = "more")}>
        <Icon name="more" /> More
      </button>
    </nav>
  );
}
