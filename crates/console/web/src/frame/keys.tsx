// The keyboard, and the two dialogs that it opens from every page.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { Dialog } from "../parts/dialog";
import { Copy, copy, Pick } from "../parts/layout";
import { moveFocus } from "../parts/table";
import { minorPages, User, ZonePick } from "./navigation";
import { Search } from "./search";
import { command, letterKeys, notice, openDialog, theme } from "./state";

const PAGES: Record<string, string> = {
  o: "",
  t: "topics",
  g: "groups",
  n: "nodes",
  m: "schemas",
  c: "clients",
  x: "transactions",
  e: "events",
  a: "access",
  s: "settings",
};
const KEYS = [
  ["/", "Search"],
  ["g, then o t g n m", "Go to the overview, topics, groups, nodes or schemas"],
  ["g, then c x e a s", "Go to clients, transactions, events, access or settings"],
  ["j k", "Next and previous row"],
  ["Enter", "Open the row"],
  ["Esc", "Close"],
  ["c", "Copy the command"],
  ["?", "This help"],
];
const THEMES = [
  ["system", "System"],
  ["light", "Light"],
  ["dark", "Dark"],
] as const;
const SWITCH = [
  ["on", "On"],
  ["off", "Off"],
] as const;

function press(key: string, before: string): void {
  if (before === "g" && Object.hasOwn(PAGES, key)) location.hash = `#/${PAGES[key]}`;
  else if (key === "/") openDialog.value = "search";
  else if (key === "?") openDialog.value = "more";
  else if (key === "j" || key === "k") moveFocus(document, key === "j" ? 1 : -1);
  else if (key === "c" && command.value) void copy(command.value).then(() => (notice.value = "The command is copied."));
}

export function Keys(): JSX.Element | null {
  useEffect(() => {
    let before = "";
    const onKey = (event: KeyboardEvent): void => {
      const isTyping = (event.target as Element).matches("input, textarea, select") || document.querySelector("dialog");
      if (isTyping || event.ctrlKey || event.metaKey || event.altKey || letterKeys.value === "off") return;
      if (event.key === "/") event.preventDefault();
      press(event.key, before);
      before = before === "g" ? "" : event.key;
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  const close = (): void => {
    openDialog.value = undefined;
  };
  if (openDialog.value === "search") return <Search onClose={close} />;
  return openDialog.value === "more" ? <More onClose={close} /> : null;
}

function More({ onClose }: { onClose: () => void }): JSX.Element {
  return (
    <Dialog title="Preferences and shortcuts" onClose={onClose}>
      <nav class="row wrap" aria-label="Other pages">
        {minorPages().map(([page, title]) => (
          <a key={page} class="button" href={`#/${page}`} onClick={onClose}>
            {title}
          </a>
        ))}
      </nav>
      <dl class="facts">
        <dt>Time zone</dt>
        <dd>
          <ZonePick />
        </dd>
        <dt>Colours</dt>
        <dd>
          <Pick label="Colours" options={THEMES} value={theme.value} onPick={(value) => (theme.value = value)} />
        </dd>
        <dt>Single-key shortcuts</dt>
        <dd>
          <Pick
            label="Single-key shortcuts"
            options={SWITCH}
            value={letterKeys.value}
            onPick={(value) => (letterKeys.value = value)}
          />
        </dd>
      </dl>
      <dl class="facts minor">
        {KEYS.map(([keys, action]) => [
          <dt key={keys}>
            <kbd>{keys}</kbd>
          </dt>,
          <dd key={action}>{action}</dd>,
        ])}
      </dl>
      <footer>
        <a href="api/v1/openapi.json">API</a>
        <a href="help">Metrics and health</a>
        {command.value && <Copy text={command.value} label="Copy the command" />}
        <User />
      </footer>
    </Dialog>
  );
}
