import type { JSX } from "preact";
import { Tabs } from "../../parts/layout";
import { FailoverTab } from "./failover";
import { NodeTable } from "./list";
import { MovesTab } from "./moves";

const TABS: [string, string][] = [
  ["Nodes", "#/nodes"],
  ["Moves", "#/nodes/moves"],
  ["Failover", "#/nodes/failover"],
];

export function NodesPage({ tab }: { tab: string }): JSX.Element {
  const tabs = <Tabs label="Node tabs" tabs={TABS} current={tab} />;
  if (tab === "moves") return <MovesTab tabs={tabs} />;
  return tab === "failover" ? <FailoverTab tabs={tabs} /> : <NodeTable tabs={tabs} />;
}
