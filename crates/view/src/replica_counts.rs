//! Finds partitions with a lower replication factor than the rest of their topic.
//!
//! All their replicas may be in sync, so no other health check reports them. Releases up to 0.3.0 created such partitions when a
//! topic grew while nodes were down.

use dlog_metadata::TopicImage;
use dlog_metadata::record::PartitionState;

/// The number of replicas that a partition has when its reassignment, if any, is complete.
pub fn target_replica_count(partition: &PartitionState) -> usize {
    partition.replicas.len() - partition.removing.len()
}

/// The highest replication factor among the partitions of a topic.
pub fn highest_factor(topic: &TopicImage) -> usize {
    let factors = topic.partitions.iter().map(target_replica_count);
    factors.max().unwrap_or(0)
}

/// The indexes of the partitions below [`highest_factor`]. A partition that is being restored gets its followers afterwards.
pub fn with_fewer_replicas(topic: &TopicImage) -> impl Iterator<Item = i32> {
    let factor = highest_factor(topic);
    (0..)
        .zip(topic.partitions.iter())
        .filter(move |(_, it)| !it.is_restoring && target_replica_count(it) < factor)
        .map(|(index, _)| index)
}
