// The first step of a change: a plan that the user sees before it is executed.

import { useEffect, useState } from "preact/hooks";
import { Failure } from "./client";

/** The pause after the last key before a plan is requested. */
const TYPING_MS = 250;

/** The plan for some inputs. It is gone as soon as one of them changes, so that no old plan is executed. */
export function usePlan<T>(request: (stop: AbortSignal) => Promise<T>, inputs: unknown[]): { plan?: T; failure?: Failure } {
  const key = JSON.stringify(inputs);
  const [state, setState] = useState<{ key?: string; plan?: T; failure?: Failure }>({});
  useEffect(() => {
    const stop = new AbortController();
    const timer = setTimeout(async () => {
      try {
        setState({ key, plan: await request(stop.signal) });
      } catch (error) {
        if (!stop.signal.aborted) setState({ key, failure: Failure.of(error) });
      }
    }, TYPING_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [key]);
  return state.key === key ? state : {};
}
