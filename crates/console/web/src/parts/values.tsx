// Small values that many pages show. An unknown value is never shown as 0.

import type { ComponentChildren, JSX } from "preact";
import { now } from "../api/client";
import type { GroupLag, Long } from "../api/types";
import { counted, durationText, rateText, sizeText, whole } from "../lib/format";
import { Icon } from "./icon";

export function Unknown(): JSX.Element {
  return <span class="faint">unknown</span>;
}

/** Text that a client has chosen. Its direction does not affect the text around it. */
export function Name({ of }: { of: string }): JSX.Element {
  return <bdi class="name">{of === "" ? <i>empty name</i> : of}</bdi>;
}

/** A whole number. CSS separates its groups of digits, so a copy has only digits. */
export function Num({ of }: { of: Long | number | null | undefined }): JSX.Element {
  if (of == null) return <Unknown />;
  const groups = String(of).split(/\B(?=(?:\d{3})+$)/);
  return <span class="digits">{groups.map((group, at) => (at === 0 ? group : <span key={at}>{group}</span>))}</span>;
}

export function Size({ of }: { of: Long | number | null | undefined }): JSX.Element {
  return of == null ? <Unknown /> : <>{sizeText(of)}</>;
}

export function Rate({ of }: { of: number | null | undefined }): JSX.Element {
  return of == null ? <Unknown /> : <>{rateText(of)}</>;
}

/** A problem always has an icon and words, besides its colour. */
export function Flag({ isBad, children }: { isBad?: boolean; children: ComponentChildren }): JSX.Element {
  return (
    <span class={isBad ? "flag bad" : "flag warn"}>
      <Icon name={isBad ? "bad" : "warn"} /> {children}
    </span>
  );
}

/** The age of the figures of a silent node. */
export function Old({ sinceMs }: { sinceMs: Long | null | undefined }): JSX.Element | null {
  return sinceMs == null ? null : <span class="faint"> · {durationText(now() - Number(sinceMs))} old</span>;
}

/** Whether the numbers leave out partitions. */
export function isPartial(lag: GroupLag): boolean {
  return lag.unknown_partitions + lag.uncommitted_partitions > 0;
}

export function lagText(lag: GroupLag): string {
  if (lag.age_ms != null) return durationText(lag.age_ms);
  if (lag.records !== lag.not_due) return counted(lag.records, "record");
  return isPartial(lag) ? "unknown" : "none";
}

function notDueText({ not_due }: GroupLag): string {
  return not_due === "0" ? "" : ` (${whole(not_due)} not due)`;
}

/** `at least 5 unread records (2 not due)`. */
export function lagRecordsText(lag: GroupLag, noun: string): string {
  return `${isPartial(lag) ? "at least " : ""}${counted(lag.records, noun)}${notDueText(lag)}`;
}

/** A lag in time. */
export function Lag({ of }: { of: GroupLag | null | undefined }): JSX.Element {
  if (!of) return <Unknown />;
  const text = (isPartial(of) && of.records !== of.not_due ? "at least " : "") + lagText(of);
  return of.is_behind ? <Flag>{text} behind</Flag> : <>{text}</>;
}

/** A lag in records. */
export function LagRecords({ of }: { of: GroupLag | null | undefined }): JSX.Element {
  return (
    <>
      {of && isPartial(of) && "at least "}
      <Num of={of?.records} />
      {of && notDueText(of)}
    </>
  );
}

/** A size or a duration with its unit. */
function meaning(name: string, value: string | null | undefined): string | undefined {
  if (value === "9223372036854775807" || (value === "-1" && /^(log\.)?retention\./.test(name))) return "no limit";
  if (!(Number(value) >= 1000)) return undefined;
  if (name.endsWith(".ms")) return durationText(Number(value));
  return name.endsWith(".bytes") ? sizeText(Number(value)) : undefined;
}

/** The name of a setting. A long one wraps after a dot. */
export function SettingName({ of }: { of: string }): JSX.Element {
  return <code>{of.split(/(?<=\.)/).map((word, at) => [word, <wbr key={at} />])}</code>;
}

export function SettingValue({ name, value }: { name: string; value: string | null | undefined }): JSX.Element {
  const text = meaning(name, value);
  return (
    <>
      <code>{value}</code> <span class="dim">{text && `(${text})`}</span>
    </>
  );
}
