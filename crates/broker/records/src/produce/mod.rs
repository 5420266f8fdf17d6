//! Produce (key 0): checks and appends each batch at once. The answer is sent when all of them are
//! acknowledged: with `acks=1` by this log, with `acks=all` by all in-sync replicas.
//!
//! Only the reply waits for the flush, not the next request. So all requests that a client has in flight are
//! appended one after the other, in order, and share a flush. Two exceptions: before the first batch of a
//! transaction in a partition is appended, the coordinator is asked (see `transaction`). Topics with `dlog.schema.check` ask the
//! registry (see `schemas`).
//!
//! | step | module | uses |
//! |---|---|---|
//! | 1. refuse the request, or whole topics | `refusals` | |
//! | 2. check and append each batch | `append` | `effort`, `replicas`, `check` |
//! | 3. wait for the disk and the followers | `pending` | `replica_timeout`, `deposed_leader` |
//! | 4. encode the answer | `response` | |

mod append;
mod check;
mod deposed_leader;
mod effort;
mod pending;
mod refusals;
mod replica_timeout;
mod replicas;
mod response;
mod schemas;
mod transaction;

use dlog_broker_context::Context;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_node::partitions::TopicRef;
use dlog_env::run_queue::block_in_place;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ProduceRequest, TopicName};
use uuid::Uuid;

use append::{Clearance, Produced};
use check::{BatchRefusal, Checked, check as check_batch};
use effort::Effort;
use refusals::Refusals;
use schemas::Verdicts;
use transaction::Admission;

/// Versions from this one on name topics by id.
const TOPIC_IDS: i16 = 13;

/// The `acks` of a producer that waits for all in-sync replicas.
const ALL: i16 = -1;

/// The positions of a topic and of one of its partitions, in the request and in the response.
type Place = (usize, usize);

/// How a request of this version names a topic.
fn named(version: i16, id: Uuid, name: &TopicName) -> TopicRef<'_> {
    match version {
        TOPIC_IDS.. => TopicRef::Id(id),
        _ => TopicRef::Name(name),
    }
}

/// Whether a request has batches of a transaction, or of a topic with checks of schemas.
pub fn may_wait(ctx: &Context, request: &ProduceRequest) -> bool {
    transaction::is_transactional(request) || schemas::has_checks(ctx, request)
}

/// Answers Produce for a request that [may wait](may_wait) before its appends.
///
/// # Errors
/// As [`handle`].
pub async fn handle_waiting(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
) -> Result<Outcome, ProtocolError> {
    let rights = ctx.rights();
    let whole = refuse_all(&request).or_else(|| transaction::refuse_all(&rights, &request));
    let refusals = Refusals::of(ctx, rights, &request, whole);
    let verdicts = schemas::check(ctx, &refusals, &request).await;
    let admission = match refusals.is_whole() || !transaction::is_transactional(&request) {
        false => transaction::admit(ctx, &refusals, &request).await,
        true => Admission::default(),
    };
    let clearance = Clearance {
        refusals,
        admission,
        verdicts,
    };
    produce(ctx, raw, request, &clearance).await
}

/// Answers Produce for all other requests.
///
/// # Errors
/// [`ProtocolError`] when the answer cannot be encoded.
pub async fn handle(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
) -> Result<Outcome, ProtocolError> {
    let whole = refuse_all(&request);
    let clearance = Clearance {
        refusals: Refusals::of(ctx, ctx.rights(), &request, whole),
        admission: Admission::default(),
        verdicts: Verdicts::default(),
    };
    produce(ctx, raw, request, &clearance).await
}

/// Appends the batches, and returns the reply or the future that waits for it.
async fn produce(
    ctx: &Context,
    raw: &RawRequest,
    request: ProduceRequest,
    clearance: &Clearance<'_>,
) -> Result<Outcome, ProtocolError> {
    let (acks, effort) = (request.acks, Effort::of(&request));
    let turn = if effort.decompresses() {
        ctx.state.unpacked_batches.reserve().await
    } else {
        None
    };
    let append = || append::append_request(ctx, request, clearance);
    let Produced {
        mut response,
        pending,
        throttle,
    } = if effort.is_long() {
        // This task waits, so the appends of its connection stay in order.
        block_in_place(append)
    } else {
        append()
    };
    drop(turn);
    // Send the reply at once and delay the client's next request instead (KIP-219).
    ctx.connection.mute(throttle);
    // It includes the pause for the quota, which the connection has already charged.
    let throttle = ctx.connection.take_throttle_time();
    if acks == 0 {
        let has_failed = response::error_codes(&response).next().is_some();
        return Ok(if has_failed {
            Outcome::Close
        } else {
            Outcome::Silent
        });
    }
    response.throttle_time_ms = i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX);
    let correlation_id = raw.correlation_id;
    if pending.is_empty() {
        return response::encode(ctx, correlation_id, response).map(Outcome::Ready);
    }
    // Without the client id, which is a slice of the receive buffer.
    let ctx = Context {
        client_id: None,
        ..ctx.clone()
    };
    Ok(Outcome::Pending(Box::pin(async move {
        let waits = pending.finish(&ctx.state.cluster, &mut response).await;
        let reply = response::encode(&ctx, correlation_id, response).unwrap_or_else(|error| {
            tracing::error!(event = "answer_lost", %error, "a produce response could not be encoded");
            Reply::default()
        });
        Reply { waits, ..reply }
    })))
}

/// A reason to refuse every batch of the request.
fn refuse_all(request: &ProduceRequest) -> Option<BatchRefusal> {
    (!matches!(request.acks, -1..=1)).then(|| {
        BatchRefusal::new(
            ResponseError::InvalidRequiredAcks,
            "acks must be -1, 0 or 1",
        )
    })
}
