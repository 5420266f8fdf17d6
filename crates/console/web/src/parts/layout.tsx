// The parts that pages are made of.

import type { ComponentChildren, JSX } from "preact";
import { useId, useState } from "preact/hooks";
import type { Failure } from "../api/client";
import { olderNodes, overview, session } from "../frame/state";
import { sentence } from "../lib/format";
import { hiddenExcerpt } from "../lib/visible";
import { Icon } from "./icon";
import { Flag } from "./values";

interface HeadProps {
  title: ComponentChildren;
  /** The facts below the title. */
  facts?: ComponentChildren;
  children?: ComponentChildren;
}

export function Head({ title, facts, children }: HeadProps): JSX.Element {
  return (
    <div class="head">
      <div class="grow">
        <h1>{title}</h1>
        <p class="dim">{facts}</p>
      </div>
      <div class="row">{children}</div>
    </div>
  );
}

interface PanelProps {
  title?: ComponentChildren;
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function Panel({ title, tools, children }: PanelProps): JSX.Element {
  return (
    <section class="panel">
      {(title || tools) && (
        <header>
          {title && <h2 class="grow">{title}</h2>}
          {tools}
        </header>
      )}
      {children}
    </section>
  );
}

/** A failed action with its way out. The frame reports a lost node for all pages. */
export function Failed({ action, failure }: { action: string; failure: Failure | undefined }): JSX.Element | null {
  if (!failure || failure.code === "lost") return null;
  return (
    <p class="note bad" role="alert">
      <Flag isBad>{action}.</Flag> <bdi>{sentence(failure.message)}</bdi> {failure.details.help}
    </p>
  );
}

export function Warning({ children }: { children: ComponentChildren }): JSX.Element {
  return (
    <p class="note warn">
      <Icon name="warn" /> {children}
    </p>
  );
}

/** An input keeps its exact text, so it cannot show hidden characters as symbols. This note does. */
export function HiddenCharacters({ text }: { text: string }): JSX.Element | null {
  const excerpt = hiddenExcerpt(text);
  if (!excerpt) return null;
  return (
    <Warning>
      This text contains hidden characters: <bdi>{excerpt}</bdi>
    </Warning>
  );
}

export function Tabs({ label, tabs, current }: { label: string; tabs: [string, string][]; current: string }): JSX.Element {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(([title, target]) => (
        <a key={title} href={target} aria-current={title.toLowerCase() === current ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}

interface PickProps<T> {
  label: string;
  options: readonly (readonly [T, string])[];
  value: T;
  onPick: (value: T) => void;
}

/** One of a few choices. */
export function Pick<T extends string>({ label, options, value, onPick }: PickProps<T>): JSX.Element {
  return (
    <fieldset class="pick" aria-label={label}>
      {options.map(([option, title]) => (
        <button key={option} type="button" aria-pressed={option === value} onClick={() => onPick(option)}>
          {title}
        </button>
      ))}
    </fieldset>
  );
}

interface ActionProps {
  onClick: () => void;
  /** The reason why the change cannot be made now. */
  blocked?: string;
  /** Whether it is the most usual action of its page. */
  isMain?: boolean;
  children: ComponentChildren;
}

/** The button of a change. A read-only console has none. */
export function Action({ onClick, blocked, isMain, children }: ActionProps): JSX.Element | null {
  const id = useId();
  if (session.value?.is_read_only) return null;
  return (
    <span class="action">
      <button
        type="button"
        class={isMain && !blocked ? "main" : undefined}
        aria-disabled={Boolean(blocked)}
        aria-describedby={blocked && id}
        onClick={blocked ? undefined : onClick}
      >
        {children}
      </button>
      {blocked && <small id={id}>{blocked}</small>}
    </span>
  );
}

/** Copies text. Browsers offer their clipboard API only over HTTPS and on localhost. */
export async function copy(text: string): Promise<void> {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const write = (event: ClipboardEvent): void => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", write, { once: true });
  document.execCommand("copy");
}

export function Copy({ text, label = "Copy" }: { text: string; label?: string }): JSX.Element {
  const [copied, setCopied] = useState<string>();
  return (
    <button
      type="button"
      class="small"
      onClick={() => copy(text).then(() => setCopied(text))}
      onBlur={() => setCopied(undefined)}
    >
      <Icon name="copy" /> {copied === text ? "Copied" : label}
    </button>
  );
}

/** Lets the browser save a file. */
export function saveFile(name: string, parts: BlobPart[]): void {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

/** For the pages that show changes of the metadata. */
export function Frozen(): JSX.Element | null {
  if (!overview.value || overview.value.controller != null) return null;
  return (
    <Warning>
      No controller has a majority, so failures are not recorded and no new leaders are elected. The list of nodes shows which are
      down.
    </Warning>
  );
}

/** Names the nodes whose release has no console, and the effect on this page. */
export function OlderNodes({ effect }: { effect: string }): JSX.Element | null {
  const nodes = olderNodes.value;
  if (nodes.length === 0) return null;
  return (
    <Warning>
      {nodes.length === 1 ? `Node ${nodes[0]} runs` : `Nodes ${nodes.join(", ")} run`} a release without the console. Until the
      upgrade, {effect}.
    </Warning>
  );
}
