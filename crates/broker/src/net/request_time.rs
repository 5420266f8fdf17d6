//! The quota `request_percentage` (KIP-124): the time that workers spend on the task of a connection.
//!
//! That covers reading, TLS, handling and writing, and no wait for records, disks or other nodes. *A cluster without this quota
//! reads no clock.*

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use dlog_metadata::security::SecurityImage;
use dlog_protocol::shape::throttle_position;
use dlog_security::quota::REQUEST_PERCENTAGE;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::reply::{Outcome, Reply, ReplyPart};
use crate::context::Context;

/// The time of one connection that its client has not paid for.
#[derive(Debug, Default)]
pub(super) struct RequestTime {
    is_measured: AtomicBool,
    clock: Mutex<Clock>,
}

// The public `Meter` has this trait. A panic leaves the clock valid.
impl std::panic::RefUnwindSafe for RequestTime {}

#[derive(Debug, Default)]
struct Clock {
    running_since: Option<Instant>,
    unpaid: Duration,
}

impl Clock {
    fn stop(&mut self) {
        self.unpaid += self
            .running_since
            .take()
            .map_or(Duration::ZERO, |it| it.elapsed());
    }
}

impl RequestTime {
    /// Runs one poll of the connection's task.
    #[inline]
    pub(super) fn measure<T>(&self, poll: impl FnOnce() -> T) -> T {
        if self.is_measured() {
            self.clock.lock().running_since = Some(Instant::now());
        }
        let polled = poll();
        if self.is_measured() {
            self.clock.lock().stop();
        }
        polled
    }

    /// Measures while the cluster has such a quota, and returns whether it has one.
    pub(super) fn follow(&self, security: &SecurityImage) -> bool {
        let is_needed = security.has_quota(REQUEST_PERCENTAGE);
        if self.is_measured.swap(is_needed, Ordering::Relaxed) != is_needed {
            *self.clock.lock() = Clock::default();
        }
        is_needed
    }

    #[inline]
    pub(super) fn is_measured(&self) -> bool {
        self.is_measured.load(Ordering::Relaxed)
    }

    /// Returns the time since the last call.
    fn take(&self) -> Duration {
        let mut clock = self.clock.lock();
        clock.stop();
        clock.running_since = Some(Instant::now());
        std::mem::take(&mut clock.unpaid)
    }
}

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
