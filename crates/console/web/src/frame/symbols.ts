// Shows hidden characters as symbols on all pages.
//
// Text is replaced only on its way into the document. State, requests, links, downloads and the values of fields keep the exact
// text, so pages never call `visible` themselves.

import { options } from "preact";
import { original, visible } from "../lib/visible";

/** The attributes that people see or hear. */
const TEXT_ATTRIBUTES = ["title", "aria-label", "placeholder", "alt"];

/** Preact creates one node without a type for each text that it renders. The `props` of that node are the text. */
function replaceText(node: { type: unknown; props: unknown }): void {
  if (typeof node.props === "string") node.props = visible(node.props);
  if (typeof node.type !== "string") return;
  const attributes = node.props as Record<string, unknown>;
  for (const name of TEXT_ATTRIBUTES) {
    const value = attributes[name];
    if (typeof value === "string") attributes[name] = visible(value);
  }
}

/** A copy of selected text gets the characters that its symbols stand for. */
function copyOriginal(event: ClipboardEvent): void {
  if (event.target instanceof HTMLInputElement || event.target instanceof HTMLTextAreaElement) return;
  const shown = String(getSelection());
  if (original(shown) === shown) return;
  event.clipboardData?.setData("text/plain", original(shown));
  event.preventDefault();
}

/** Must run once, before the first render. */
export function installSymbols(): void {
  const next = options.vnode;
  options.vnode = (node) => {
    replaceText(node);
    next?.(node);
  };
  document.addEventListener("copy", copyOriginal);
}
