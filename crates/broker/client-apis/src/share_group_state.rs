//! The requests for the stored state of share-partitions (keys 83 to 87), which brokers send to the
//! share coordinator (KIP-932).

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::share::delivered;
use dlog_broker_coordinators::share::store::{self, Change};
use dlog_protocol::newer::share::{self, PartitionWrite, SummaryResult};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::{Operation, Resource};
use dlog_share::{Reply, ShareKey, StateError, StateWrite};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_share_group_state_response as deleted;
use kafka_protocol::messages::initialize_share_group_state_response as initialized;
use kafka_protocol::messages::read_share_group_state_response as found;
use kafka_protocol::messages::write_share_group_state_response as written;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateResponse,
};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot::Receiver;
use uuid::Uuid;

use crate::message_parts::text;

/// The code of an error of the coordinator.
pub fn code_of(error: StateError) -> i16 {
    let error = match error {
        StateError::CoordinatorLoadInProgress => ResponseError::CoordinatorLoadInProgress,
        StateError::NotCoordinator => ResponseError::NotCoordinator,
        StateError::CoordinatorNotAvailable => ResponseError::CoordinatorNotAvailable,
        StateError::InvalidRequest(_) => ResponseError::InvalidRequest,
        StateError::UnknownTopicOrPartition => ResponseError::UnknownTopicOrPartition,
        StateError::FencedLeaderEpoch => ResponseError::FencedLeaderEpoch,
        StateError::NodesOnly => ResponseError::ClusterAuthorizationFailed,
        StateError::FencedStateEpoch => ResponseError::FencedStateEpoch,
        StateError::Unknown => ResponseError::UnknownServerError,
    };
    error.code()
}

fn key(group: &Arc<str>, topic_id: Uuid, partition: i32) -> ShareKey {
    ShareKey {
        group: group.clone(),
        topic_id,
        partition,
    }
}

/// For an empty group id, Kafka returns an empty list instead of an error.
fn topics_of<'a, T>(group: &str, topics: &'a [T]) -> &'a [T] {
    if group.is_empty() { &[] } else { topics }
}

/// Checks that a node sent the request.
fn check_sender(ctx: &Context) -> Result<(), StateError> {
    let is_allowed = ctx.may(Operation::ClusterAction, Resource::CLUSTER);
    is_allowed.then_some(()).ok_or(StateError::NodesOnly)
}

fn words(error: StateError) -> Option<StrBytes> {
    Some(text(error.to_string()))
}

/// Answers InitializeShareGroupState (key 83).
pub async fn initialize(
    ctx: &Context,
    request: InitializeShareGroupStateRequest,
) -> InitializeShareGroupStateResponse {
    let allowed = check_sender(ctx);
    let group = Arc::<str>::from(request.group_id.as_str());
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in topics_of(&group, &request.topics) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let key = key(&group, topic.topic_id, partition.partition);
            let (epoch, start) = (partition.state_epoch, partition.start_offset);
            let mut result = initialized::PartitionResult::default().with_partition(key.partition);
            let initialized = async {
                allowed?;
                store::initialize(&ctx.state, &key, epoch, start).await
            };
            if let Err(error) = initialized.await {
                result.error_code = code_of(error);
                result.error_message = words(error);
            }
            partitions.push(result);
        }
        let result = initialized::InitializeStateResult::default();
        results.push(
            result
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions),
        );
    }
    InitializeShareGroupStateResponse::default().with_results(results)
}

/// Answers ReadShareGroupState (key 84).
pub async fn read(
    ctx: &Context,
    request: ReadShareGroupStateRequest,
) -> ReadShareGroupStateResponse {
    let allowed = check_sender(ctx);
    let group = Arc::<str>::from(request.group_id.as_str());
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in topics_of(&group, &request.topics) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let key = key(&group, topic.topic_id, partition.partition);
            let result = found::PartitionResult::default().with_partition(key.partition);
            let read = async {
                allowed?;
                store::read(&ctx.state, &key, partition.leader_epoch).await
            };
            partitions.push(match read.await {
                Ok(state) => result
                    .with_state_epoch(state.state_epoch)
                    .with_start_offset(state.start_offset)
                    .with_state_batches(state.batches.iter().map(batch).collect()),
                Err(error) => result
                    .with_error_code(code_of(error))
                    .with_error_message(words(error)),
            });
        }
        let result = found::ReadStateResult::default();
        results.push(
            result
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions),
        );
    }
    ReadShareGroupStateResponse::default().with_results(results)
}

