import type { JSX } from "preact";

const PATHS = {
  overview: "M1.5 11 5 6l3.5 4.5L12 4l2.5 3",
  topics: "M2 4h8M2 8h12M2 12h6M13 2.5v3M11 10.5v3",
  groups: "M6 7.5a2.2 2.2 0 1 0-.01 0M2 13.5c0-5 8-5 8 0M11 3.5c2.5.5 2.5 3.5 0 4M12 9.7c1.5.5 2.3 1.8 2.3 3.8",
  nodes: "M2.5 2.5h11v4.5h-11zM2.5 9h11v4.5h-11zM5 4.8h.5M5 11.3h.5",
  schemas: "M6 2.5C3 2.5 5.5 8 2.5 8c3 0 .5 5.5 3.5 5.5M10 2.5c3 0 .5 5.5 3.5 5.5-3 0-.5 5.5-3.5 5.5",
  access: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  mirrors: "M2 3h4v10H2zM10 3h4v10h-4zM6 8h4",
  clients: "M2 3h12v8H2zM5.5 13.5h5",
  transactions: "M2.5 5.5h11L11 3M13.5 10.5h-11L5 13",
  events: "M8 14A6 6 0 1 0 7.99 14M8 4.5V8l2.5 1.5",
  settings: "M2 5h12M2 11h12M5.5 3v4M10.5 9v4",
  more: "M3 8h.5M7.8 8h.5M12.5 8h.5",
  search: "M7 11.5A4.5 4.5 0 1 0 6.99 11.5M10.5 10.5 14 14",
  copy: "M5.5 5.5h8v8h-8zM3 10.5h-.5v-8h8V3",
  table: "M2.5 3.5h11v9h-11zM2.5 6.5h11M2.5 9.5h11M6.5 3.5v9",
  theme: "M13.5 9.5A5.8 5.8 0 1 1 6.5 2.5a4.8 4.8 0 0 0 7 7",
  warn: "M8 2 14.5 13.5h-13zM8 6.5v3M8 11.4v.2",
  bad: "M8 14A6 6 0 1 0 7.99 14M8 5v3.5M8 10.8v.2",
  close: "m4 4 8 8M12 4l-8 8",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
