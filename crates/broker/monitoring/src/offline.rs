//! Replicas whose logs cannot be used, and disks that are full. Only the node itself knows of them, so a status request
//! goes to all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::status::{Status, missing_replicas};
use dlog_broker_cluster::{PeerAnswer, PeerRequest, commit_status, voting};
use dlog_broker_context::BrokerState;
use dlog_broker_hosting::repair;

use crate::warnings;
pub use dlog_broker_cluster::message::{FullDisk, Offline, OfflineReplica};

/// Timeout for the answers of other nodes.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of replicas that a node names. The others are counted.
const MAX_NAMED: usize = 20;
/// Maximum length of a reason in characters: some contain a path and an error of the operating system.
const MAX_REASON_CHARS: usize = 400;

/// The offline replicas and the disk problems of this node.
pub fn here(state: &BrokerState) -> Offline {
    let mut offline = Offline {
        full_disks: full_disk(state).into_iter().collect(),
        paused_moves: state.cluster.room.pauses.reasons(),
        disk_faults: state.partitions.disk_faults.describe(state.node_id()),
        configuration_warnings: warnings::of_node(state),
        ..Offline::default()
    };
    let mut isr_lags = BTreeMap::new();
    for topic in state.partitions.topics() {
        for partition in topic.partitions() {
            for (node, records) in partition.isr_lags() {
                let most = isr_lags.entry(node).or_insert(0);
                *most = records.max(*most);
            }
            if let Some(damage) = partition.first_damage()
                && offline.damaged.len() < MAX_NAMED
            {
                let (node, damage) = (state.node_id(), repair::describe(partition, &damage));
                offline
                    .damaged
                    .push(format!("NOT REPAIRED on node {node}: {damage}"));
            }
            let Some(reason) = partition.offline_reason() else {
                continue;
            };
            offline.count += 1;
            if offline.examples.len() < MAX_NAMED {
                offline.examples.push(OfflineReplica {
                    node: state.node_id(),
                    partition: partition.name(),
                    reason: reason.chars().take(MAX_REASON_CHARS).collect(),
                });
            }
        }
    }
    offline.isr_lags.extend(isr_lags);
    offline
}

/// The disk of this node, if it is so full that records of producers are refused.
fn full_disk(state: &BrokerState) -> Option<FullDisk> {
    let refused = state.guard.refusing()?;
    Some(FullDisk {
        node: state.node_id(),
        dir: state.config.data_dir.display().to_string(),
        free_bytes: refused.free_bytes,
        reserve_bytes: refused.reserve_bytes,
    })
}

/// The state of the cluster, with the offline replicas, full disks and conditions of its nodes.
pub async fn full_status(state: &Arc<BrokerState>) -> Status {
    let cluster = &state.cluster;
    let (status, mut offline) = tokio::join!(cluster.status(), everywhere(state));
    // The conditions come last, because a node may have frozen during the wait.
    let conditions = cluster.conditions(&state.image());
    let reports = status
        .nodes
        .iter()
        .filter_map(|node| Some(conditions.get(&node.id)?.report(node.leads)));
    offline.conditions = reports.collect();
    offline.missing_replicas = missing_replicas(&state.image());
    offline.waiting_elections = voting::describe_waits(&state.image());
    offline.commit_rules = commit_status::describe(&state.image());
    offline.wrong_clocks = warnings::of_clocks(state);
    offline.tolerated_failures = status.offline.tolerated_failures.clone();
    let of_cluster = warnings::of_cluster(state);
    offline.configuration_warnings.splice(..0, of_cluster);
    Status { offline, ..status }
}

/// The offline replicas and full disks of all nodes that answer.
async fn everywhere(state: &Arc<BrokerState>) -> Offline {
    let mut all = Offline {
        // They are those of one leader.
        isr_lags: Vec::new(),
        ..here(state)
    };
    let (cluster, image) = (&state.cluster, state.image());
    for (node, answer) in cluster
        .ask_others(&PeerRequest::Offline, PEER_TIMEOUT)
        .await
    {
        match answer {
            Some(PeerAnswer::Offline(offline)) => {
                all.count += offline.count;
                all.paused_moves.extend(offline.paused_moves);
                all.damaged.extend(offline.damaged);
                all.disk_faults.extend(offline.disk_faults);
                all.configuration_warnings
                    .extend(offline.configuration_warnings);
                all.examples.extend(offline.examples);
                all.full_disks.extend(offline.full_disks);
            }
            _ if cluster.is_there(&image, node) => all.silent.push(node),
            _ => {}
        }
    }
    all
}
