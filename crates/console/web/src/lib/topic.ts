// What the settings of a topic mean for its page.

import type { Overview } from "../api/types";
import { durationText, sizeText } from "./format";

/** The values of a topic's settings, by name. */
export type TopicConfig = Record<string, string | null | undefined>;

export const PROTECTION = "dlog.deletion.protection";

function policies(config: TopicConfig): string[] {
  return config["cleanup.policy"]?.match(/\w+/g) ?? [];
}

export function isCompacted(config: TopicConfig): boolean {
  return policies(config).includes("compact");
}

export function isProtected(config: TopicConfig): boolean {
  return config[PROTECTION]?.toLowerCase() === "true";
}

/** Whether the topic rejects a plain line of text, with or without a key. */
export function checksRecords(config: TopicConfig): boolean {
  const checks = [config["dlog.schema.check"], config["dlog.schema.check.key"]];
  return checks.some((check) => check && check !== "off") || config["dlog.append.condition"] === "required";
}

/** The retention and the cleanup policy. The retention settings apply only with the policy `delete`. */
export function cleanupText(config: TopicConfig): string {
  const [ms, bytes] = [Number(config["retention.ms"]), Number(config["retention.bytes"])];
  // -1 and the highest 64-bit integer both mean no limit.
  const isLimit = (amount: number): boolean => policies(config).includes("delete") && amount >= 0 && amount < 2 ** 63;
  const limits = [isLimit(ms) && durationText(ms), isLimit(bytes) && `${sizeText(bytes)} per partition`].filter(Boolean);
  return `retention ${limits.join(" or ") || "unlimited"} · cleanup policy ${policies(config).join(", ") || "none"}`;
}

/** The schema registry creates this topic by itself. */
const SCHEMAS_TOPIC = "_schemas";

/** The busiest topic that a user has created. */
export function firstTopic({ busiest }: Overview): string | undefined {
  return busiest.find((topic) => topic.name !== SCHEMAS_TOPIC)?.name;
}

/** The number of topics that users have created. It may be one too high if the overview does not list all topics. */
export function ownTopicCount({ topic_count, busiest }: Overview): number {
  return topic_count - busiest.filter((topic) => topic.name === SCHEMAS_TOPIC).length;
}
