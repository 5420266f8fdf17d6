// The findings of the overview, as sentences with a link to their evidence.

import type { ComponentChildren, JSX } from "preact";
import type { Affected, Overview, Problem, Service } from "../api/types";
import { dlog } from "../frame/state";
import { groupHref, href, topicHref } from "../lib/address";
import { counted, sizeText, whole } from "../lib/format";
import { Panel } from "../parts/layout";
import { Flag, isPartial, lagRecordsText, lagText, Name } from "../parts/values";
import { DownAdvice } from "./nodes/advice";

interface Finding {
  title: ComponentChildren;
  text: ComponentChildren;
  /** The page with the evidence: the list of nodes by default, or none. */
  target?: string | null;
  isBad?: boolean;
}

function ofPartitions({ partitions, topics, topic }: Affected, state: string, text: string): Finding {
  const others = topics > 1 ? ` and ${counted(topics - 1, "other topic")}` : "";
  return {
    title: `${counted(partitions, "partition")} of ${topic}${others} ${partitions === 1 ? "has" : "have"} ${state}.`,
    text: topics > 1 ? `${text} Internal topics count here, too.` : text,
    target: topics > 1 ? href(["topics"], { sort: "problems", internal: true }) : topicHref(topic, "partitions"),
  };
}

function command(words: string, ...names: string[]): JSX.Element {
  return <code key={words}>{dlog(words, names)}</code>;
}

const EFFECTS: Record<Service, string> = {
  groups: "Their consumers cannot join or commit offsets, whichever topics they read.",
  queues: "Their workers cannot finish jobs, whichever topics they read.",
  transactions: "Their producers cannot begin or commit, whichever topics they write.",
};

function finding(problem: Problem): Finding {
  switch (problem.kind) {
    case "no_controller":
      return {
        title: "No controller has a majority.",
        text: "No leader can be elected, and topics cannot be changed. Start the nodes that are down.",
        isBad: true,
      };
    case "unavailable": {
      const { service, partitions, total } = problem;
      return {
        title: `${partitions === total ? "All" : "Some"} ${service} are unavailable.`,
        text: `${whole(partitions)} of the ${counted(total, "partition")} that store their state cannot be written. ${EFFECTS[service]}`,
        isBad: true,
      };
    }
    case "without_leader":
      return { ...ofPartitions(problem, "no leader", "Clients can neither read nor write there."), isBad: true };
    case "below_minimum":
      return { ...ofPartitions(problem, "too few in-sync replicas", "Producers with acks=all are refused there."), isBad: true };
    case "under_replicated":
      return ofPartitions(problem, "a replica that is not in sync", "Clients are served with fewer copies.");
    case "missing_replicas":
      return {
        ...ofPartitions(problem, "fewer replicas than the rest of the topic", ""),
        text: [command("cluster status"), " prints the command that adds them."],
      };
    case "halted": {
      const text = [
        "Offloaded records cannot be read, and the disks fill. ",
        command("remote status"),
        " shows the cause, and ",
        command("remote repair", problem.topic),
        " repairs it.",
      ];
      return { ...ofPartitions(problem, "halted tiered storage", ""), text, isBad: true };
    }
    case "lost_segments": {
      const text = [
        "Their objects are missing or damaged, and consumers stop there. Restore the objects, or run ",
        command("remote forget", problem.topic),
        ".",
      ];
      return { ...ofPartitions(problem, "lost offloaded records", ""), text, isBad: true };
    }
    case "mirror_stopped":
      return {
        ...ofPartitions(problem, "stopped in the mirror", ""),
        text: "New records of the source are not copied there.",
        target: "#/mirrors",
        isBad: true,
      };
    case "node_down":
      return {
        title: `Node ${problem.node} is down.`,
        text: <DownAdvice node={problem.node} />,
        target: href(["nodes", "failover"], { node: problem.node }),
        isBad: true,
      };
    case "node_condition": {
      const { state, cause, action, runbook } = problem.condition;
      return { title: `${cause}.`, text: runbook ? `${action} See ${runbook}.` : action, isBad: state === "sick" };
    }
    case "node_silent":
      return { title: `Node ${problem.node} does not report its metrics.`, text: "Its values are stale or unknown." };
    case "older_release":
      return {
        title: `Node ${problem.node} runs a release without the console.`,
        text: "Its groups, lag, sizes and traffic are missing until it is upgraded.",
      };
    case "disk": {
      const [isBad, free] = [problem.disk.is_full, `${sizeText(problem.disk.free_bytes)} are free.`];
      const title = `The disk of node ${problem.node} is ${isBad ? "full, so producers are refused" : "filling up"}.`;
      return { title, text: `${free} Lower the retention, or add space.`, isBad };
    }
    case "offline_replicas":
      return {
        title: `Node ${problem.node} cannot use ${counted(problem.replicas, "replica")}.`,
        text: [command("cluster status"), " shows the reasons."],
        isBad: true,
      };
    case "storage_faults":
      return {
        title: `Node ${problem.node} has detected a storage fault.`,
        text: `Details: ${problem.faults.join("; ")}. See docs/RUNBOOKS.md#a-disk-is-faulty.`,
        isBad: true,
      };
    case "group_behind": {
      const bound = isPartial(problem.lag) ? "at least " : "";
      return {
        title: [<Name key="group" of={problem.group} />, ` has a lag of ${bound}${lagText(problem.lag)} in ${problem.topic}.`],
        text: `It has ${lagRecordsText(problem.lag, "unread record")} and ${problem.members === 0 ? "no members" : counted(problem.members, "member")}.`,
        target: groupHref(problem.group),
      };
    }
    case "configuration":
      return { title: "Check the configuration.", text: problem.message, target: null };
  }
}

