//! SaslHandshake and SaslAuthenticate (keys 17 and 36) where no login is due: on a listener without logins, and after a login without
//! a time limit. The client gets an error at once, as from Kafka, and does not retry until its timeout. The connection loop handles all others.

use dlog_broker_context::Context;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::message_parts::text;

const CODE: ResponseError = ResponseError::IllegalSaslState;

/// Answers SaslHandshake. The response names no mechanism, because none can be used now.
pub async fn handshake(ctx: &Context, request: SaslHandshakeRequest) -> SaslHandshakeResponse {
    ctx.open();
    tracing::debug!(connection = ctx.connection.id, mechanism = %request.mechanism, "no authentication is expected now");
    SaslHandshakeResponse::default().with_error_code(CODE.code())
}

/// Answers SaslAuthenticate, which only clients send that ignore the answer to their SaslHandshake.
pub async fn authenticate(
    ctx: &Context,
    _request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    ctx.open();
    let message = match ctx.connection.protocol.has_login() {
        true => {
            "This connection is already authenticated, and its session does not expire.".to_owned()
        }
        false => format!(
            "This listener does not use SASL. Connect with security.protocol={}.",
            ctx.connection.protocol.name()
        ),
    };
    SaslAuthenticateResponse::default()
        .with_error_code(CODE.code())
        .with_error_message(Some(text(message)))
}
