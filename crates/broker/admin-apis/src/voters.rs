//! AddRaftVoter and RemoveRaftVoter (keys 80 and 81, KIP-853), and UnregisterController (key 94).
//!
//! The cluster chooses its voters itself, so all three are refused with the errors of a Kafka that has a static quorum. The server
//! serves them because clients guess its release from its list of APIs.

use bytes::Bytes;
use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_broker_coordinators::topics::TopicError;
use dlog_protocol::newer::{self, UnregisterController};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use uuid::Uuid;

/// Kafka's error for a controller that it does not know.
const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;

/// The way to change the voters.
const INSTEAD: &str =
    "The cluster chooses its voters itself: start a node with --join, or run dlog cluster remove.";

/// Answers AddRaftVoter.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub fn add(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let request: AddRaftVoterRequest = match raw.version {
        0 => raw.decode()?,
        _ => newer::add_raft_voter_request(raw)?,
    };
    let voter = (request.voter_id, request.voter_directory_id);
    let error = refusal(ctx, "adding", request.cluster_id.as_deref(), voter);
    let response = AddRaftVoterResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(text(error.message)));
    Ok(raw.reply(&response)?.into())
}

/// Answers RemoveRaftVoter.
pub async fn remove(ctx: &Context, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
    let voter = (request.voter_id, request.voter_directory_id);
    let error = refusal(ctx, "removing", request.cluster_id.as_deref(), voter);
    RemoveRaftVoterResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(text(error.message)))
}

/// The error for a change of a voter, which has a node id and a directory id.
fn refusal(
    ctx: &Context,
    change: &str,
    cluster_id: Option<&str>,
    (node, directory): (i32, Uuid),
) -> TopicError {
    let own = &ctx.state.identity.cluster_id;
    if let Err(denied) = ctx.rights().check(Operation::Alter, Resource::CLUSTER) {
        denied
    } else if cluster_id.is_some_and(|given| given != own) {
        let message = format!("The given id doesn't match the cluster id \"{own}\"");
        TopicError::new(ResponseError::InconsistentClusterId, message)
    } else if node < 0 || directory.is_nil() {
        let message = "The request didn't include a valid voter";
        TopicError::new(ResponseError::InvalidRequest, message)
    } else {
        let message = format!(
            "Cluster doesn't support {change} voter because the kraft.version feature is 0. {INSTEAD}"
        );
        TopicError::new(ResponseError::UnsupportedVersion, message)
    }
}

/// Answers UnregisterController. A controller has no registration apart from that of its node.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn unregister_controller(
    ctx: &Context,
    request: &UnregisterController,
) -> Result<Bytes, ProtocolError> {
    if let Err(denied) = ctx.rights().check(Operation::Alter, Resource::CLUSTER) {
        return request.refuse(denied.code.code(), denied.message);
    }
    let (id, voters) = (request.controller_id, ctx.state.cluster.controller.voters());
    if voters.into_iter().any(|voter| voter.node == id) {
        let message = format!("Controller {id} cannot be unregistered while it votes. {INSTEAD}");
        return request.refuse(ResponseError::InvalidRequest.code(), message);
    }
    let message = format!("Controller ID {id} is not currently registered.");
    request.refuse(CONTROLLER_ID_NOT_REGISTERED, message)
}
