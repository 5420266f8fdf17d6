//! Metrics of the cluster as this node knows it: brokers by state, the active controller, and partitions without a leader.

use std::collections::BTreeSet;
use std::fmt;

use dlog_broker_cluster::status::{is_led, is_of_clients};
use dlog_broker_context::BrokerState;
use dlog_broker_node::metrics::encode;
use dlog_metadata::{BrokerLife, MetadataImage};
use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LifeLabel {
    state: &'static str,
}

const LIVES: [(&str, BrokerLife); 4] = [
    ("active", BrokerLife::Active),
    ("starting", BrokerLife::Starting),
    ("stopping", BrokerLife::Stopping),
    ("fenced", BrokerLife::Fenced),
];

/// Caches the number of leaderless partitions. All partitions are examined once for each change of the metadata or of the running
/// nodes.
#[derive(Debug, Default)]
pub(super) struct ClusterView(Mutex<Leaderless>);

/// The number of partitions without a leader.
#[derive(Debug, Default)]
struct Leaderless {
    count: i64,
    /// The applied metadata and the running nodes that `count` was computed for.
    applied: u64,
    there: BTreeSet<i32>,
}

impl ClusterView {
    pub(super) fn encode(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        state: &BrokerState,
    ) -> fmt::Result {
        let (cluster, image) = (&state.cluster, state.image());
        let lives = image.brokers().map(|broker| match broker.life {
            BrokerLife::Active if !cluster.is_there(&image, broker.node_id) => BrokerLife::Fenced,
            life => life,
        });
        let lives: Vec<_> = lives.collect();
        let counts = LIVES.map(|(name, life)| {
            let count = lives.iter().filter(|known| **known == life).count();
            (LifeLabel { state: name }, count)
        });
        let help = "Brokers in the cluster";
        encode::gauges(encoder, "brokers", help, counts)?;
        let controller = cluster.controller.leader();
        encode::gauge(
            encoder,
            "controller_id",
            "Node id of the active controller, or -1",
            controller.map_or(-1, |leader| i64::from(leader.node)),
        )?;
        encode::gauge(
            encoder,
            "controller_active",
            "1 if this node is the active controller",
            i64::from(cluster.controller.leads()),
        )?;
        encode::gauge(
            encoder,
            "metadata_entries",
            "Metadata log entries applied",
            cluster.applied_index(),
        )?;
        encode::gauge(
            encoder,
            "leaderless_partitions",
            "Partitions in the whole cluster without a running leader",
            self.leaderless(cluster.applied_index(), &image, nodes_there(state)),
        )
    }

    fn leaderless(&self, applied: u64, image: &MetadataImage, there: BTreeSet<i32>) -> i64 {
        let mut known = self.0.lock();
        if known.applied != applied || known.there != there {
            let topics = image.topics().filter(|topic| is_of_clients(topic));
            let partitions = topics.flat_map(|topic| topic.partitions.iter());
            let is_there = |node: i32| there.contains(&node);
            let leaderless = partitions.filter(|partition| !is_led(partition, is_there));
            *known = Leaderless {
                count: i64::try_from(leaderless.count()).unwrap_or(i64::MAX),
                applied,
                there,
            };
        }
        known.count
    }
}

/// The nodes that serve. The metadata may still list a node that has stopped.
fn nodes_there(state: &BrokerState) -> BTreeSet<i32> {
    let (image, own) = (state.image(), state.node_id());
    let nodes = image.brokers().map(|broker| broker.node_id);
    nodes
        .filter(|node| *node == own || state.cluster.is_there(&image, *node))
        .collect()
}
