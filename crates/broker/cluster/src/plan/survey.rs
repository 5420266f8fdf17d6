//! The sizes of all replicas and the free space of all disks at one moment.
//!
//! Sizes are local bytes: a new replica of a tiered partition copies no offloaded records.

use std::collections::BTreeMap;

use dlog_broker_node::disk_space::Room;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::MetadataImage;

/// The figures of one node.
#[derive(Debug, Default)]
pub(crate) struct NodeFigures {
    /// Its disk, if that is known.
    pub(crate) room: Option<Room>,
    /// The bytes of its logs; `None` if it did not answer.
    pub(crate) logs: Option<BTreeMap<PartitionKey, u64>>,
}

/// The figures of the nodes that were asked.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The metadata before the first request.
    image: MetadataImage,
    nodes: BTreeMap<i32, NodeFigures>,
}

impl Survey {
    pub(crate) fn new(image: MetadataImage, nodes: BTreeMap<i32, NodeFigures>) -> Self {
        Self { image, nodes }
    }

    /// Whether each node that serves now was asked.
    pub(crate) fn covers(&self, image: &MetadataImage) -> bool {
        let mut nodes = image.brokers().map(|broker| broker.node_id);
        nodes.all(|node| !image.is_active(node) || self.nodes.contains_key(&node))
    }

    /// The disk of a node, and the bytes of all its logs. Without an answer, the logs count as large.
    pub(crate) fn disk(&self, node: i32) -> Option<(Room, u64)> {
        let figures = self.nodes.get(&node)?;
        let logs = figures.logs.as_ref();
        let log_bytes = logs.map_or(u64::MAX, |logs| {
            logs.values().copied().fold(0, u64::saturating_add)
        });
        Some((figures.room?, log_bytes))
    }

    /// The bytes that a replica on `node` had yet to copy at the time of the survey; 0 if that is unknown.
    pub(super) fn missing_bytes(&self, key: PartitionKey, node: i32) -> u64 {
        let topic = self.image.topic_by_id(key.0);
        let then = topic.and_then(|topic| topic.partition(key.1));
        let Some(then) = then.filter(|then| !then.isr.contains(&node)) else {
            return 0;
        };
        let bytes_on = |node: i32| self.nodes.get(&node)?.logs.as_ref()?.get(&key).copied();
        let largest = || then.replicas.iter().copied().filter_map(bytes_on).max();
        let whole = then.leader.and_then(bytes_on).or_else(largest).unwrap_or(0);
        whole.saturating_sub(bytes_on(node).unwrap_or(0))
    }
}
