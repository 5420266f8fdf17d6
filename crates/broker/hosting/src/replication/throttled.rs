//! Decides to which partitions the throttles of replication apply (KIP-73).
//!
//! *A throttle applies to the replicas that topics list. While no topic lists any, it applies to all replicas.*

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::split_list;
use dlog_metadata::configs::topic::TopicValues;
use dlog_replication::{NodeId, PartitionState};
use parking_lot::Mutex;
use uuid::Uuid;

/// The role of this node in a transfer. Each side has its own rate and its own lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// This node sends the records.
    Leader,
    /// This node copies the records.
    Follower,
}

impl Side {
    /// The name of the topic setting with the list.
    fn list_name(self) -> &'static str {
        match self {
            Self::Leader => TopicValues::leader_replication_throttled_replicas.name,
            Self::Follower => TopicValues::follower_replication_throttled_replicas.name,
        }
    }
}

/// The lists of all topics, reduced to the replicas of one node.
#[derive(Debug, Default)]
struct Lists {
    /// Whether a topic lists a replica, of any node and on any side. A move that only removes replicas sets both rates and
    /// lists only leaders.
    has_entries: bool,
    /// Side, topic and partition. `None` stands for all partitions of the topic.
    listed: BTreeSet<(Side, Uuid, Option<i32>)>,
}

impl Lists {
    fn of(image: &MetadataImage, node: NodeId) -> Self {
        let mut lists = Self::default();
        for topic in image.topics() {
            for side in [Side::Leader, Side::Follower] {
                if let Some(list) = topic.configs.get(side.list_name()) {
                    lists.add(side, topic.id, list, node);
                }
            }
        }
        lists
    }

    fn add(&mut self, side: Side, topic: Uuid, list: &str, node: NodeId) {
        for entry in split_list(list) {
            self.has_entries = true;
            if entry == "*" {
                self.listed.insert((side, topic, None));
            } else if let Some((partition, broker)) = entry.split_once(':')
                && broker.parse() == Ok(node)
                && let Ok(partition) = partition.parse()
            {
                self.listed.insert((side, topic, Some(partition)));
            }
        }
    }

    fn is_throttled(&self, side: Side, (topic, index): PartitionKey) -> bool {
        let is_listed = |partition| self.listed.contains(&(side, topic, partition));
        !self.has_entries || is_listed(None) || is_listed(Some(index))
    }
}

/// The throttled replicas of this node. The lists are read once for each version of the metadata, when they are needed.
#[derive(Debug, Default)]
pub(super) struct ThrottledReplicas(Mutex<(Weak<MetadataImage>, Lists)>);

impl ThrottledReplicas {
    /// Whether the throttle of a side applies to a partition on `node`, which is this node.
    pub(super) fn contains(
        &self,
        image: &Arc<MetadataImage>,
        node: NodeId,
        side: Side,
        partition: PartitionKey,
    ) -> bool {
        let (read_from, lists) = &mut *self.0.lock();
        if read_from.as_ptr() != Arc::as_ptr(image) {
            (*read_from, *lists) = (Arc::downgrade(image), Lists::of(image, node));
        }
        lists.is_throttled(side, partition)
    }
}

/// Whether a replica moves to `node` from nodes that stay in the cluster. Other copies are urgent: they replace a node, or add a
/// replica.
pub(super) fn is_rebalancing(
    image: &MetadataImage,
    partition: &PartitionState,
    node: NodeId,
) -> bool {
    let stays = |old: &NodeId| image.broker(*old).is_some_and(|old| !old.is_leaving);
    partition.adding.contains(&node)
        && !partition.removing.is_empty()
        && partition.removing.iter().all(stays)
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered};
    use dlog_metadata::MetadataRecord;

    use super::*;

    #[test]
    fn only_a_move_from_a_node_that_stays_is_a_rebalance() {
        let mut image = MetadataImage::default();
        apply(&mut image, (1..=4).map(|node| registered(node, None)));
        let leaving = MetadataRecord::BrokerLeaving {
            node_id: 3,
            is_leaving: true,
        };
        apply(&mut image, [leaving]);
        for (from, to, expected) in [
            (&[1, 2][..], &[1, 4][..], true),
            (&[1, 3], &[1, 4], false),
            (&[1, 9], &[1, 4], false),
            (&[1, 2], &[1, 2, 4], false),
            (&[1, 4], &[2, 4], false),
        ] {
            let moving = PartitionState::new(from.to_vec()).reassign(to, 2, |_| true);
            let found = is_rebalancing(&image, &moving.unwrap(), 4);
            assert_eq!(found, expected, "{from:?} to {to:?}");
        }
    }

    #[test]
    fn a_list_limits_the_throttles_to_its_replicas() {
        let (listing, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let asked = [
            (Side::Leader, (listing, 0)),
            (Side::Leader, (listing, 1)),
            (Side::Leader, (other, 0)),
            (Side::Follower, (listing, 0)),
        ];
        for (leaders, expected) in [
            ("", [true; 4]),
            ("*", [true, true, false, false]),
            ("0:7", [true, false, false, false]),
            ("0:8, 1:7", [false, true, false, false]),
            ("7:0,4294967295:7", [false; 4]),
        ] {
            let mut lists = Lists::default();
            lists.add(Side::Leader, listing, leaders, 7);
            let found = asked.map(|(side, partition)| lists.is_throttled(side, partition));
            assert_eq!(found, expected, "{leaders}");
        }
    }
}
