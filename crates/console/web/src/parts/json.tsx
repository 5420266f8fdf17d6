import type { JSX } from "preact";
import type { Token } from "../lib/json";

/** JSON in colours. */
export function Tokens({ of }: { of: Token[] }): JSX.Element {
  return (
    <>
      {of.map(({ kind, text }, at) =>
        kind === "syntax" ? (
          text
        ) : (
          <bdi key={at} class={`json-${kind}`}>
            {text}
          </bdi>
        ),
      )}
    </>
  );
}
