//! WriteTxnMarkers (key 27): writes the end markers of transactions into partitions that this node leads
//! (KIP-98). Transaction coordinators send it, and operators do to abort a hanging transaction (KIP-664).
//!
//! The answer is sent when all markers are committed or refused, or when it takes too long for some of them.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::coordinator::end_marker;
use dlog_broker_coordinators::groups::OFFSETS_TOPIC;
use dlog_broker_coordinators::transactions::through_groups;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::{Partition, append_marker};
use dlog_coordination::{PersistError, Producer, TransactionMarker};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::{Operation, Resource};
use dlog_storage::CommittedAppend;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// Maximum wait for all partitions, because the request has no timeout. Coordinators on other nodes wait ten seconds, so they get
/// the results of the partitions that are done by then.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Markers of transactions of this version on carry an epoch above the producer's (KIP-1228).
const STRICT_EPOCH: i8 = 2;

/// Answers WriteTxnMarkers.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let (request, versions) = if raw.version >= 2 {
        newer::write_txn_markers_request(raw)?
    } else {
        (raw.decode::<WriteTxnMarkersRequest>()?, Vec::new())
    };
    if !ctx.may(Operation::Alter, Resource::CLUSTER) {
        return Ok(raw.reply(&forbidden(&request))?.into());
    }
    let mut waits = Vec::new();
    let mut markers = Vec::with_capacity(request.markers.len());
    for (i, marker) in request.markers.iter().enumerate() {
        let strict_epoch = versions
            .get(i)
            .is_some_and(|version| *version >= STRICT_EPOCH);
        markers.push(append(ctx, marker, strict_epoch, i, &mut waits));
    }
    let mut response = WriteTxnMarkersResponse::default().with_markers(markers);
    let all = acknowledge(ctx, &mut response, waits);
    // Partitions without a result by then keep the time-out error that they were given at the start.
    drop(tokio::time::timeout(TIMEOUT, all).await);
    if !ctx.is_from_node() {
        audit(ctx, &request, &response);
    }
    Ok(raw.reply(&response)?.into())
}

/// Logs the markers of an operator.
fn audit(ctx: &Context, request: &WriteTxnMarkersRequest, response: &WriteTxnMarkersResponse) {
    for (marker, result) in request.markers.iter().zip(&response.markers) {
        let end = if marker.transaction_result {
            "committed"
        } else {
            "aborted"
        };
        let change = format!(
            "{end} the transaction of the producer {}",
            marker.producer_id.0
        );
        for topic in &result.topics {
            let parts = topic.partitions.iter().map(|it| {
                (
                    format!("{}-{}", topic.name.0, it.partition_index),
                    it.error_code,
                )
            });
            ctx.audit_parts(&change, parts);
        }
    }
}

/// The answer to a caller that may not write markers.
fn forbidden(request: &WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(ResponseError::ClusterAuthorizationFailed.code())
            });
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

/// A marker whose acknowledgement is waited for, and where its result is in the response.
struct Wait {
    at: [usize; 3],
    pending: Pending,
}

impl Wait {
    async fn end(self, ctx: &Context) -> ([usize; 3], i16) {
        (self.at, self.pending.end(ctx).await)
    }
}

/// A marker that is not acknowledged yet.
enum Pending {
    /// It was appended to the log of this partition, in this leader epoch.
    Appended(Arc<Partition>, i32, CommittedAppend),
    /// It is for a partition of `__consumer_offsets`. The group coordinator writes it, because the marker
    /// decides whether offsets become valid.
    ThroughGroups(i32, TransactionMarker),
}

impl Pending {
    async fn end(self, ctx: &Context) -> i16 {
        match self {
            Self::Appended(partition, epoch, committed) => {
                let result = tokio::select! {
                    biased;
                    error = partition.deposed(epoch) => Err(error),
                    result = committed => result,
                };
                result.map_or_else(|error| storage_error_code(&error).code(), |()| 0)
            }
            Self::ThroughGroups(partition, marker) => {
                match through_groups(&ctx.state, partition, marker).await {
                    Ok(()) => 0,
                    Err(error) => code_of(error).code(),
                }
            }
        }
    }
}

fn code_of(error: PersistError) -> ResponseError {
    match error {
        PersistError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        PersistError::CoordinatorFenced => ResponseError::TransactionCoordinatorFenced,
        PersistError::Unavailable => ResponseError::CoordinatorNotAvailable,
        PersistError::NotLeader => ResponseError::NotLeaderOrFollower,
        PersistError::TimedOut => ResponseError::RequestTimedOut,
        PersistError::TooLarge | PersistError::Failed => ResponseError::KafkaStorageError,
    }
}

/// Appends one marker to its partitions. A partition that must be waited for gets a time-out error, which its
/// result replaces later.
fn append(
    ctx: &Context,
    marker: &WritableTxnMarker,
    strict_epoch: bool,
    at: usize,
    waits: &mut Vec<Wait>,
) -> WritableTxnMarkerResult {
    let end = TransactionMarker {
        producer: Producer {
            id: marker.producer_id.0,
            epoch: marker.producer_epoch,
        },
        committed: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        strict_epoch,
    };
    // A partition that is named twice gets one marker and one answer, as in Kafka.
    let mut seen = HashSet::new();
    let topics = marker.topics.iter().enumerate().map(|(t, topic)| {
        let partitions = topic
            .partition_indexes
            .iter()
            .filter(|index| seen.insert((topic.name.clone(), **index)))
            .enumerate()
            .map(|(p, index)| {
                let code = match append_one(ctx, &topic.name, *index, end) {
                    Ok(pending) => {
                        waits.push(Wait {
                            at: [at, t, p],
                            pending,
                        });
                        ResponseError::RequestTimedOut.code()
                    }
                    Err(error) => error.code(),
                };
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(code)
            });
        WritableTxnMarkerTopicResult::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    WritableTxnMarkerResult::default()
        .with_producer_id(marker.producer_id)
        .with_topics(topics.collect())
}

fn append_one(
    ctx: &Context,
    topic: &str,
    index: i32,
    marker: TransactionMarker,
) -> Result<Pending, ResponseError> {
    let image = ctx.state.image();
    let exists = image.topic(topic).and_then(|known| known.partition(index));
    exists.ok_or(ResponseError::UnknownTopicOrPartition)?;
    if topic == OFFSETS_TOPIC {
        return Ok(Pending::ThroughGroups(index, marker));
    }
    let partition = ctx.state.partitions.partition(topic, index);
    let partition = partition.ok_or(ResponseError::NotLeaderOrFollower)?;
    if image.mirrored(partition.topic_id).is_some() {
        return Err(ResponseError::PolicyViolation);
    }
    let epoch = partition.leader_epoch();
    append_marker(&partition, end_marker(&marker, ctx.state.now_ms()))
        .map(|committed| Pending::Appended(partition, epoch, committed))
        .map_err(|error| storage_error_code(&error))
}

async fn acknowledge(ctx: &Context, response: &mut WriteTxnMarkersResponse, waits: Vec<Wait>) {
    let mut ended = FuturesUnordered::new();
    for wait in waits {
        ended.push(wait.end(ctx));
    }
    while let Some(([marker, topic, partition], code)) = ended.next().await {
        let slot = &mut response.markers[marker].topics[topic].partitions[partition];
        slot.error_code = code;
    }
}
