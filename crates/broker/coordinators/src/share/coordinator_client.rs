//! Requests to a share coordinator on another node, each about one share-partition.

use std::pin::{Pin, pin};
use std::sync::Arc;

use dlog_broker_cluster::Cluster;
use dlog_broker_cluster::waiting::coordinates;
use dlog_client::ClientError;
use dlog_metadata::MetadataImage;
use dlog_protocol::newer::share::{
    self, PartitionWrite, WriteStateRequest, read_summary, summary_request, write_state,
};
use dlog_share::{
    Delivered, DeliveryState, PartitionState, ShareKey, StateBatch, StateError, Summary,
};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, delete_share_group_state_request as deleting,
    initialize_share_group_state_request as beginning, read_share_group_state_request as reading,
    read_share_group_state_summary_request as summing,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::store::{Change, STATE_TOPIC};
use crate::state::CoordinatorState;

/// Waits for the answer of `node` while it coordinates `key`.
async fn answer_of<T>(
    cluster: &Cluster,
    node: i32,
    key: &ShareKey,
    asked: Pin<&mut impl Future<Output = Result<T, ClientError>>>,
) -> Result<T, StateError> {
    let name = key.to_string();
    let is_leader = |image: &MetadataImage| coordinates(image, node, STATE_TOPIC, &name);
    let answer = cluster.while_linked_leader(node, is_leader, asked).await;
    answer.map_err(|error| {
        tracing::debug!(%error, "a share coordinator does not respond");
        StateError::CoordinatorNotAvailable
    })
}

/// Translates the error code of another share coordinator.
fn outcome(code: i16) -> Result<(), StateError> {
    if code == 0 {
        return Ok(());
    }
    Err(match ResponseError::try_from_code(code) {
        Some(ResponseError::CoordinatorLoadInProgress) => StateError::CoordinatorLoadInProgress,
        Some(ResponseError::NotCoordinator) => StateError::NotCoordinator,
        Some(ResponseError::CoordinatorNotAvailable) => StateError::CoordinatorNotAvailable,
        Some(ResponseError::UnknownTopicOrPartition) => StateError::UnknownTopicOrPartition,
        Some(ResponseError::FencedLeaderEpoch) => StateError::FencedLeaderEpoch,
        Some(ResponseError::FencedStateEpoch) => StateError::FencedStateEpoch,
        Some(ResponseError::InvalidRequest) => {
            StateError::InvalidRequest("The share coordinator rejected the request as invalid.")
        }
        _ => StateError::Unknown,
    })
}

/// Sends a request in its only version.
async fn call<R: Request>(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
    request: &R,
) -> Result<R::Response, StateError> {
    let asked = async { state.cluster.lane(node).await?.call(request, 0).await };
    answer_of(&state.cluster, node, key, pin!(asked)).await
}

fn group_of(key: &ShareKey) -> StrBytes {
    StrBytes::from_string(key.group.to_string())
}

/// See [`super::persister::initialize`].
pub(super) async fn initialize(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
    state_epoch: i32,
    start_offset: i64,
) -> Result<(), StateError> {
    let partition = beginning::PartitionData::default()
        .with_partition(key.partition)
        .with_state_epoch(state_epoch)
        .with_start_offset(start_offset);
    let topic = beginning::InitializeStateData::default()
        .with_topic_id(key.topic_id)
        .with_partitions(vec![partition]);
    let request = InitializeShareGroupStateRequest::default()
        .with_group_id(group_of(key))
        .with_topics(vec![topic]);
    let answer = call(state, node, key, &request).await?;
    let mut results = answer.results.iter().flat_map(|topic| &topic.partitions);
    outcome(results.next().ok_or(StateError::Unknown)?.error_code)
}

/// See [`super::persister::read`].
pub(super) async fn read(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
    leader_epoch: i32,
) -> Result<PartitionState, StateError> {
    let partition = reading::PartitionData::default()
        .with_partition(key.partition)
        .with_leader_epoch(leader_epoch);
    let topic = reading::ReadStateData::default()
        .with_topic_id(key.topic_id)
        .with_partitions(vec![partition]);
    let request = ReadShareGroupStateRequest::default()
        .with_group_id(group_of(key))
        .with_topics(vec![topic]);
    let answer = call(state, node, key, &request).await?;
    let mut results = answer.results.iter().flat_map(|topic| &topic.partitions);
    let found = results.next().ok_or(StateError::Unknown)?;
    outcome(found.error_code)?;
    let batches = found.state_batches.iter().map(|batch| StateBatch {
        first: batch.first_offset,
        last: batch.last_offset,
        delivered: {
            let tags = batch.unknown_tagged_fields.iter();
            let tags = tags.map(|(tag, bytes)| (tag.cast_unsigned(), &bytes[..]));
            delivered(batch.delivery_state, batch.delivery_count, tags)
        },
    });
    Ok(PartitionState {
        state_epoch: found.state_epoch,
        leader_epoch,
        start_offset: found.start_offset,
        // The answer does not have it: the leader finds it out from the batches.
        delivery_complete_count: -1,
        batches: batches.collect(),
    })
}

