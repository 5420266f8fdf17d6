// The settings of the node that serves the console.

import { session } from "../frame/state";
import { read } from "./client";
import { useOnce } from "./poll";
import type { NodeSettings } from "./types";

/** Whether a boolean setting is known to be false. It is unknown without DESCRIBE_CONFIGS on the cluster. */
export function useIsDisabled(name: string): boolean {
  const mayRead = !session.value?.missing_rights.includes("DESCRIBE_CONFIGS");
  const { data } = useOnce(async () => (mayRead ? read<NodeSettings>("settings") : undefined), [mayRead]);
  return data?.settings.find((it) => it.name === name)?.value?.toLowerCase() === "false";
}
