//! Confirms the leadership of this node before it sends a fatal produce error that would be wrong if it had been deposed.
//!
//! A node that was paused or cut off may lead by old metadata, while its log lacks batches that its successor has acknowledged.
//! The producer's next batch then looks out of order, which is fatal for librdkafka, or seems to expect an offset beyond the log's
//! end. *Such a refusal is sent only after the controller has confirmed the leader epoch.* So is the acknowledgement of a
//! transactional duplicate, because the log may lack the end marker after the original.

use dlog_broker_cluster::Cluster;
use dlog_broker_node::partitions::{Partition, PartitionKey};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceResponse;

use super::Place;
use super::response::fail;

/// Whether a refusal with this error follows from the state of producers, in the log or at their coordinator.
pub(super) fn is_about_producers(code: ResponseError) -> bool {
    use ResponseError::{
        InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, OutOfOrderSequenceNumber,
        TransactionAbortable, UnknownProducerId,
    };
    matches!(
        code,
        InvalidProducerEpoch
            | InvalidProducerIdMapping
            | InvalidTxnState
            | OutOfOrderSequenceNumber
            | TransactionAbortable
            | UnknownProducerId
    )
}

/// A result that follows from the content of a replicated log.
pub(super) struct Doubt {
    place: Place,
    partition: PartitionKey,
    leader_epoch: i32,
}

impl Doubt {
    /// `None` if no other node can lead. `leader_epoch` is that of the partition before the append.
    pub(super) fn of(partition: &Partition, leader_epoch: i32, place: Place) -> Option<Self> {
        let is_replicated = partition.standing().state.replicas.len() > 1;
        is_replicated.then(|| Self {
            place,
            partition: partition.key(),
            leader_epoch,
        })
    }
}

/// Replaces each result by a retriable error, unless its leader epoch is still the current one.
pub(super) async fn resolve(cluster: &Cluster, doubts: Vec<Doubt>, response: &mut ProduceResponse) {
    if doubts.is_empty() {
        return;
    }
    let is_current = cluster.catch_up().await;
    let image = cluster.image();
    for doubt in doubts {
        let ((id, index), (topic, partition)) = (doubt.partition, doubt.place);
        let now = image
            .topic_by_id(id)
            .and_then(|topic| topic.partition(index));
        if !is_current || now.is_none_or(|now| now.leader_epoch != doubt.leader_epoch) {
            let slot = &mut response.responses[topic].partition_responses[partition];
            fail(slot, &ResponseError::NotLeaderOrFollower.into());
        }
    }
}
