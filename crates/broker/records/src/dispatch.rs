//! Passes each request to its handler.
//!
//! The handlers of this crate are called directly. All others return boxed futures, so that they are compiled in their own crates.

use dlog_broker_context::Context;
use dlog_broker_context::reply::Outcome;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::messages::ApiKey;

use crate::{fetch, produce, share_acknowledge, share_fetch};

/// Answers one request. The outcome of everything but Produce and Heartbeat is ready when this returns.
///
/// # Errors
/// When the connection must be closed because the peer breaks the protocol.
pub async fn dispatch(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let outcome = handle(ctx, raw).await;
    debug_assert!(
        outcome.is_err() || ctx.has_asked(),
        "{:?} was handled without a permission check",
        raw.api
    );
    outcome
}

async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    match raw.api {
        ApiKey::Produce => {
            let request = raw.decode()?;
            if produce::may_wait(ctx, &request) {
                Box::pin(produce::handle_waiting(ctx, raw, request)).await
            } else {
                produce::handle(ctx, raw, request).await
            }
        }
        ApiKey::Fetch => Box::pin(fetch::handle(ctx, raw)).await,
        ApiKey::ShareFetch => Box::pin(share_fetch::handle(ctx, raw)).await,
        ApiKey::ShareAcknowledge => Box::pin(share_acknowledge::handle(ctx, raw)).await,
        _ => dlog_broker_client_apis::dispatch(ctx, raw).await,
    }
}
