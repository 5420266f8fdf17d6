//! The log lines about nodes that work badly, are down, or have left ISRs: one for each node, and not one for each partition.
//!
//! * `tally` counts the changes of the metadata between two ticks.
//! * `history` decides which lines are due for one node.
//!
//! *A tick runs on the thread of the watchdog. It reads the partitions only to write a line.*

mod history;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_metadata::commit_rules::is_electing;
use dlog_metadata::verdicts::Sign;
use dlog_metadata::{BrokerImage, BrokerLife, MetadataImage};
use dlog_view::condition::{Condition, partitions};

use super::Cluster;
use history::{History, Notice, Observation, Presence};
pub(crate) use tally::Tally;

/// The lines that this node has logged, by the node that they describe.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    nodes: BTreeMap<i32, History>,
}

impl Notices {
    /// Logs the lines that are due. `reporting` has the nodes with a recent report. `now` is a monotonic time.
    pub(crate) fn tick(&mut self, cluster: &Cluster, reporting: &[i32], now: Duration) {
        // A starting node applies old metadata.
        if !cluster.serves.load(Ordering::Acquire) || cluster.stopping.is_cancelled() {
            return;
        }
        let image = cluster.image();
        let conditions = cluster.conditions(&image);
        let left_isrs = cluster.tally.take_left_isrs();
        self.nodes.retain(|node, _| image.broker(*node).is_some());
        for broker in image.brokers() {
            let node = broker.node_id;
            let seen = Observation {
                presence: presence(cluster, &image, broker),
                condition: conditions.get(&node).copied(),
                is_reporting: reporting.contains(&node),
                left_isrs: left_isrs.get(&node).copied().unwrap_or(0),
            };
            for notice in self.nodes.entry(node).or_default().advance(&seen, now) {
                log(&image, node, notice);
            }
        }
    }
}

fn presence(cluster: &Cluster, image: &MetadataImage, broker: &BrokerImage) -> Presence {
    match broker.life {
        _ if broker.node_id == cluster.identity.node_id => Presence::Serving,
        BrokerLife::Active if cluster.is_there(image, broker.node_id) => Presence::Serving,
        BrokerLife::Active => Presence::Ended,
        BrokerLife::Fenced if !cluster.tally.has_announced_stop(broker) => Presence::Fenced,
        BrokerLife::Fenced | BrokerLife::Starting | BrokerLife::Stopping => Presence::Planned,
    }
}

fn log(image: &MetadataImage, node: i32, notice: Notice) {
    let message = |it: Condition| it.message(Replicas::of(image, node).leads);
    let sign = |it: Condition| it.state.sign().map(Sign::name);
    match notice {
        Notice::Sick(it) => {
            tracing::warn!(
                event = "node_sick",
                node,
                sign = sign(it),
                "{}",
                message(it)
            );
        }
        Notice::Degraded(it) => {
            tracing::warn!(
                event = "node_degraded",
                node,
                sign = sign(it),
                "{}",
                message(it)
            );
        }
        Notice::SignChanged(it) => {
            tracing::info!(
                event = "node_sign_changed",
                node,
                sign = sign(it),
                "{}",
                message(it)
            );
        }
        Notice::Recovering(it) => {
            tracing::info!(event = "node_recovering", node, "{}", message(it));
        }
        Notice::Recovered => {
            tracing::info!(
                event = "node_recovered",
                node,
                "Node {node} is no longer unhealthy or degraded."
            );
        }
        Notice::Demoted(it) => tracing::info!(event = "node_demoted", node, "{}", message(it)),
        Notice::Undemoted => {
            tracing::info!(
                event = "node_undemoted",
                node,
                "Node {node} is no longer demoted."
            );
        }
        Notice::Down => log_down(node, &Replicas::of(image, node)),
        Notice::Back => tracing::info!(event = "node_back", node, "Node {node} is serving again."),
        Notice::LeftIsrs(count) => tracing::warn!(
            event = "isr_shrunk",
            node,
            partitions = count,
            "Node {node} has left the in-sync replicas of {}. It joins them again when it has caught up. See docs/ALERTS.md#dlogunderreplicated",
            partitions(count)
        ),
    }
}

fn log_down(node: i32, replicas: &Replicas) {
    // The metadata still name a dead leader if it has the only replica, or if there is no controller.
    let without_leader = replicas.leads + replicas.without_leader;
    tracing::warn!(
        event = "node_down",
        node,
        partitions = replicas.all,
        without_leader,
        "Node {node} is down: its process has exited or does not respond. It hosts replicas of {}, with {without_leader} lacking a \
         leader. See docs/ALERTS.md#dlognodedown",
        partitions(replicas.all)
    );
}

/// Counts of the partitions that have a replica on one node.
#[derive(Default)]
struct Replicas {
    all: usize,
    leads: usize,
    without_leader: usize,
}

impl Replicas {
    fn of(image: &MetadataImage, node: i32) -> Self {
        let mut counts = Self::default();
        let all = image.topics().flat_map(|topic| {
            let keys = (0..).map(|index| (topic.id, index));
            keys.zip(topic.partitions.iter())
        });
        for (key, partition) in all.filter(|(_, it)| it.replicas.contains(&node)) {
            counts.all += 1;
            counts.leads += usize::from(partition.leader == Some(node));
            let is_offline = partition.leader.is_none() && !is_electing(image, key, partition);
            counts.without_leader += usize::from(is_offline);
        }
        counts
    }
}
