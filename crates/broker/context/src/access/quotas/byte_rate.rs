//! The delays of connections that share a byte rate. The time is an argument, so all decisions are pure.
//!
//! Invariants:
//! - The shared debt is paid at most [`MAX_SHARED_DEBT`] after the last request was executed. The connection that exceeds this limit
//!   owes the excess itself.
//! - While the shared debt exceeds [`MAX_PAUSE`], fetches return no records, and produce requests wait *before* they are executed,
//!   also on new connections. That wait is shorter than the request's timeout.

use std::collections::VecDeque;
use std::time::Duration;

use dlog_security::bucket::{Bucket, MAX_PAUSE};
use parking_lot::Mutex;

/// The limit of the debt that connections inherit from each other, and the longest pause after a produce request.
const MAX_SHARED_DEBT: Duration = Duration::from_secs(30);

/// The longest wait before a produce request is executed, and that wait for a request without a timeout.
const MAX_HOLD: Duration = Duration::from_secs(25);
const MAX_HOLD_WITHOUT_TIMEOUT: Duration = Duration::from_secs(5);

/// A produce request is small if it is at most this many seconds of the rate.
const SMALL_REQUEST_S: f64 = 0.1;

/// The fraction of the rate that small produce requests may use without waiting for the debt of others.
const SMALL_REQUEST_SHARE: f64 = 0.05;

/// The longest time for which a consumer waits for the excess of other consumers.
const MAX_EXCESS_QUEUE: Duration = Duration::from_secs(300);

/// Maximum number of consumers whose excess survives their connection.
const MAX_DEBTORS: usize = 32;

/// The state of a byte rate that all its connections share.
#[derive(Debug)]
pub(in crate::access) struct ByteRate {
    shared: Bucket,
    /// The allowance of small produce requests. Their bytes also count in `shared`.
    small_requests: Bucket,
    /// The excess of all consumers. They pay it one after the other.
    fetched_excess: Bucket,
    /// The last consumers with an excess, by their origin. Their new connections inherit it.
    debtors: VecDeque<(u64, OwnDebt)>,
}

/// The bytes that one connection owes, because they exceeded the limit of the shared debt.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnDebt(Option<Bucket>);

/// The debts of one connection, by [`Traffic`](super::Traffic). They are allocated when it first uses a byte rate.
#[derive(Debug, Default)]
pub(crate) struct OwnDebts(pub(super) Mutex<Option<Box<[OwnDebt; 2]>>>);

// The public `Meter` has this trait. A panic leaves the debts valid.
impl std::panic::RefUnwindSafe for OwnDebts {}

/// The delays of a produce request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delay {
    /// The wait before the request is executed.
    pub hold: Duration,
    /// The pause of the connection afterwards, which the response reports as its throttle time.
    pub pause: Duration,
    /// The increase of the shared debt.
    charged: Duration,
}

impl Delay {
    /// Whether a request that has already waited this long behind others must not be executed. librdkafka ignores throttle times,
    /// and sends a request again on a new connection after 60 s.
    pub fn is_too_long_after(self, queued: Duration) -> bool {
        queued + self.hold > MAX_HOLD + MAX_SHARED_DEBT
    }
}

impl OwnDebt {
    fn of(debt: Duration, rate: f64, now_ms: i64) -> Self {
        let mut bucket = Bucket::full(0.0, now_ms);
        bucket.refill(rate, now_ms);
        bucket.spend(debt.as_secs_f64() * rate);
        Self(Some(bucket))
    }

    fn remaining(&mut self, rate: f64, now_ms: i64) -> Duration {
        let bucket = self.0.as_mut();
        bucket.map_or(Duration::ZERO, |it| debt_of(it, rate, now_ms))
    }
}

impl ByteRate {
    pub(super) fn new(now_ms: i64) -> Self {
        Self {
            shared: Bucket::new(now_ms),
            small_requests: Bucket::full(10.0, now_ms),
            fetched_excess: Bucket::full(0.0, now_ms),
            debtors: VecDeque::new(),
        }
    }

    /// Whether a new state would be no more generous than this one.
    pub(super) fn is_idle(&self, now_ms: i64) -> bool {
        self.shared.is_idle(now_ms)
    }

