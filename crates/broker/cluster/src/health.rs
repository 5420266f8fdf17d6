//! The ISR that this node reports for any partition of the cluster.
//!
//! The metadata say which nodes are down. Only a leader knows which of its followers lag, so it announces them to the other
//! nodes. *An announcement affects only reports. It is not stored, and counts for a limited time.*

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::MetadataImage;
use dlog_replication::{NodeId, PartitionState, ReportedIsr};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Cluster;
use super::message::{Lagging, LaggingPartition};

/// Time for which an announcement counts. The leader repeats it much more often.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The last announcement of a leader.
#[derive(Debug)]
pub struct Announcement {
    received: Instant,
    partitions: BTreeMap<PartitionKey, LaggingPartition>,
}

impl Announcement {
    /// The lagging followers of a partition in a leader epoch.
    fn followers(&self, key: PartitionKey, leader_epoch: i32, now: Instant) -> Option<&[NodeId]> {
        let known = self.partitions.get(&key)?;
        let is_current = known.leader_epoch == leader_epoch && now < self.received + VALID_FOR;
        is_current.then_some(&known.followers)
    }
}

/// The last announcements, by leader.
pub(crate) type Announcements = watch::Sender<BTreeMap<NodeId, Announcement>>;

impl Cluster {
    /// The in-sync replicas and the eligible leaders of a partition, for clients and operators. `key` is the id of its topic and
    /// its index.
    pub fn reported_isr(
        &self,
        image: &MetadataImage,
        key: PartitionKey,
        state: &PartitionState,
    ) -> ReportedIsr {
        let announcements = self.lagging.borrow();
        let of_leader = state.leader.and_then(|leader| announcements.get(&leader));
        let lagging =
            of_leader.and_then(|it| it.followers(key, state.leader_epoch, Instant::now()));
        let is_there = |node| self.is_there(image, node);
        ReportedIsr::of(state, is_there, lagging.unwrap_or_default())
    }

    /// Notes the announcement of a leader, which may be this node.
    pub fn note_lagging(&self, lagging: Lagging) {
        let mut partitions = BTreeMap::new();
        for partition in lagging.partitions {
            partitions.insert((partition.topic, partition.partition), partition);
        }
        let announcement = Announcement {
            received: Instant::now(),
            partitions,
        };
        self.lagging.send_modify(|all| {
            all.insert(lagging.leader, announcement);
            all.retain(|_, it| !it.partitions.is_empty() && it.received.elapsed() < VALID_FOR);
        });
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_announcement_counts_in_its_epoch_for_a_limited_time() {
        let key = (Uuid::nil(), 0);
        let partition = LaggingPartition {
            topic: key.0,
            partition: key.1,
            leader_epoch: 4,
            followers: vec![2],
        };
        let received = Instant::now();
        let announcement = Announcement {
            received,
            partitions: BTreeMap::from([(key, partition)]),
        };
        assert_eq!(announcement.followers(key, 4, received), Some(&[2][..]));
        assert_eq!(announcement.followers((key.0, 1), 4, received), None);
        assert_eq!(announcement.followers(key, 5, received), None);
        assert_eq!(announcement.followers(key, 4, received + VALID_FOR), None);
    }
}
