//! ShareGroupHeartbeat (key 76): a member of a share group joins, stays or leaves.

use std::sync::Arc;

use dlog_broker_context::Context;
use dlog_broker_coordinators::groups::{Shard, shard_of, share_settings};
use dlog_broker_coordinators::share::setup;
use dlog_groups::{Assignment, GroupError, Refused, Reply, ShareHeartbeat, ShareHeartbeatAnswer};
use dlog_security::acl::Operation;
use dlog_share::SessionKey;
use dlog_storage::planted::{Fault, is_planted};
use kafka_protocol::messages::share_group_heartbeat_response::{
    Assignment as GivenAssignment, TopicPartitions,
};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::message_parts::text;
use crate::permission::{check_group, check_topics};

/// Longest id of a member, in characters.
const MAX_MEMBER_CHARS: usize = 36;

/// The heartbeat interval of a member while the state of its partitions cannot be initialized, in ms. That is common in a new
/// cluster, where the first heartbeat creates the topic for the state.
const INITIALIZATION_RETRY_MS: i32 = 500;

/// Answers ShareGroupHeartbeat.
pub async fn handle(
    ctx: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let response = ShareGroupHeartbeatResponse::default();
    match heartbeat(ctx, &request).await {
        Ok(heartbeat) => response
            .with_member_id(Some(text(heartbeat.member_id)))
            .with_member_epoch(heartbeat.member_epoch)
            .with_heartbeat_interval_ms(heartbeat.heartbeat_interval_ms)
            .with_assignment(heartbeat.assignment.as_ref().map(given)),
        Err(refused) => response
            .with_error_code(refused.error.code())
            .with_error_message(refused.message.map(text)),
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
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareHeartbeatAnswer, Refused> {
    check(ctx, request)?;
    let id = &request.member_id;
    if id.is_empty() || id.chars().count() > MAX_MEMBER_CHARS {
        return Err(Refused {
            error: GroupError::InvalidRequest,
            message: None,
        });
    }
    let shard = shard_of(&ctx.state, &request.group_id).await?;
    let heartbeat = ask(ctx, &shard, request_of(ctx, request)).await?;
    // Leaving releases no record: the member's last acknowledgements may arrive later. The end of its session releases the rest.
    if is_planted(Fault::LeaveReleasesRecords) && request.member_epoch < 0 {
        let (group, member) = (request.group_id.as_str().into(), id.as_str().into());
        let key = SessionKey { group, member };
        ctx.state.share.end_session(&ctx.state, &key);
    }
    if heartbeat.to_initialize.parts.is_empty() {
        return Ok(heartbeat);
    }
    let group: Arc<str> = request.group_id.as_str().into();
    setup::initialize(&ctx.state, &shard, &group, &heartbeat.to_initialize).await;
    // What was set up can be assigned: the member need not wait for its next heartbeat.
    let mut again = request_of(ctx, request);
    again.member_epoch = heartbeat.member_epoch;
    let mut newest = match ask(ctx, &shard, again).await {
        Ok(newer)
            if newer.to_initialize.parts.is_empty() || is_planted(Fault::DroppedInitialization) =>
        {
            return Ok(with_earlier_assignment(newer, heartbeat));
        }
        Ok(newer) => {
            // The group gives these partitions to no other heartbeat for a long time.
            setup::initialize(&ctx.state, &shard, &group, &newer.to_initialize).await;
            with_earlier_assignment(newer, heartbeat)
        }
        // The first heartbeat was successful, and the next one gets the assignment.
        Err(_) => heartbeat,
    };
    newest.heartbeat_interval_ms = newest.heartbeat_interval_ms.min(INITIALIZATION_RETRY_MS);
    Ok(newest)
}

fn with_earlier_assignment(
    newer: ShareHeartbeatAnswer,
    earlier: ShareHeartbeatAnswer,
) -> ShareHeartbeatAnswer {
    ShareHeartbeatAnswer {
        assignment: newer.assignment.or(earlier.assignment),
        ..newer
    }
}

fn check(ctx: &Context, request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Read, &request.group_id)?;
    let names = request.subscribed_topic_names.iter().flatten();
    check_topics(&rights, names.map(|name| name.as_str()))
}

async fn ask(
    ctx: &Context,
    shard: &Arc<Shard>,
    request: ShareHeartbeat,
) -> Result<ShareHeartbeatAnswer, Refused> {
    let asked = shard.ask(&ctx.state, |groups, time, token, effects| {
        groups.share_heartbeat(time, request, token, effects);
    });
    match asked.await? {
        Reply::ShareHeartbeat(outcome) => outcome,
        _ => Err(GroupError::UnknownServerError.into()),
    }
}

fn request_of(ctx: &Context, request: &ShareGroupHeartbeatRequest) -> ShareHeartbeat {
    let names = request.subscribed_topic_names.as_ref();
    ShareHeartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        rack_id: request.rack_id.as_ref().map(ToString::to_string),
        topic_names: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
        client_id: ctx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: format!("/{}", ctx.connection.peer.ip()),
        settings: share_settings(&ctx.state, &request.group_id),
    }
}
