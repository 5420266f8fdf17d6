//! StreamsGroupHeartbeat (key 88): the threads of a Kafka Streams application get their tasks from the server.

use dlog_broker_cluster::plan::{check_name, check_readers};
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::groups::{shard_of, streams_settings};
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_groups::{GroupError, Refused, Reply, StreamsHeartbeat};
use dlog_metadata::record::STREAMS_VERSION;
use dlog_protocol::newer::streams::{HeartbeatRequest, HeartbeatResponse, Topology};
use dlog_security::acl::Operation;

use super::internal_topics;
use crate::permission::{check_group, check_topics};

/// Number of characters of a wrong topic name that an error repeats.
const SHOWN_NAME_CHARS: usize = 300;

pub(super) async fn handle(ctx: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    heartbeat(ctx, request)
        .await
        .unwrap_or_else(|refused| HeartbeatResponse {
            error_code: refused.error.code(),
            error_message: Some(refused.message.unwrap_or_else(|| refused.error.to_string())),
            acceptable_recovery_lag: -1,
            statuses: Some(Vec::new()),
            ..HeartbeatResponse::default()
        })
}

async fn heartbeat(ctx: &Context, request: HeartbeatRequest) -> Result<HeartbeatResponse, Refused> {
    let rights = ctx.rights();
    check_group(&rights, Operation::Read, &request.group_id)?;
    if let Some(topology) = &request.topology {
        check_join(&rights, topology)?;
    }
    let shard = shard_of(&ctx.state, &request.group_id).await?;
    let heartbeat = StreamsHeartbeat {
        client_id: ctx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: format!("/{}", ctx.connection.peer.ip()),
        settings: streams_settings(&ctx.state, &request.group_id),
        request,
    };
    let asked = shard.ask(&ctx.state, |groups, time, token, effects| {
        groups.streams_heartbeat(time, &heartbeat, token, effects);
    });
    let Reply::StreamsHeartbeat(answer) = asked.await? else {
        return Err(GroupError::UnknownServerError.into());
    };
    let mut answer = answer?;
    if !answer.missing_topics.is_empty() {
        internal_topics::create(ctx, &rights, &mut answer).await;
    }
    Ok(answer.response)
}

/// Checks the topics of a joining member, and that each node could coordinate its group.
fn check_join(rights: &Rights<'_>, topology: &Topology) -> Result<(), Refused> {
    let refuse = |error, message| {
        Err(Refused {
            error,
            message: Some(message),
        })
    };
    if let Some(topic) = topology.topics().find(|it| is_internal(it)) {
        let message = format!(
            "Use of Kafka internal topics {topic} in a Kafka Streams topology is prohibited."
        );
        return refuse(GroupError::StreamsInvalidTopology, message);
    }
    if let Some(topic) = topology.topics().find(|it| check_name(it).is_err()) {
        let message = format!("Topic names {topic:.SHOWN_NAME_CHARS$} are not valid topic names.");
        return refuse(GroupError::StreamsInvalidTopology, message);
    }
    check_topics(rights, topology.topics())?;
    check_readers(rights.image(), STREAMS_VERSION, "streams groups")
        .or_else(|error| refuse(GroupError::UnsupportedVersion, error.message))
}
