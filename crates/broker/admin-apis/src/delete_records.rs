//! DeleteRecords (key 21): raises the log start offset (KIP-107). Offset -1 is the high watermark.

use std::time::Duration;

use dlog_broker_context::{BrokerState, Context};
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::{TopicRef, Waiting};
use dlog_metadata::configs::topic::is_deletion_protected;
use dlog_metadata::schemas_topic;
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tokio::time::{Instant, timeout, timeout_at};

const HIGH_WATERMARK: i64 = -1;
const UNKNOWN_LOW_WATERMARK: i64 = -1;

/// Maximum wait for other replicas, whatever timeout the client sends.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Maximum wait for the newest metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Answers DeleteRecords after every replica that could lead next has deleted the records. Otherwise a new leader would have them
/// again.
pub async fn handle(ctx: &Context, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let client_timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    // Another node may have protected the topic a moment ago. Without a controller, the last known settings apply.
    _ = timeout(CATCH_UP_TIMEOUT, ctx.state.cluster.catch_up()).await;
    let own = ctx.clone();
    let deleting = ctx.blocking(move |state| {
        let rights = own.rights();
        let of_topic = |topic: &DeleteRecordsTopic| {
            let allowed = rights.check_topic(Operation::Delete, TopicRef::Name(&topic.name));
            let partitions = topic.partitions.iter().map(|asked| match &allowed {
                Ok(()) => answer(asked, delete_before(state, &topic.name, asked)),
                Err(denied) => answer(asked, Err(denied.code)),
            });
            DeleteRecordsTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        };
        request.topics.iter().map(of_topic).collect()
    });
    let mut topics: Vec<DeleteRecordsTopicResult> = deleting.await;
    // Before the wait for the followers: the leader has deleted the records, whatever the answer is.
    for topic in &topics {
        audit(ctx, topic);
    }
    // The timeout limits only the wait for the other replicas, as that of a produce.
    let deadline = Instant::now() + client_timeout.min(MAX_WAIT);
    for topic in &mut topics {
        for result in topic.partitions.iter_mut().filter(|it| it.error_code == 0) {
            let (index, offset) = (result.partition_index, result.low_watermark);
            let everywhere = until_deleted_everywhere(&ctx.state, &topic.name, index, offset);
            let everywhere = timeout_at(deadline, everywhere).await;
            if let Err(error) = everywhere.unwrap_or(Err(ResponseError::RequestTimedOut)) {
                result.low_watermark = UNKNOWN_LOW_WATERMARK;
                result.error_code = error.code();
            }
        }
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

fn audit(ctx: &Context, topic: &DeleteRecordsTopicResult) {
    let parts = topic.partitions.iter().map(|it| {
        let part = format!(
            "partition {} before {}",
            it.partition_index, it.low_watermark
        );
        (part, it.error_code)
    });
    ctx.audit_parts(
        &format!("deleted records of the topic {}", topic.name.0),
        parts,
    );
}

async fn until_deleted_everywhere(
    state: &BrokerState,
    topic: &str,
    index: i32,
    offset: i64,
) -> Result<(), ResponseError> {
    let (_, partition) = state.find_partition(TopicRef::Name(topic), index)?;
    let waiting = Waiting::default();
    loop {
        waiting.join(&partition);
        // Another leader may still have them.
        partition.check_leader(-1)?;
        let image = state.image();
        if partition.is_deleted_by_followers(offset, |node| image.is_active(node)) {
            return Ok(());
        }
        // A follower may also end, and nothing notifies this request of that.
        let _ = timeout(RECHECK_INTERVAL, waiting.changed()).await;
    }
}

fn answer(
    asked: &DeleteRecordsPartition,
    deleted: Result<i64, ResponseError>,
) -> DeleteRecordsPartitionResult {
    let answer =
        DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
    match deleted {
        Ok(low_watermark) => answer.with_low_watermark(low_watermark),
        Err(error) => answer
            .with_low_watermark(UNKNOWN_LOW_WATERMARK)
            .with_error_code(error.code()),
    }
}

fn delete_before(
    state: &BrokerState,
    topic: &str,
    asked: &DeleteRecordsPartition,
) -> Result<i64, ResponseError> {
    if is_internal(topic) {
        return Err(ResponseError::InvalidTopicException);
    }
    let (hosted, partition) = state.find_partition(TopicRef::Name(topic), asked.partition_index)?;
    partition.check_leader(-1)?;
    let image = state.image();
    let known = image.topic_by_id(hosted.id);
    if known.is_some_and(|topic| {
        is_deletion_protected(&topic.configs) || schemas_topic::is_protected(&image, topic)
    }) || !hosted.settings.load().log.cleanup.delete
        || image.mirrored(hosted.id).is_some()
    {
        return Err(ResponseError::PolicyViolation);
    }
    let log = partition.log()?;
    let offset = match asked.offset {
        HIGH_WATERMARK => log.high_watermark(),
        offset => offset,
    };
    if offset == log.high_watermark()
        && offset > log.log_start_offset()
        && !partition.may_delete_records()
    {
        // Clients retry this error. It ends when all followers have caught up with the new leader.
        return Err(ResponseError::LeaderNotAvailable);
    }
    let deleted = log.delete_records_before(offset);
    partition.notify_deletion();
    deleted.map_err(|error| storage_error_code(&error))
}
