//! CreatePartitions (key 37): more partitions for existing topics (KIP-195).

use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_context::Context;
use dlog_broker_context::access::{Mutations, Rights};
use dlog_broker_coordinators::internal_topics;
use dlog_broker_coordinators::topics::TopicError;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

/// The first version with `THROTTLING_QUOTA_EXCEEDED`.
const STRICT_QUOTA: i16 = 3;

/// Answers CreatePartitions.
pub async fn handle(ctx: &Context, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let CreatePartitionsRequest {
        topics,
        validate_only,
        ..
    } = request;
    let rights = ctx.rights();
    let mut mutations = Mutations::new(ctx, ctx.version >= STRICT_QUOTA);
    let mut results = Vec::with_capacity(topics.len());
    for (topic, repeated) in named_once(&topics, |topic| topic.name.clone()) {
        let grown = match repeated {
            true => Err(TopicError::duplicate_topic()),
            false => grow(&mut mutations, &rights, topic, validate_only).await,
        };
        let answer = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
        results.push(match grown {
            Ok(()) => answer.with_error_message(None),
            Err(error) => answer
                .with_error_code(error.code.code())
                .with_error_message(Some(text(&error.message))),
        });
    }
    CreatePartitionsResponse::default()
        .with_results(results)
        .with_throttle_time_ms(mutations.throttle())
}

async fn grow(
    mutations: &mut Mutations<'_>,
    rights: &Rights<'_>,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), TopicError> {
    rights.check(Operation::Alter, Resource::topic(&topic.name))?;
    internal_topics::refuse(rights.image(), &topic.name, "get more partitions")?;
    let replicas = |assignment: &CreatePartitionsAssignment| -> Vec<i32> {
        assignment.broker_ids.iter().map(|id| id.0).collect()
    };
    let assignments = topic.assignments.as_ref();
    let assignments = assignments.map(|all| all.iter().map(replicas).collect());
    let (name, total) = (&topic.name, topic.count);
    mutations
        .grow(name, total, assignments, validate_only)
        .await
}
