//! Whether each replica of this node has been in sync once since the start: the answer of `/health/in-sync`.
//!
//! *The answer judges only this node, and stays good once it is.* So a node that is down, or a later lag, does not take the other
//! nodes out of a load balancer. The check runs only when it is asked for.
//!
//! Replicas that are moving to this node or have no leader are ignored. The check runs only on request, so the first request
//! fails if the node is out of sync at that time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Cluster;
use dlog_broker_context::BrokerState;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{Sign, Stage};
use dlog_replication::{NodeId, PartitionState};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::offline::{self, Offline};

/// Time until the first warning about replicas that are behind, and between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Number of partitions that a warning names.
const MAX_EXAMPLES: usize = 10;

/// Follows the replicas of a node until all have caught up.
pub struct InSyncCheck {
    state: Arc<BrokerState>,
    progress: Mutex<Progress>,
}

struct Progress {
    /// The replicas that were behind at each check so far. `None` before the first check.
    behind: Option<BTreeSet<PartitionKey>>,
    warned_at: Instant,
}

impl InSyncCheck {
    /// Creates the check for a server that has started. Its metadata are then at least as new as its registration.
    pub fn new(state: Arc<BrokerState>) -> Self {
        let progress = Progress {
            behind: None,
            warned_at: Instant::now(),
        };
        Self {
            state,
            progress: Mutex::new(progress),
        }
    }

    /// The reason why the node is not in sync yet. It names no topic, because its reader has not logged in; the log does.
    pub fn reason(&self) -> Option<String> {
        let mut progress = self.progress.lock();
        if progress.behind.as_ref().is_some_and(BTreeSet::is_empty) {
            return None;
        }
        let image = self.state.image();
        let mut behind = behind_now(&image, self.state.node_id());
        if let Some(before) = &progress.behind {
            behind.retain(|key| before.contains(key));
        }
        let reason = (!behind.is_empty()).then(|| {
            let offline = offline::here(&self.state);
            let reason = describe(behind.len(), &offline);
            if progress.warned_at.elapsed() >= WARNING_INTERVAL {
                progress.warned_at = Instant::now();
                warn(&image, &behind, &reason);
            }
            reason
        });
        progress.behind = Some(behind);
        reason
    }
}

/// Whether this node is degraded for a slow disk. Only this verdict may take a node out of a load balancer, because it is limited
/// to one node or rack.
pub fn is_slow(cluster: &Cluster) -> bool {
    let verdict = cluster.watchdog.own_verdict();
    verdict.is_some_and(|it| it.stage == Stage::Degraded && matches!(it.sign, Sign::Slow { .. }))
}

/// Whether a node has a replica that counts, and that is not in sync.
fn is_behind(partition: &PartitionState, node: NodeId) -> bool {
    let counts = partition.leader.is_some() && !partition.adding.contains(&node);
    counts && partition.replicas.contains(&node) && !partition.isr.contains(&node)
}

fn behind_now(image: &MetadataImage, node: NodeId) -> BTreeSet<PartitionKey> {
    let of_topics = image.topics().flat_map(|topic| {
        let partitions = (0..).zip(topic.partitions.iter());
        let behind = partitions.filter(|(_, partition)| is_behind(partition, node));
        behind.map(|(index, _)| (topic.id, index))
    });
    of_topics.collect()
}

fn describe(behind: usize, offline: &Offline) -> String {
    let mut reason = format!("catching up: {behind} replica(s) are behind");
    if offline.count > 0 {
        reason += &format!("; {} replica(s) are offline", offline.count);
    }
    if !offline.full_disks.is_empty() {
        reason += "; the disk is full";
    }
    reason
}

fn warn(image: &MetadataImage, behind: &BTreeSet<PartitionKey>, reason: &str) {
    let name = |(topic, index): &PartitionKey| {
        Some(format!("{}-{index}", image.topic_by_id(*topic)?.name))
    };
    let examples: Vec<_> = behind.iter().filter_map(name).take(MAX_EXAMPLES).collect();
    tracing::warn!(
        event = "catching_up",
        reason,
        examples = examples.join(","),
        "replicas of this node have not caught up since startup, so a rolling restart must wait: `dlog cluster status` shows the progress"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settled_replicas_with_a_leader_count() {
        let whole = PartitionState::new(vec![1, 2, 3]);
        let behind = whole.without(3, 2, |_| true);
        let without_leader = behind.elect(|_| false);
        let moving = PartitionState::new(vec![1, 2]).reassign(&[1, 3], 2, |_| true);
        let elsewhere = PartitionState::new(vec![1, 2]);
        let all = [whole, behind, without_leader, moving.unwrap(), elsewhere];
        let found = all.map(|partition| is_behind(&partition, 3));
        assert_eq!(found, [false, true, false, false, false]);
    }
}
