//! Applies the quota `request_percentage` (KIP-124) after each request.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use dlog_broker_context::Context;
use dlog_broker_context::reply::{Outcome, Reply, ReplyPart};
use dlog_protocol::shape::throttle_position;

/// Charges the time up to now. If the client is above its quota, the connection pauses, and the answer names the pause. `key` is
/// the API of the request.
pub(super) fn charge(ctx: &Context, key: i16, outcome: &mut Outcome) {
    let connection = &ctx.connection;
    let time = &connection.meter.time;
    // The time of a login goes to its user, with the first request.
    if connection.caller.get().is_none() || !time.follow(ctx.state.image().security()) {
        return;
    }
    let pause = ctx.charge_time(time.take());
    let Some(pause) = pause.filter(|it| it.as_millis() > 0) else {
        return;
    };
    connection.mute(pause);
    let version = ctx.version;
    let announce = move |reply| with_throttle(reply, key, version, pause);
    *outcome = match std::mem::replace(outcome, Outcome::Silent) {
        Outcome::Ready(reply) => Outcome::Ready(announce(reply)),
        Outcome::Pending(reply) => Outcome::Pending(Box::pin(async move { announce(reply.await) })),
        other => other,
    };
}

/// Raises `throttle_time_ms` of an encoded reply. The field is in the first part, because it precedes all records.
fn with_throttle(mut reply: Reply, key: i16, version: i16, pause: Duration) -> Reply {
    if let Some(ReplyPart::Bytes(first)) = reply.parts.first_mut()
        && let Some(at) = throttle_position(key, version, first)
    {
        let mut frame = BytesMut::from(std::mem::take(first));
        let before_ms = (&frame[at..]).get_i32();
        let pause_ms = i32::try_from(pause.as_millis()).unwrap_or(i32::MAX);
        (&mut frame[at..]).put_i32(before_ms.max(pause_ms));
        *first = frame.freeze();
    }
    reply
}
