import type { JSX } from "preact";
import { history } from "../frame/history";
import { overview, session } from "../frame/state";
import { rateText } from "../lib/format";
import { Plot, SpanPick } from "../parts/plot";

function milliseconds(ms: number): string {
  return `${rateText(ms)} ms`;
}

export function LatencyPlot({ marks }: { marks?: [number, string][] }): JSX.Element {
  const { produce_p99_ms: latency, traffic } = overview.value ?? {};
  const path = session.value?.missing_rights.includes("DESCRIBE") ? undefined : "history/latency";
  return (
    <Plot
      title="Produce latency"
      aside={marks ? <SpanPick /> : "p99"}
      history={[path]}
      points={history.value.latency}
      marks={marks}
      text={milliseconds}
    >
      {latency == null ? (
        <small>{traffic?.records_in === 0 ? "no requests" : "unknown"}</small>
      ) : (
        <>
          ≤ {milliseconds(latency)} {marks && <small>p99</small>}
        </>
      )}
    </Plot>
  );
}
