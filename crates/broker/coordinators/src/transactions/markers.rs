//! Writes the end markers of transactions into their partitions.
//!
//! Markers go directly into the logs that this node leads. Those of `__consumer_offsets` go through the group coordinator, which
//! needs to know them. Each other node gets one request with all partitions of the transaction that it leads. On this node each
//! partition is independent: one that fails, or whose commit takes long, delays no other. The coordinator decides when to try a
//! partition again, by the metadata of that time.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use dlog_broker_cluster::waiting::leads;
use dlog_broker_node::partitions::append_marker;
use dlog_client::ClientError;
use dlog_coordination::{PersistError, TransactionMarker};
use dlog_groups::Reply;
use dlog_metadata::MetadataImage;
use dlog_protocol::newer;
use dlog_storage::{CommittedAppend, StorageError};
use dlog_transactions::{MarkerOutcome, Markers, TopicPartition, TransactionVersion};
use futures_util::stream::{FuturesUnordered, StreamExt, select};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{ProducerId, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::Shard;
use crate::coordinator::end_marker;
use crate::groups::OFFSETS_TOPIC;
use crate::state::CoordinatorState;

/// Number of markers that are written before other tasks get their turn.
const MARKERS_PER_TURN: usize = 64;

/// Maximum number of outcomes reported in one step.
const MAX_REPORTED: usize = 256;

/// A marker on its way.
enum MarkerInProgress {
    /// It is in the log of a partition on this node.
    Appended(CommittedAppend),
    /// The coordinator of groups has to write it.
    ThroughGroups,
}

/// The node that can write a marker into a partition.
enum Leader {
    /// This node.
    Here,
    /// Another one.
    Node(i32),
    /// The partition has no leader at the moment.
    Missing,
    /// The partition no longer exists, so it needs no marker.
    NotNeeded,
}

/// Writes the markers of a transaction and reports the outcome of each.
pub(super) async fn write(state: &Arc<CoordinatorState>, shard: &Arc<Shard>, markers: Markers) {
    let marker = TransactionMarker {
        producer: markers.producer,
        committed: markers.committed,
        coordinator_epoch: markers.coordinator_epoch,
        strict_epoch: markers.transaction_version >= TransactionVersion::V2,
    };
    tracing::debug!(
        transactional_id = %markers.transactional_id,
        producer_id = marker.producer.id,
        epoch = marker.producer.epoch,
        committed = marker.committed,
        partitions = markers.partitions.len(),
        "a transaction ends"
    );
    let report = |outcomes: Vec<(TopicPartition, MarkerOutcome)>| {
        let again = outcomes
            .iter()
            .filter(|(_, outcome)| *outcome == MarkerOutcome::Retry);
        state.metrics.markers_to_retry(again.count());
        shard.step(state, |machine, time, effects| {
            machine.markers_written(time, markers.id, &outcomes, effects);
        });
    };
    let image = state.image();
    let (mut done, here) = (Vec::new(), FuturesUnordered::new());
    let mut elsewhere: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for (at, partition) in markers.partitions.into_iter().enumerate() {
        match leader_of(state, &image, &partition) {
            Leader::Here => match begin(state, &partition, &marker) {
                Ok(marked) => here.push(end(state, partition, marked, marker)),
                Err(outcome) => done.push((partition, outcome)),
            },
            Leader::Node(node) => elsewhere.entry(node).or_default().push(partition),
            Leader::Missing => done.push((partition, MarkerOutcome::Retry)),
            Leader::NotNeeded => done.push((partition, MarkerOutcome::Done)),
        }
        if at % MARKERS_PER_TURN == MARKERS_PER_TURN - 1 {
            tokio::task::yield_now().await;
        }
    }
    if !done.is_empty() {
        report(done);
    }
    let elsewhere = elsewhere.into_iter();
    let elsewhere = elsewhere.map(|(node, partitions)| send(state, node, partitions, marker));
    let elsewhere: FuturesUnordered<_> = elsewhere.collect();
    let mut ended = select(here.ready_chunks(MAX_REPORTED), elsewhere);
    while let Some(outcomes) = ended.next().await {
        report(outcomes);
    }
}

fn leader_of(state: &CoordinatorState, image: &MetadataImage, at: &TopicPartition) -> Leader {
    let topic = image.topic(&at.topic);
    let Some(partition) = topic.and_then(|topic| topic.partition(at.partition)) else {
        return Leader::NotNeeded;
    };
    match partition.leader {
        Some(node) if node == state.node_id() => Leader::Here,
        Some(node) => Leader::Node(node),
        None => Leader::Missing,
    }
}

fn begin(
    state: &CoordinatorState,
    at: &TopicPartition,
    marker: &TransactionMarker,
) -> Result<MarkerInProgress, MarkerOutcome> {
    if *at.topic == *OFFSETS_TOPIC {
        return Ok(MarkerInProgress::ThroughGroups);
    }
    let partition = state.partitions.partition(&at.topic, at.partition);
    // A partition that is missing here is about to be opened.
    let partition = partition.ok_or(MarkerOutcome::Retry)?;
    let appended = append_marker(&partition, end_marker(marker, state.now_ms()));
    appended
        .map(MarkerInProgress::Appended)
        .map_err(|error| outcome_of_failure(&error))
}

async fn end(
    state: &Arc<CoordinatorState>,
    at: TopicPartition,
    marked: MarkerInProgress,
    marker: TransactionMarker,
) -> (TopicPartition, MarkerOutcome) {
    let outcome = match marked {
        MarkerInProgress::Appended(committed) => match committed.await {
            Ok(()) => MarkerOutcome::Done,
            Err(error) => outcome_of_failure(&error),
        },
        MarkerInProgress::ThroughGroups => {
            match through_groups(state, at.partition, marker).await {
                Ok(()) | Err(PersistError::ProducerFenced) => MarkerOutcome::Done,
                Err(PersistError::CoordinatorFenced) => MarkerOutcome::CoordinatorFenced,
                Err(_) => MarkerOutcome::Retry,
            }
        }
    };
    (at, outcome)
}

/// Has another node write the marker into partitions that it leads.
async fn send(
    state: &Arc<CoordinatorState>,
    node: i32,
    partitions: Vec<TopicPartition>,
    marker: TransactionMarker,
) -> Vec<(TopicPartition, MarkerOutcome)> {
    // The wait lasts while the node leads any partition. If it got a marker twice, the late one could end the next transaction.
    let is_leader = |image: &MetadataImage| {
        let mut asked = partitions.iter();
        asked.any(|at| leads(image, node, &at.topic, at.partition))
    };
    let asked = ask(state, node, &partitions, marker);
    let answer = state
        .cluster
        .while_leader(node, is_leader, pin!(asked))
        .await;
    let codes = match answer {
        Ok(codes) => codes,
        Err(error) => {
            tracing::debug!(node, %error, "transaction markers could not be sent to a node");
            BTreeMap::new()
        }
    };
    let outcome = |partition: &TopicPartition| match codes.get(partition) {
        Some(0) => MarkerOutcome::Done,
        Some(code) => match ResponseError::try_from_code(*code) {
            // A newer transaction of the producer has begun there: this one has ended.
            Some(ResponseError::InvalidProducerEpoch) => MarkerOutcome::Done,
            Some(ResponseError::TransactionCoordinatorFenced) => MarkerOutcome::CoordinatorFenced,
            _ => MarkerOutcome::Retry,
        },
        None => MarkerOutcome::Retry,
    };
    let outcomes = partitions.into_iter();
    outcomes
        .map(|partition| {
            let outcome = outcome(&partition);
            (partition, outcome)
        })
        .collect()
}

/// The error code of each partition.
async fn ask(
    state: &Arc<CoordinatorState>,
    node: i32,
    partitions: &[TopicPartition],
    marker: TransactionMarker,
) -> Result<BTreeMap<TopicPartition, i16>, ClientError> {
    let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let indexes = topics.entry(&partition.topic).or_default();
        indexes.push(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, indexes)| {
        WritableTxnMarkerTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_string())))
            .with_partition_indexes(indexes)
    });
    let writable = WritableTxnMarker::default()
        .with_producer_id(ProducerId(marker.producer.id))
        .with_producer_epoch(marker.producer.epoch)
        .with_transaction_result(marker.committed)
        .with_coordinator_epoch(marker.coordinator_epoch)
        .with_topics(topics.collect());
    let version = if marker.strict_epoch {
        TransactionVersion::V2
    } else {
        TransactionVersion::V0
    };
    let peer = state.cluster.lane(node).await?;
    let markers = [(writable, i8::try_from(version.level()).unwrap_or(i8::MAX))];
    let request = newer::write_txn_markers(peer.client_id(), &markers);
    let request = request.map_err(|error| ClientError::Usage(error.to_string()))?;
    let answer = peer.call_prepared(&request).await?;
    let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
    let codes = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| {
            let partition = TopicPartition::new(&topic.name, one.partition_index);
            (partition, one.error_code)
        })
    });
    let mut by_partition = BTreeMap::new();
    by_partition.extend(codes);
    Ok(by_partition)
}

/// Has the coordinator of groups end a transaction in its partition.
///
/// # Errors
/// Why it was not written.
pub async fn through_groups(
    state: &Arc<CoordinatorState>,
    partition: i32,
    marker: TransactionMarker,
) -> Result<(), PersistError> {
    let shard = state.groups.shard_of_partition(state, partition).await;
    let shard = shard.map_err(|_| PersistError::NotLeader)?;
    let asked = shard.ask(state, |groups, time, token, effects| {
        groups.end_transaction(time, marker, token, effects);
    });
    match asked.await {
        Ok(Reply::EndTransaction(result)) => result,
        Ok(_) => Err(PersistError::Failed),
        Err(_) => Err(PersistError::Unavailable),
    }
}

fn outcome_of_failure(error: &StorageError) -> MarkerOutcome {
    match error {
        // A newer transaction of the producer has begun there: this one has ended.
        StorageError::ProducerFenced { .. } => MarkerOutcome::Done,
        StorageError::CoordinatorFenced { .. } => MarkerOutcome::CoordinatorFenced,
        _ => MarkerOutcome::Retry,
    }
}
