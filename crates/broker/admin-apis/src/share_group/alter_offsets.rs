//! AlterShareGroupOffsets (key 91): sets where a share group without members continues to read.

use std::collections::HashMap;
use std::sync::Arc;

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_client_apis::permission::check_group;
use dlog_broker_client_apis::share_group_state::code_of;
use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_coordinators::groups::shard_of;
use dlog_broker_coordinators::share::setup;
use dlog_groups::{GroupError, TopicIdPartition};
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

/// Answers AlterShareGroupOffsets.
pub async fn handle(
    ctx: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    let change = format!("set offsets of the share group {}", request.group_id.0);
    match alter(ctx, &request).await {
        Ok(topics) => {
            for (asked, topic) in request.topics.iter().zip(&topics) {
                let parts = asked
                    .partitions
                    .iter()
                    .zip(&topic.partitions)
                    .map(|(asked, it)| {
                        let (name, offset) = (&topic.topic_name.0, asked.start_offset);
                        (
                            format!("{name}-{} to {offset}", it.partition_index),
                            it.error_code,
                        )
                    });
                ctx.audit_parts(&change, parts);
            }
            response.with_responses(topics)
        }
        Err(error) => {
            ctx.audit(Subject::Data, &change, error.code());
            response
                .with_error_code(error.code())
                .with_error_message(Some(text(super::words(error))))
        }
    }
}

async fn alter(
    ctx: &Context,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, GroupError> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Read, &request.group_id)?;
    let group: Arc<str> = request.group_id.as_str().into();
    let shard = shard_of(&ctx.state, &group).await?;
    let mut starts: Vec<(TopicIdPartition, i64)> = Vec::new();
    let mut found = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let is_allowed = rights.may(Operation::Read, Resource::topic(&topic.topic_name));
        let known = rights.image().topic(&topic.topic_name);
        let known = known.filter(|_| is_allowed);
        for partition in &topic.partitions {
            let index = partition.partition_index;
            if let Some(known) = known.filter(|known| known.partition(index).is_some()) {
                starts.push(((known.id, index), partition.start_offset));
            }
        }
        found.push((topic, known, is_allowed));
    }
    let failed = setup::set_starts(&ctx.state, &shard, &group, starts).await?;
    let failed = failed
        .into_iter()
        .map(|(part, error)| (part, (code_of(error), error.to_string())));
    let failed: HashMap<TopicIdPartition, (i16, String)> = failed.collect();
    let topics = found
        .into_iter()
        .map(|(topic, known, is_allowed)| topic_result(topic, known, is_allowed, &failed));
    Ok(topics.collect())
}

/// The answer for one topic. `known` is `None` if it does not exist or is forbidden.
fn topic_result(
    topic: &AlterShareGroupOffsetsRequestTopic,
    known: Option<&Arc<TopicImage>>,
    is_allowed: bool,
    failed: &HashMap<TopicIdPartition, (i16, String)>,
) -> AlterShareGroupOffsetsResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let index = partition.partition_index;
        let answer = AlterShareGroupOffsetsResponsePartition::default().with_partition_index(index);
        let is_there = known.filter(|topic| topic.partition(index).is_some());
        let error = match is_there {
            Some(topic) => failed.get(&(topic.id, index)).cloned(),
            None if is_allowed => Some((
                ResponseError::UnknownTopicOrPartition.code(),
                "This server does not host this topic-partition.".to_owned(),
            )),
            None => {
                let error = GroupError::TopicAuthorizationFailed;
                Some((error.code(), error.to_string()))
            }
        };
        match error {
            Some((code, message)) => answer
                .with_error_code(code)
                .with_error_message(Some(text(message))),
            None => answer,
        }
    });
    AlterShareGroupOffsetsResponseTopic::default()
        .with_topic_name(topic.topic_name.clone())
        .with_topic_id(known.map(|topic| topic.id).unwrap_or_default())
        .with_partitions(partitions.collect())
}
