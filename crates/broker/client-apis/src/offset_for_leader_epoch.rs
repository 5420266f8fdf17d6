//! OffsetForLeaderEpoch (key 23): the end offset of a leader epoch (KIP-320).

use dlog_broker_context::Context;
use dlog_broker_node::partitions::TopicRef;
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, TopicName,
};

/// Answers OffsetForLeaderEpoch.
pub async fn handle(
    ctx: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let rights = ctx.rights();
    let topics = request.topics.into_iter().map(|topic| {
        let allowed = rights.check_topic(Operation::Describe, TopicRef::Name(&topic.topic));
        let partitions = topic.partitions.iter().map(|asked| {
            let slot = EpochEndOffset::default().with_partition(asked.partition);
            let found = match &allowed {
                Ok(()) => find(ctx, &topic.topic, asked),
                Err(denied) => Err(denied.code),
            };
            match found {
                Ok((epoch, end_offset)) => {
                    slot.with_leader_epoch(epoch).with_end_offset(end_offset)
                }
                Err(error) => slot.with_error_code(error.code()),
            }
        });
        let partitions = partitions.collect();
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic)
            .with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn find(
    ctx: &Context,
    topic: &TopicName,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ResponseError> {
    let named = TopicRef::Name(topic);
    let (_, partition) = ctx.state.find_partition(named, asked.partition)?;
    partition.check_leader(asked.current_leader_epoch)?;
    let end = partition.log()?.end_offset_for_epoch(asked.leader_epoch);
    Ok(end.unwrap_or((-1, -1)))
}
