//! DeleteShareGroupOffsets (key 92): deletes the state of topics from a share group without members.

use std::sync::Arc;

use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_client_apis::permission::check_group;
use dlog_broker_client_apis::share_group_state::code_of;
use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_coordinators::groups::shard_of;
use dlog_broker_coordinators::share::setup;
use dlog_groups::{GroupError, ShareStateChange, TopicIdPartition};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName,
};
use uuid::Uuid;

/// Answers DeleteShareGroupOffsets.
pub async fn handle(
    ctx: &Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    let change = format!("deleted offsets of the share group {}", request.group_id.0);
    match delete(ctx, &request).await {
        Ok(topics) => {
            let parts = topics.iter().map(|it| (&it.topic_name.0, it.error_code));
            ctx.audit_parts(&change, parts);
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

/// A topic whose state is to be deleted.
struct TopicToDelete {
    name: TopicName,
    id: Uuid,
    parts: Vec<TopicIdPartition>,
}

async fn delete(
    ctx: &Context,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, GroupError> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Delete, &request.group_id)?;
    let group: Arc<str> = request.group_id.as_str().into();
    let shard = shard_of(&ctx.state, &group).await?;
    shard.read(|groups| groups.describe_share_group(&group))?;
    let mut answers = Vec::new();
    let mut to_delete = Vec::new();
    for (topic, _) in named_once(&request.topics, |topic| topic.topic_name.clone()) {
        let name = &topic.topic_name;
        let refused = |code: i16, message: &str| {
            DeleteShareGroupOffsetsResponseTopic::default()
                .with_topic_name(name.clone())
                .with_error_code(code)
                .with_error_message(Some(text(message)))
        };
        if !rights.may(Operation::Read, Resource::topic(name)) {
            let error = GroupError::TopicAuthorizationFailed;
            answers.push(refused(error.code(), &error.to_string()));
            continue;
        }
        let unknown = ResponseError::UnknownTopicOrPartition.code();
        let Some(known) = rights.image().topic(name) else {
            let message = "This server does not host this topic-partition.";
            answers.push(refused(unknown, message));
            continue;
        };
        let parts = setup::parts_of(&ctx.state, &shard, &group, known.id);
        if parts.is_empty() {
            let message = "There is no offset information to delete.";
            answers.push(refused(unknown, message));
            continue;
        }
        to_delete.push(TopicToDelete {
            name: topic.topic_name.clone(),
            id: known.id,
            parts,
        });
    }
    let ids = to_delete.iter().map(|topic| topic.id).collect();
    setup::record_change(&ctx.state, &shard, &group, &ShareStateChange::Deleting(ids)).await?;
    ctx.state.share.retire_group(&group);
    let topics: Vec<_> = to_delete
        .iter()
        .map(|topic| (topic.id, topic.parts.clone()))
        .collect();
    let failed = setup::delete(&ctx.state, &shard, &group, &topics).await;
    answers.extend(to_delete.into_iter().map(|topic| {
        let answer = DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(topic.name)
            .with_topic_id(topic.id);
        match failed.iter().find(|(id, _)| *id == topic.id) {
            Some((_, error)) => answer
                .with_error_code(code_of(*error))
                .with_error_message(Some(text(error.to_string()))),
            None => answer,
        }
    }));
    Ok(answers)
}
