//! Heartbeat (key 12): a member of a classic group is alive. For clients that keep working while they wait
//! for the answer, the answer is held back until the next rebalance. Such a member then learns of the
//! rebalance at once, not with its next heartbeat.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::connection::Next;
use dlog_broker_context::reply::{self, Outcome};
use dlog_broker_context::{BrokerState, Context};
use dlog_broker_coordinators::groups::Shard;
use dlog_groups::{GroupError, Heartbeat, Reply, Token};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::Operation;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::permission::check_group;

/// Names of client software (KIP-511) that keeps working while a heartbeat is unanswered. Their next request
/// releases the held answer. Other clients might do nothing until the answer arrives, so their heartbeats are
/// answered at once. Clients based on librdkafka send the name of their language binding.
const PIPELINING_CLIENTS: [&str; 5] = [
    "apache-kafka-java",
    "librdkafka",
    "confluent-kafka-",
    "rust-rdkafka",
    "dlog",
];

/// Answers Heartbeat.
///
/// # Errors
/// When the connection must be closed because the peer breaks the protocol.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let heartbeat = heartbeat_of(raw.decode()?);
    let ready = |result| Ok(raw.reply(&response(result))?.into());
    if let Err(error) = check_group(&ctx.rights(), Operation::Read, &heartbeat.group_id) {
        return ready(Err(error));
    }
    let shard =
        match dlog_broker_coordinators::groups::shard_of(&ctx.state, &heartbeat.group_id).await {
            Ok(shard) => shard,
            Err(error) => return ready(Err(error)),
        };
    if !ctx.connection.uses_software(&PIPELINING_CLIENTS) {
        return ready(shard.step(&ctx.state, |groups, time, _| {
            groups.heartbeat(time, &heartbeat)
        }));
    }
    let mut held = None;
    let answer = shard.submit(&ctx.state, |groups, time, token, effects| {
        let max_wait_ms = groups.hold_heartbeat(time, &heartbeat, token, effects);
        held = max_wait_ms.map(|ms| (token, Duration::from_millis(ms.unsigned_abs().into())));
    });
    let Some((token, max_wait)) = held else {
        return ready(taken(answer.await));
    };
    let until = Instant::now() + max_wait;
    let held = Arc::new(HeldHeartbeat {
        state: ctx.state.clone(),
        shard,
        heartbeat,
        token,
    });
    let waiting = held.clone();
    // Release the answer before the client's next request is executed. That may be a LeaveGroup or JoinGroup,
    // and the heartbeat was valid when it was sent before.
    ctx.connection
        .before_next(move |next| waiting.release(next));
    let raw = raw.without_body();
    Ok(Outcome::Pending(Box::pin(async move {
        let began = Instant::now();
        let response = response(held.answer(answer, until).await);
        let reply = raw.reply(&response).map(reply::Reply::from);
        let mut reply = reply.unwrap_or_else(|error| {
            tracing::error!(event = "answer_lost", %error, "the response to a heartbeat could not be encoded");
            reply::Reply::default()
        });
        reply.waits.clients = began.elapsed();
        reply
    })))
}

/// A heartbeat whose answer is held back.
struct HeldHeartbeat {
    state: Arc<BrokerState>,
    shard: Arc<Shard>,
    heartbeat: Heartbeat,
    token: Token,
}

impl HeldHeartbeat {
    /// Waits for the answer: an error when a rebalance begins, or success when the client sends another
    /// request or the time is up.
    async fn answer(
        &self,
        mut answer: oneshot::Receiver<Reply>,
        until: Instant,
    ) -> Result<(), GroupError> {
        match timeout_at(until, &mut answer).await {
            Ok(answer) => taken(answer),
            Err(_) => {
                self.release(Next::Request);
                taken(answer.await)
            }
        }
    }

    /// Sends the held answer, unless it was sent already. If the client has closed the connection instead of
    /// waiting (a Java client whose `request.timeout.ms` is shorter than our wait), its later heartbeats are
    /// not held any more.
    fn release(&self, next: Next) {
        let keeps_waiting = next == Next::Request;
        self.shard.step(&self.state, |groups, time, effects| {
            groups.release_heartbeat(time, &self.heartbeat, self.token, keeps_waiting, effects);
        });
    }
}

/// The coordinator's answer. There is none if the server is shutting down.
fn taken<E>(answer: Result<Reply, E>) -> Result<(), GroupError> {
    match answer.map_err(|_| GroupError::CoordinatorNotAvailable)? {
        Reply::Heartbeat(answer) => answer,
        _ => Err(GroupError::UnknownServerError),
    }
}

fn heartbeat_of(request: HeartbeatRequest) -> Heartbeat {
    Heartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        group_instance_id: request.group_instance_id.map(|id| id.to_string()),
        generation_id: request.generation_id,
    }
}

fn response(result: Result<(), GroupError>) -> HeartbeatResponse {
    HeartbeatResponse::default().with_error_code(result.err().map_or(0, GroupError::code))
}
