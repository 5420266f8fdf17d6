// The addresses of all pages, for tests that check each of them.

import type { Page } from "playwright-core";
import { expect } from "vitest";
import { groupHref, href, subjectHref, topicHref } from "../src/lib/address";
import { go } from "./browser";

/** The pages that exist in every cluster. */
export const CLUSTER_PAGES = [
  ...["", "topics", "groups", "nodes", "nodes/moves", "nodes/failover", "schemas", "clients", "transactions", "mirrors"],
  ...["events", "settings", "access/users", "access/acls", "access/quotas", "access/denials", "access/permissions"],
].map((path) => `#/${path}`);

/** The pages of a topic, a group, a subject and a key. */
export function pagesOf(names: Record<"topic" | "group" | "subject" | "key", string>): string[] {
  const { topic, group, subject, key } = names;
  return [
    ...["timeline", "partitions", "groups", "clients", "settings"].map((tab) => topicHref(topic, tab)),
    topicHref(topic, "records", { record: "0/0" }),
    topicHref(topic, "records", { "key.has": key }),
    groupHref(group),
    subjectHref(subject),
    href(["follow"], { key }),
  ];
}

/** Opens a page, and waits until its lists have their first response. */
export async function visit(page: Page, fragment: string): Promise<void> {
  await go(page, fragment);
  // Effects start their requests after a frame, and a response may render a part that sends another request.
  const isSettled = () =>
    page.evaluate(async () => {
      for (let frame = 0; frame < 6; frame++) {
        await new Promise(requestAnimationFrame);
        if (!document.querySelector("h1") || document.querySelector(".loading")) return false;
      }
      return true;
    });
  await expect.poll(isSettled, { interval: 20 }).toBe(true);
}
