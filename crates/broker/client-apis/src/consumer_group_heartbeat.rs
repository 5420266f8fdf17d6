//! ConsumerGroupHeartbeat (key 68): consumer groups whose assignment the server makes (KIP-848).

use dlog_broker_context::Context;
use dlog_broker_coordinators::groups::{consumer_settings, shard_of};
use dlog_groups::{
    Assignment, ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupError, LEAVE_EPOCH, Refused,
    Reply, STATIC_LEAVE_EPOCH, VisibleTopics,
};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::messages::consumer_group_heartbeat_response::{
    Assignment as GivenAssignment, TopicPartitions,
};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::permission::{check_group, check_topics};
use crate::message_parts::text;

/// The member makes its own id from this version on (KIP-1082).
const OWN_MEMBER_ID: i16 = 1;

/// Answers ConsumerGroupHeartbeat.
pub async fn handle(
    ctx: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let response = ConsumerGroupHeartbeatResponse::default();
    match heartbeat(ctx, request).await {
        Ok(heartbeat) => {
            let leaves = matches!(heartbeat.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH);
            response
                .with_member_id(Some(text(heartbeat.member_id)))
                .with_member_epoch(heartbeat.member_epoch)
                .with_heartbeat_interval_ms(if leaves {
                    0
                } else {
                    heartbeat.heartbeat_interval_ms
                })
                .with_assignment(heartbeat.assignment.as_ref().map(given))
        }
        Err(refused) => response
            .with_error_code(refused.error.code())
            .with_error_message(Some(text(
                refused.message.unwrap_or_else(|| refused.error.to_string()),
            ))),
    }
}

fn given(assignment: &Assignment) -> GivenAssignment {
    let topics = assignment.by_topic().into_iter().map(|(id, partitions)| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_partitions(partitions)
    });
    GivenAssignment::default().with_topic_partitions(topics.collect())
}

async fn heartbeat(
    ctx: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeatAnswer, Refused> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Read, &request.group_id)?;
    let names = request.subscribed_topic_names.iter().flatten();
    check_topics(&rights, names.map(|name| name.as_str()))?;
    let shard = shard_of(&ctx.state, &request.group_id).await?;
    let heartbeat = request_of(ctx, request);
    let is_limited = rights.mode() == AccessMode::On && !rights.is_super();
    // Two tokens of one user may have different groups, and so see different topics.
    let (user, profile) = (ctx.caller().principal(), ctx.caller().profile());
    let principal = is_limited.then(|| {
        if profile.groups().is_empty() && !profile.has_unknown_groups() {
            user.to_string()
        } else {
            format!("{user}\t{}", profile.digest())
        }
    });
    let asked = shard.ask(&ctx.state, |groups, time, token, effects| {
        let Some(principal) = &principal else {
            groups.consumer_heartbeat(time, &heartbeat, None, token, effects);
            return;
        };
        // What an expression matches stays until the metadata of the shard change. So these rights must not be older than
        // those metadata, which another request may have replaced.
        let rights = ctx.rights();
        let visible = VisibleTopics {
            principal,
            contains: &|topic| rights.sees(Operation::Describe, Resource::topic(topic)),
        };
        groups.consumer_heartbeat(time, &heartbeat, Some(visible), token, effects);
    });
    match asked.await? {
        Reply::ConsumerHeartbeat(outcome) => outcome,
        _ => Err(GroupError::UnknownServerError.into()),
    }
}

fn request_of(ctx: &Context, request: ConsumerGroupHeartbeatRequest) -> ConsumerHeartbeat {
    let settings = consumer_settings(&ctx.state, &request.group_id);
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let topics = topics
            .iter()
            .map(|topic| (topic.topic_id, &*topic.partitions));
        Assignment::from_topics(topics)
    });
    let names = request.subscribed_topic_names;
    ConsumerHeartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.map(|id| id.to_string()),
        rack_id: request.rack_id.map(|rack| rack.to_string()),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topic_names: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
        topic_regex: request
            .subscribed_topic_regex
            .map(|regex| regex.to_string()),
        server_assignor: request.server_assignor.map(|name| name.to_string()),
        owned,
        client_id: ctx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: format!("/{}", ctx.connection.peer.ip()),
        requires_member_id: ctx.version >= OWN_MEMBER_ID,
        member_uuid: ctx.state.random.uuid(),
        settings,
    }
}