/** More groups that are behind are one finding. */
const MAX_SINGLE_GROUPS = 2;

function ofManyGroups(count: number, { group, lag }: Extract<Problem, { kind: "group_behind" }>): Finding {
  return {
    title: `${counted(count, "group")} are behind.`,
    text: ["The highest lag is that of ", <Name key="group" of={group} />, `: ${lagText(lag)}.`],
    target: "#/groups",
  };
}

/** The number of things that need attention. Many groups that are behind count as one. */
export function findingCount({ problem_count, groups_behind }: Overview): number {
  return groups_behind > MAX_SINGLE_GROUPS ? Math.max(1, problem_count - groups_behind + 1) : problem_count;
}

function keyOf(problem: Problem): string {
  if (problem.kind === "configuration") return problem.kind + problem.message;
  if (problem.kind === "unavailable") return problem.kind + problem.service;
  return problem.kind + ("node" in problem ? problem.node : "group" in problem ? problem.group : "");
}

export function Problems({ totals }: { totals: Overview }): JSX.Element | null {
  if (totals.problem_count === 0) return null;
  const isFolded = totals.groups_behind > MAX_SINGLE_GROUPS;
  const worst = totals.problems.find((it) => it.kind === "group_behind");
  const shown = totals.problems.filter((it) => !isFolded || it.kind !== "group_behind" || it === worst);
  const hidden = findingCount(totals) - shown.length;
  return (
    <Panel>
      {shown.map((problem) => {
        const isMany = isFolded && problem === worst;
        const { title, text, target = "#/nodes", isBad } = isMany ? ofManyGroups(totals.groups_behind, worst) : finding(problem);
        return (
          <div key={keyOf(problem)} class="item row problem">
            <p class="grow">
              <Flag isBad={isBad}>{title}</Flag> <span class="dim">{text}</span>
            </p>
            {target && (
              <a class="button small main open" href={target}>
                {problem.kind === "group_behind" && !isMany ? "Why?" : "Show"}
              </a>
            )}
          </div>
        );
      })}
      {hidden > 0 && <footer class="dim">The group and node lists show {whole(hidden)} more.</footer>}
    </Panel>
  );
}