fn batch(batch: &dlog_share::StateBatch) -> found::StateBatch {
    let mut tagged_fields = BTreeMap::new();
    if let Some((tag, bytes)) = batch.delivered.tag() {
        tagged_fields.insert(tag.cast_signed(), bytes.to_vec().into());
    }
    found::StateBatch::default()
        .with_unknown_tagged_fields(tagged_fields)
        .with_first_offset(batch.first)
        .with_last_offset(batch.last)
        .with_delivery_state(batch.delivered.state.id())
        .with_delivery_count(i16::try_from(batch.delivered.count).unwrap_or(i16::MAX))
}

fn change_of(partition: &PartitionWrite) -> Change {
    let batches = partition
        .batches
        .iter()
        .map(|batch| dlog_share::StateBatch {
            first: batch.first,
            last: batch.last,
            delivered: {
                let tags = batch.tag.iter().map(|(tag, bytes)| (*tag, &bytes[..]));
                delivered(batch.state, batch.count, tags)
            },
        });
    let write = StateWrite {
        start_offset: partition.start_offset,
        delivery_complete_count: partition.delivery_complete_count,
        batches: batches.collect(),
    };
    Change {
        state_epoch: partition.state_epoch,
        write,
    }
}

/// Answers WriteShareGroupState (key 85).
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn write(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let request = share::write_state_request(raw)?;
    let allowed = check_sender(ctx);
    let group = Arc::<str>::from(request.group_id.as_str());
    let mut results = Vec::with_capacity(request.topics.len());
    for (topic_id, writes) in topics_of(&group, &request.topics) {
        // All writes are submitted before one is waited for, so that they share a flush.
        let mut begun = Vec::with_capacity(writes.len());
        for partition in writes {
            let key = key(&group, *topic_id, partition.partition);
            let change = [change_of(partition)];
            let writing = async {
                allowed?;
                store::write(&ctx.state, &key, partition.leader_epoch, &change).await
            };
            begun.push((partition.partition, writing.await));
        }
        let mut partitions = Vec::with_capacity(writes.len());
        for (index, writing) in begun {
            let mut result = written::PartitionResult::default().with_partition(index);
            if let Err(error) = outcome(ctx, writing).await {
                result.error_code = code_of(error);
                result.error_message = words(error);
            }
            partitions.push(result);
        }
        let result = written::WriteStateResult::default();
        results.push(result.with_topic_id(*topic_id).with_partitions(partitions));
    }
    let response = WriteShareGroupStateResponse::default().with_results(results);
    Ok(raw.reply(&response)?.into())
}

async fn outcome(
    ctx: &Context,
    writing: Result<Vec<Receiver<Reply>>, StateError>,
) -> Result<(), StateError> {
    for reply in writing? {
        store::outcome(&ctx.state, reply).await?;
    }
    Ok(())
}

/// Answers DeleteShareGroupState (key 86).
pub async fn delete(
    ctx: &Context,
    request: DeleteShareGroupStateRequest,
) -> DeleteShareGroupStateResponse {
    let allowed = check_sender(ctx);
    let group = Arc::<str>::from(request.group_id.as_str());
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in topics_of(&group, &request.topics) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let key = key(&group, topic.topic_id, partition.partition);
            let mut result = deleted::PartitionResult::default().with_partition(key.partition);
            let deleted = async {
                allowed?;
                store::delete(&ctx.state, &key).await
            };
            if let Err(error) = deleted.await {
                result.error_code = code_of(error);
                result.error_message = words(error);
            }
            partitions.push(result);
        }
        let result = deleted::DeleteStateResult::default();
        results.push(
            result
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions),
        );
    }
    DeleteShareGroupStateResponse::default().with_results(results)
}

/// Answers ReadShareGroupStateSummary (key 87).
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn summary(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let request: ReadShareGroupStateSummaryRequest = raw.decode()?;
    let allowed = check_sender(ctx);
    let group = Arc::<str>::from(request.group_id.as_str());
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in topics_of(&group, &request.topics) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let key = key(&group, topic.topic_id, partition.partition);
            let summary = async {
                allowed?;
                store::summary(&ctx.state, &key).await
            };
            partitions.push(match summary.await {
                Ok(summary) => SummaryResult {
                    partition: key.partition,
                    error: None,
                    state_epoch: summary.state_epoch,
                    leader_epoch: summary.leader_epoch,
                    start_offset: summary.start_offset,
                    delivery_complete_count: summary.delivery_complete_count,
                },
                Err(error) => {
                    SummaryResult::refused(key.partition, (code_of(error), error.to_string()))
                }
            });
        }
        topics.push((topic.topic_id, partitions));
    }
    Ok(share::read_summary_reply(raw, &topics)?.into())
}
