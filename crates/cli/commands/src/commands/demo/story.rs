//! The state of the cluster as reported by its nodes, and its changes as sentences.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_cluster::status::{NodeStatus, Status};
use dlog_client::PartitionInfo;
use dlog_metadata::BrokerLife;

/// The state of the cluster, as reported by one node.
#[derive(Clone, Debug)]
pub struct ClusterState {
    /// The nodes and the metadata quorum.
    pub status: Status,
    /// The partitions of the demo's topic.
    pub partitions: Vec<PartitionInfo>,
    /// The nodes that the controller has degraded.
    pub degraded: BTreeSet<i32>,
}

impl ClusterState {
    /// A node of the cluster.
    pub fn node(&self, id: i32) -> Option<&NodeStatus> {
        self.status.nodes.iter().find(|node| node.id == id)
    }

    /// Whether a node serves.
    pub fn serves(&self, id: i32) -> bool {
        let life = self.node(id).map(|node| node.life);
        life == Some(BrokerLife::Active)
    }

    /// Partitions in which a node is in sync.
    fn in_sync(&self, node: i32) -> usize {
        let partitions = self.partitions.iter();
        partitions
            .filter(|partition| partition.in_sync.contains(&node))
            .count()
    }

    /// Whether all replicas of all partitions are in sync.
    pub fn is_whole(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.all(|one| one.leader >= 0 && one.in_sync.len() == one.replicas.len())
    }
}

/// The state that was reported last, so that only changes become news. A change to no leader or no controller is not reported,
/// only the next one.
#[derive(Debug, Default)]
pub struct Story {
    controller: Option<i32>,
    /// By partition.
    leaders: BTreeMap<i32, i32>,
    /// Nodes that were in sync in no partition, and are not yet in sync in all of them again.
    left_behind: BTreeSet<i32>,
    degraded: BTreeSet<i32>,
}

impl Story {
    /// The changes since the last call, as sentences.
    pub fn take_changes(&mut self, seen: &ClusterState) -> Vec<String> {
        let mut changes = Vec::new();
        for node in seen.degraded.difference(&self.degraded) {
            changes.push(format!("node {node} is degraded"));
        }
        for node in self.degraded.difference(&seen.degraded) {
            changes.push(format!("node {node} is no longer degraded"));
        }
        self.degraded.clone_from(&seen.degraded);
        let controller = seen.status.controller;
        if let Some(node) = controller.filter(|_| controller != self.controller) {
            self.controller = controller;
            changes.push(format!("node {node} is the controller now"));
        }
        let mut led: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in seen.partitions.iter().filter(|one| one.leader >= 0) {
            let PartitionInfo { index, leader, .. } = *partition;
            if self.leaders.insert(index, leader) != Some(leader) {
                led.entry(leader).or_default().push(index);
            }
        }
        let leads = |(node, partitions): (_, Vec<i32>)| {
            format!("node {node} leads {} now", named(&partitions))
        };
        changes.extend(led.into_iter().map(leads));
        for node in seen.status.nodes.iter().map(|node| node.id) {
            let in_sync = seen.in_sync(node);
            if in_sync == 0 && self.left_behind.insert(node) {
                changes.push(format!("the others continue without node {node}"));
            } else if in_sync == seen.partitions.len() && self.left_behind.remove(&node) {
                changes.push(format!("node {node} has caught up and is in sync"));
            }
        }
        changes
    }
}

/// `partition 1`, `partitions 0, 1 and 2`.
fn named(partitions: &[i32]) -> String {
    let names: Vec<_> = partitions.iter().map(ToString::to_string).collect();
    match names.split_last() {
        Some((last, [])) => format!("partition {last}"),
        Some((last, others)) => format!("partitions {} and {last}", others.join(", ")),
        None => "no partition".to_owned(),
    }
}

#[cfg(test)]
pub mod tests {
    use dlog_broker_cluster::status::Named;
    use dlog_broker_monitoring::offline::Offline;

    use super::*;

    /// A cluster of three, with a leader and the in-sync replicas of each partition.
    pub fn seen(controller: Option<i32>, partitions: &[(i32, &[i32])]) -> ClusterState {
        let node = |id| NodeStatus {
            id,
            life: BrokerLife::Active,
            is_leaving: false,
            votes: true,
            rack: None,
            addresses: Vec::new(),
            leads: 0,
            replicas: 0,
            in_sync: 0,
            eligible_leader: 0,
        };
        let status = Status {
            cluster_id: "demo".to_owned(),
            has_majority: true,
            controller,
            nodes: (1..=3).map(node).collect(),
            topics: 1,
            partitions: partitions.len(),
            without_leader: Named::default(),
            below_minimum: Named::default(),
            behind: Named::default(),
            moving: Named::default(),
            offline: Offline::default(),
        };
        let partition = |(index, (leader, in_sync)): (i32, &(i32, &[i32]))| PartitionInfo {
            index,
            leader: *leader,
            leader_epoch: 0,
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
        };
        ClusterState {
            status,
            partitions: (0..).zip(partitions).map(partition).collect(),
            degraded: BTreeSet::new(),
        }
    }

    #[test]
    fn a_verdict_and_its_end_are_reported_once() {
        let mut story = Story::default();
        let mut seen = seen(None, &[(-1, &[1, 2, 3])]);
        seen.degraded.insert(3);
        assert_eq!(story.take_changes(&seen), ["node 3 is degraded"]);
        assert_eq!(story.take_changes(&seen), [""; 0]);
        seen.degraded.clear();
        assert_eq!(story.take_changes(&seen), ["node 3 is no longer degraded"]);
    }

    #[test]
    fn a_node_goes_and_comes_back() {
        const ALL: &[i32] = &[1, 2, 3];
        let mut story = Story::default();
        let whole = seen(Some(2), &[(1, ALL), (2, ALL), (2, ALL)]);
        let expected = [
            "node 2 is the controller now",
            "node 1 leads partition 0 now",
            "node 2 leads partitions 1 and 2 now",
        ];
        assert_eq!(story.take_changes(&whole), expected);
        assert_eq!(story.take_changes(&whole), [""; 0]);
        assert!(whole.is_whole());
        // No other node has taken over yet.
        let gone = seen(None, &[(1, ALL), (-1, &[1, 3]), (-1, &[1, 3])]);
        assert_eq!(story.take_changes(&gone), [""; 0]);
        assert!(!gone.is_whole());
        let without = seen(Some(3), &[(1, &[1, 3]), (3, &[1, 3]), (3, &[1, 3])]);
        let expected = [
            "node 3 is the controller now",
            "node 3 leads partitions 1 and 2 now",
            "the others continue without node 2",
        ];
        assert_eq!(story.take_changes(&without), expected);
        assert_eq!(story.take_changes(&without), [""; 0]);
        let returning = seen(Some(3), &[(1, ALL), (3, &[1, 3]), (3, ALL)]);
        assert_eq!(story.take_changes(&returning), [""; 0]);
        let again = seen(Some(3), &[(1, ALL), (2, ALL), (3, ALL)]);
        let expected = [
            "node 2 leads partition 1 now",
            "node 2 has caught up and is in sync",
        ];
        assert_eq!(story.take_changes(&again), expected);
    }
}