    /// Charges a produce request when it arrives. `timeout` is the time that its client allows for it.
    pub(in crate::access) fn produce(
        &mut self,
        own: &mut OwnDebt,
        (bytes, timeout): (usize, Duration),
        rate: f64,
        now_ms: i64,
    ) -> Delay {
        let bytes = bytes as f64;
        let before = debt_of(&mut self.shared, rate, now_ms);
        if self.admit_small(bytes, rate, now_ms) {
            self.shared.spend(bytes);
            cap_debt(&mut self.shared, before.max(MAX_SHARED_DEBT), rate);
            return Delay::default();
        }
        // A client that times out sends the request again, so the hold ends early enough for the response.
        let hold_limit = if timeout.is_zero() {
            MAX_HOLD_WITHOUT_TIMEOUT
        } else {
            (timeout * 5 / 6).min(MAX_HOLD)
        };
        let owed = std::mem::take(own).remaining(rate, now_ms).min(hold_limit);
        let hold = before.saturating_sub(MAX_PAUSE).clamp(owed, hold_limit);
        // The time in which the connection pays its own debt does not also pay for this request.
        let debt = self.shared.spend(bytes + owed.as_secs_f64() * rate);
        let pause = debt.saturating_sub(hold).min(MAX_SHARED_DEBT);
        let excess = cap_debt(&mut self.shared, before.max(hold + MAX_SHARED_DEBT), rate);
        if !excess.is_zero() {
            *own = OwnDebt::of(hold + pause + excess.min(hold_limit), rate, now_ms);
        }
        Delay {
            hold,
            pause,
            charged: self.shared.spend(0.0).saturating_sub(before),
        }
    }

    /// Reverts the charge of a request that was not executed. Otherwise a client that gives up during each hold would keep the debt high.
    pub(in crate::access) fn refund(&mut self, delay: Delay, rate: f64, now_ms: i64) {
        self.shared.refill(rate, now_ms);
        self.shared.spend(-delay.charged.as_secs_f64() * rate);
    }

    fn admit_small(&mut self, bytes: f64, rate: f64, now_ms: i64) -> bool {
        let allowance = &mut self.small_requests;
        allowance.refill(rate * SMALL_REQUEST_SHARE, now_ms);
        bytes <= rate * SMALL_REQUEST_S && allowance.spend_from(bytes, bytes).is_ok()
    }

    /// Charges the records of a fetch response. Returns the pause; the connection gets no records while it is [`MAX_PAUSE`].
    /// `origin` is a hash of the client's host and id.
    pub(in crate::access) fn fetch(
        &mut self,
        own: &mut OwnDebt,
        (bytes, origin): (usize, u64),
        rate: f64,
        now_ms: i64,
    ) -> Duration {
        if own.0.is_none() {
            let inherited = self.debtors.iter().rfind(|it| it.0 == origin);
            *own = inherited.map_or_else(|| OwnDebt::of(Duration::ZERO, rate, now_ms), |it| it.1);
        }
        self.shared.refill(rate, now_ms);
        let debt = self.shared.spend(bytes as f64);
        // Without new bytes, the debt exceeds its limit only because the quota was lowered.
        let excess = cap_debt(&mut self.shared, MAX_SHARED_DEBT, rate);
        if bytes > 0 && !excess.is_zero() {
            let queue = &mut self.fetched_excess;
            queue.refill(rate, now_ms);
            cap_debt(queue, MAX_EXCESS_QUEUE, rate);
            let turn = queue.spend(excess.as_secs_f64() * rate);
            let before = own.remaining(rate, now_ms);
            // The shared savings grew while this connection paid its own debt, so they must not pay for it again.
            let at_least = if before.is_zero() {
                Duration::ZERO
            } else {
                debt_of_bytes(bytes, rate, now_ms)
            };
            let owed = before + at_least.max(MAX_SHARED_DEBT + turn);
            *own = OwnDebt::of(owed, rate, now_ms);
            if self.debtors.len() >= MAX_DEBTORS {
                self.debtors.pop_front();
            }
            self.debtors.push_back((origin, *own));
        }
        debt.max(own.remaining(rate, now_ms)).min(MAX_PAUSE)
    }
}

/// Refills a bucket, and returns the time until its debt is paid.
fn debt_of(bucket: &mut Bucket, rate: f64, now_ms: i64) -> Duration {
    bucket.refill(rate, now_ms);
    bucket.spend(0.0)
}

/// The time that the rate needs for these bytes.
fn debt_of_bytes(bytes: usize, rate: f64, now_ms: i64) -> Duration {
    let mut bucket = Bucket::full(0.0, now_ms);
    bucket.refill(rate, now_ms);
    bucket.spend(bytes as f64)
}

/// Removes the debt beyond `limit` from a refilled bucket, and returns that excess.
fn cap_debt(bucket: &mut Bucket, limit: Duration, rate: f64) -> Duration {
    let excess = bucket.spend(0.0).saturating_sub(limit);
    bucket.forgive_beyond(limit.as_secs_f64() * rate);
    excess
}

#[cfg(test)]
mod tests;
