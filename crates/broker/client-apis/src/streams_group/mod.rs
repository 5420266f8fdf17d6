//! The APIs of streams groups (KIP-1071). `ApiKey` lacks them, so they do not pass [`dlog_broker_records::dispatch`].

mod describe;
mod heartbeat;
mod internal_topics;

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_protocol::ProtocolError;
use dlog_protocol::newer::ExtraRequest;
use dlog_protocol::newer::streams::{
    DescribeRequest, DescriptionUpdateRequest, DescriptionUpdateResponse, HeartbeatRequest,
};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::Request as _;

use super::permission::check_group;

/// Answers one request.
pub(crate) async fn dispatch(ctx: &Context, raw: &ExtraRequest) -> Result<Outcome, ProtocolError> {
    let response = match raw.api.key {
        HeartbeatRequest::KEY => {
            raw.reply::<HeartbeatRequest>(&heartbeat::handle(ctx, raw.decode()?).await)
        }
        DescribeRequest::KEY => {
            raw.reply::<DescribeRequest>(&describe::handle(ctx, raw.decode()?).await)
        }
        DescriptionUpdateRequest::KEY => {
            raw.reply::<DescriptionUpdateRequest>(&refuse_description(ctx, &raw.decode()?))
        }
        other => Err(ProtocolError::UnknownApi(other)),
    };
    response.map(Outcome::from)
}

/// Answers StreamsGroupTopologyDescriptionUpdate as a Kafka without a plugin does.
fn refuse_description(
    ctx: &Context,
    request: &DescriptionUpdateRequest,
) -> DescriptionUpdateResponse {
    let (error_code, message) = match check_group(&ctx.rights(), Operation::Read, &request.group_id)
    {
        Ok(()) => (
            ResponseError::UnsupportedVersion.code(),
            "The server stores no descriptions of topologies.".to_owned(),
        ),
        Err(error) => (error.code(), error.to_string()),
    };
    DescriptionUpdateResponse {
        throttle_time_ms: 0,
        error_code,
        error_message: Some(message),
    }
}
