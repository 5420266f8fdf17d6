//! The interface between the connection loop and the crates that handle its requests.

use bytes::Bytes;
use dlog_env::task::BoxFuture;
use dlog_protocol::codes::ErrorCodes;
use dlog_protocol::newer::UnregisterController;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::protocol::Request;

use crate::context::Context;
use crate::reply::Outcome;

/// The handling of one request. An error closes the connection.
pub type Handling<'a> = BoxFuture<'a, Result<Outcome, ProtocolError>>;

/// Decodes a request, passes it to its handler, and encodes the response.
pub fn respond<'a, R, F>(
    ctx: &'a Context,
    raw: &'a RawRequest,
    handle: impl FnOnce(&'a Context, R) -> F + Send + 'a,
) -> Handling<'a>
where
    R: Request + Send,
    R::Response: ErrorCodes,
    F: Future<Output = R::Response> + Send,
{
    Box::pin(async move {
        let response = handle(ctx, raw.decode()?).await;
        Ok(raw.reply(&response)?.into())
    })
}

/// The handlers for administration. The connection loop reaches them through this trait, so a change to them does not
/// recompile the record path.
pub trait AdminApis: Send + Sync {
    /// Handles a Kafka request that no other crate handles.
    fn dispatch<'a>(&self, ctx: &'a Context, raw: &'a RawRequest) -> Handling<'a>;

    /// Handles a JSON request of a `dlog` command, and returns the JSON response.
    fn answer_operator<'a>(&self, ctx: &'a Context, question: &'a [u8]) -> BoxFuture<'a, Vec<u8>>;

    /// Handles UnregisterController, and returns the frame of the response.
    ///
    /// # Errors
    /// [`ProtocolError::Encoding`].
    fn unregister_controller(
        &self,
        ctx: &Context,
        request: &UnregisterController,
    ) -> Result<Bytes, ProtocolError>;
}
