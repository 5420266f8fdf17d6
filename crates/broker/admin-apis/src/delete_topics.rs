//! DeleteTopics (key 20): by name, or from version 6 by topic id too (KIP-516).

use std::sync::Arc;

use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_cluster::plan::deletion;
use dlog_broker_context::Context;
use dlog_broker_context::access::{Mutations, Rights};
use dlog_broker_coordinators::internal_topics;
use dlog_broker_coordinators::topics::TopicError;
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use uuid::Uuid;

/// The first version with `THROTTLING_QUOTA_EXCEEDED`.
const STRICT_QUOTA: i16 = 5;

/// The first version with `TOPIC_DELETION_DISABLED`.
const DELETION_DISABLED: i16 = 3;

/// Answers DeleteTopics.
pub async fn handle(ctx: &Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let asked: Vec<DeleteTopicState> = if ctx.version >= 6 {
        request.topics
    } else {
        request
            .topic_names
            .into_iter()
            .map(|name| DeleteTopicState::default().with_name(Some(name)))
            .collect()
    };
    // Another node may have created the topic a moment ago.
    let is_current = ctx.state.cluster.catch_up().await;
    let rights = ctx.rights();
    // As in Kafka, this error takes precedence over all others.
    let enabled = deletion::check_enabled(&ctx.state.settings().given);
    let find = |asked| {
        let found = enabled.clone();
        (asked, found.and_then(|()| find(&rights, asked, is_current)))
    };
    let found: Vec<_> = asked.iter().map(find).collect();
    // The request may name the same topic once by name and once by id. Only a caller with the right to delete it learns that.
    let meant = |(asked, found): &Found<'_>| match found {
        Ok(topic) => (None, topic.id),
        Err(_) => (asked.name.clone(), asked.topic_id),
    };
    let mut mutations = Mutations::new(ctx, ctx.version >= STRICT_QUOTA);
    let mut responses = Vec::with_capacity(asked.len());
    for ((asked, found), repeated) in named_once(&found, meant) {
        let deleted = match (repeated, found) {
            (true, _) => Err(TopicError::duplicate_topic()),
            (false, Err(error)) => Err(error.clone()),
            (false, Ok(topic)) => mutations.delete(topic).await.map(|()| topic.id),
        };
        let deleted = deleted.map_err(|error| for_version(error, ctx.version));
        responses.push(answer(&rights, asked, deleted));
    }
    DeleteTopicsResponse::default()
        .with_responses(responses)
        .with_throttle_time_ms(mutations.throttle())
}

/// An element of the request with the topic that it names, or the reason not to delete it.
type Found<'a> = (&'a DeleteTopicState, Result<Arc<TopicImage>, TopicError>);

/// Replaces an error code that this version of the request does not have, as Kafka does.
fn for_version(mut error: TopicError, version: i16) -> TopicError {
    if error.code == ResponseError::TopicDeletionDisabled && version < DELETION_DISABLED {
        error.code = ResponseError::InvalidRequest;
    }
    error
}

fn answer(
    rights: &Rights<'_>,
    asked: &DeleteTopicState,
    deleted: Result<Uuid, TopicError>,
) -> DeletableTopicResult {
    // For a topic that is named by its id, the answer has the name only if the caller may describe it.
    let named = rights.image().topic_by_id(asked.topic_id);
    let named = named.filter(|topic| {
        asked.name.is_none() && rights.sees(Operation::Describe, Resource::topic(&topic.name))
    });
    let name = named.map(|topic| TopicName(text(&*topic.name)));
    let answer = DeletableTopicResult::default()
        .with_name(asked.name.clone().or(name))
        .with_topic_id(asked.topic_id);
    match deleted {
        Ok(id) => answer.with_topic_id(id),
        Err(error) => answer
            .with_error_code(error.code.code())
            .with_error_message(Some(text(&error.message))),
    }
}

/// The topic that the request names, if it may be deleted. Only a node with current metadata can report that it does not exist.
fn find(
    rights: &Rights<'_>,
    asked: &DeleteTopicState,
    is_current: bool,
) -> Result<Arc<TopicImage>, TopicError> {
    let (image, id) = (rights.image(), asked.topic_id);
    let invalid = |message| Err(TopicError::new(ResponseError::InvalidRequest, message));
    let found = match &asked.name {
        Some(_) if !id.is_nil() => {
            return invalid("You may not specify both topic name and topic id.");
        }
        None if id.is_nil() => return invalid("Neither topic name nor id were specified."),
        Some(name) => {
            rights.check_cluster_or_topic(Operation::Delete, name)?;
            image.topic(name)
        }
        None => image.topic_by_id(id),
    };
    let Some(topic) = found else {
        return Err(why_unknown(asked, is_current));
    };
    if asked.name.is_none() {
        rights.check_cluster_or_topic(Operation::Delete, &topic.name)?;
    }
    internal_topics::refuse(image, &topic.name, "be deleted")?;
    deletion::check_unprotected(topic)?;
    Ok(topic.clone())
}

fn why_unknown(asked: &DeleteTopicState, is_current: bool) -> TopicError {
    let (code, message) = match asked.name {
        _ if !is_current => (
            ResponseError::RequestTimedOut,
            "This server does not know the topic, and no controller responds.",
        ),
        Some(_) => (
            ResponseError::UnknownTopicOrPartition,
            "This server does not host this topic-partition.",
        ),
        None => (
            ResponseError::UnknownTopicId,
            "This server does not host this topic ID.",
        ),
    };
    TopicError::new(code, message)
}
