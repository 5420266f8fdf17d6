//! OffsetDelete (key 47): committed offsets of topics that the group does not read (KIP-496).

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_client_apis::permission::check_group;
use dlog_broker_client_apis::permission::open_partitions;
use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_groups::{GroupError, OffsetDelete, Reply, TopicResult};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};

/// Partitions whose offsets are not deleted, with the reason.
type Refused = (Vec<i32>, ResponseError);

/// Answers OffsetDelete.
pub async fn handle(ctx: &Context, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let change = format!("deleted offsets of the group {}", request.group_id.0);
    match delete(ctx, request).await {
        Ok(results) => {
            let topics = results
                .into_iter()
                .map(|(result, refused)| answer(result, refused));
            let response = OffsetDeleteResponse::default().with_topics(topics.collect());
            for topic in &response.topics {
                let parts = topic.partitions.iter().map(|it| {
                    (
                        format!("{}-{}", topic.name.0, it.partition_index),
                        it.error_code,
                    )
                });
                ctx.audit_parts(&change, parts);
            }
            response
        }
        Err(error) => {
            ctx.audit(Subject::Data, &change, error.code());
            OffsetDeleteResponse::default().with_error_code(error.code())
        }
    }
}

async fn delete(
    ctx: &Context,
    request: OffsetDeleteRequest,
) -> Result<Vec<(TopicResult, Refused)>, GroupError> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Delete, &request.group_id)?;
    let shard = dlog_broker_coordinators::groups::shard_of(&ctx.state, &request.group_id).await?;
    let (delete, refused) = known_partitions(&rights, &request);
    let asked = shard.ask_briefly(&ctx.state, |groups, time, token, effects| {
        groups.delete_offsets(time, &delete, token, effects);
    });
    match asked.await? {
        Reply::OffsetDelete(results) => Ok(results?.into_iter().zip(refused).collect()),
        _ => Err(GroupError::UnknownServerError),
    }
}

/// The requested partitions that exist and that the caller may read, and for each topic the others.
fn known_partitions(
    rights: &Rights<'_>,
    request: &OffsetDeleteRequest,
) -> (OffsetDelete, Vec<Refused>) {
    let (mut topics, mut refused) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        let (count, error) = open_partitions(rights, &topic.name);
        let indexes = topic.partitions.iter().map(|p| p.partition_index);
        let (known, other): (Vec<i32>, Vec<i32>) =
            indexes.partition(|index| usize::try_from(*index).is_ok_and(|index| index < count));
        topics.push((topic.name.to_string(), known));
        refused.push((other, error));
    }
    let group_id = request.group_id.to_string();
    (OffsetDelete { group_id, topics }, refused)
}

fn answer(topic: TopicResult, (refused, why): Refused) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.into_iter().map(|(index, error)| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(error.map_or(0, GroupError::code))
    });
    let refused = refused.into_iter().map(|index| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(why.code())
    });
    OffsetDeleteResponseTopic::default()
        .with_name(TopicName(text(topic.topic)))
        .with_partitions(partitions.chain(refused).collect())
}
