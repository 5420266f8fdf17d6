//! Refusals that end a producer, and that a deposed leader could get wrong.
//!
//! A node that was paused or cut off may lead by old metadata, while its log lacks batches that its successor has acknowledged.
//! The producer's next batch then looks out of order, which is fatal for librdkafka. *Such a refusal is sent only after the
//! controller has confirmed the leader epoch.*

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceResponse;

use super::check::BatchRefusal;
use super::fail;
use crate::cluster::Cluster;
use crate::partitions::{Partition, PartitionKey};

/// A refusal that follows from the producer state of a replicated log.
pub(super) struct Doubt {
    /// The positions of its topic and partition in the response.
    slot: (usize, usize),
    partition: PartitionKey,
    leader_epoch: i32,
}

impl Doubt {
    /// `None` if the refusal does not depend on the log. `leader_epoch` is that of the partition before the append.
    pub(super) fn of(
        refusal: &BatchRefusal,
        partition: &Partition,
        leader_epoch: i32,
        slot: (usize, usize),
    ) -> Option<Self> {
        use ResponseError::{InvalidTxnState, OutOfOrderSequenceNumber};
        let is_doubtful = matches!(refusal.code, OutOfOrderSequenceNumber | InvalidTxnState)
            && partition.standing().state.replicas.len() > 1;
        is_doubtful.then(|| Self {
            slot,
            partition: partition.key(),
            leader_epoch,
        })
    }
}

/// Replaces each refusal by a retriable one, unless its leader epoch is still the current one.
pub(super) async fn resolve(cluster: &Cluster, doubts: Vec<Doubt>, response: &mut ProduceResponse) {
    if doubts.is_empty() {
        return;
    }
    let is_current = cluster.catch_up().await;
    let image = cluster.image();
    for doubt in doubts {
        let ((id, index), (topic, partition)) = (doubt.partition, doubt.slot);
        let now = image
            .topic_by_id(id)
            .and_then(|topic| topic.partition(index));
        if !is_current || now.is_none_or(|now| now.leader_epoch != doubt.leader_epoch) {
            let slot = &mut response.responses[topic].partition_responses[partition];
            fail(slot, &ResponseError::NotLeaderOrFollower.into());
        }
    }
}