/// The delivery state and count of records, from the values that brokers exchange.
pub fn delivered<'a>(
    state: i8,
    count: i16,
    tags: impl Iterator<Item = (u32, &'a [u8])>,
) -> Delivered {
    // Offsets in a state that this server does not know are delivered again.
    let state = DeliveryState::from_id(state).unwrap_or(DeliveryState::Available);
    let mut delivered = Delivered::new(state, u16::try_from(count).unwrap_or(0));
    tags.for_each(|(tag, bytes)| delivered.read_tag(tag, bytes));
    delivered
}

/// See [`super::persister::write`]. Returns the result of each change; an error applies to all of them.
pub(super) async fn write(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
    leader_epoch: i32,
    changes: &[Change],
) -> Result<Vec<Result<(), StateError>>, StateError> {
    let partitions = changes.iter().map(|change| PartitionWrite {
        partition: key.partition,
        state_epoch: change.state_epoch,
        leader_epoch,
        start_offset: change.write.start_offset,
        delivery_complete_count: change.write.delivery_complete_count,
        batches: change.write.batches.iter().map(batch).collect(),
    });
    let request = WriteStateRequest {
        group_id: group_of(key),
        topics: vec![(key.topic_id, partitions.collect())],
    };
    let asked = async {
        let peer = state.cluster.lane(node).await?;
        let request = write_state(peer.client_id(), &request);
        let request = request.map_err(|error| ClientError::Usage(error.to_string()))?;
        peer.call_prepared(&request).await
    };
    let answer = answer_of(&state.cluster, node, key, pin!(asked)).await?;
    let results = answer.results.iter().flat_map(|topic| &topic.partitions);
    let outcomes: Vec<_> = results.map(|one| outcome(one.error_code)).collect();
    match outcomes.first() {
        _ if outcomes.len() != changes.len() => Err(StateError::Unknown),
        // It has stored none of them.
        Some(Err(error @ (StateError::NotCoordinator | StateError::CoordinatorLoadInProgress))) => {
            Err(*error)
        }
        _ => Ok(outcomes),
    }
}

fn batch(batch: &StateBatch) -> share::StateBatch {
    share::StateBatch {
        first: batch.first,
        last: batch.last,
        state: batch.delivered.state.id(),
        count: i16::try_from(batch.delivered.count).unwrap_or(i16::MAX),
        tag: batch.delivered.tag(),
    }
}

/// See [`super::persister::delete`].
pub(super) async fn delete(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
) -> Result<(), StateError> {
    let partition = deleting::PartitionData::default().with_partition(key.partition);
    let topic = deleting::DeleteStateData::default()
        .with_topic_id(key.topic_id)
        .with_partitions(vec![partition]);
    let request = DeleteShareGroupStateRequest::default()
        .with_group_id(group_of(key))
        .with_topics(vec![topic]);
    let answer = call(state, node, key, &request).await?;
    let mut results = answer.results.iter().flat_map(|topic| &topic.partitions);
    outcome(results.next().ok_or(StateError::Unknown)?.error_code)
}

/// See [`super::persister::summary`].
pub(super) async fn summary(
    state: &Arc<CoordinatorState>,
    node: i32,
    key: &ShareKey,
) -> Result<Summary, StateError> {
    let partition = summing::PartitionData::default().with_partition(key.partition);
    let topic = summing::ReadStateSummaryData::default()
        .with_topic_id(key.topic_id)
        .with_partitions(vec![partition]);
    let request = ReadShareGroupStateSummaryRequest::default()
        .with_group_id(group_of(key))
        .with_topics(vec![topic]);
    let asked = async {
        let peer = state.cluster.lane(node).await?;
        let request = summary_request(peer.client_id(), &request);
        let request = request.map_err(|error| ClientError::Usage(error.to_string()))?;
        peer.read_prepared(&request, read_summary).await
    };
    let answer = answer_of(&state.cluster, node, key, pin!(asked)).await?;
    let mut results = answer.into_iter().flat_map(|(_, partitions)| partitions);
    let found = results.next().ok_or(StateError::Unknown)?;
    outcome(found.error.map_or(0, |(code, _)| code))?;
    Ok(Summary {
        state_epoch: found.state_epoch,
        leader_epoch: found.leader_epoch,
        start_offset: found.start_offset,
        delivery_complete_count: found.delivery_complete_count,
    })
}
