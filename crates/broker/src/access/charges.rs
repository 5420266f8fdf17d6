//! Keeps clients within their quotas, by pausing them.

use std::time::Duration;

use dlog_security::bucket::{Bucket, MAX_PAUSE};
use dlog_security::quota::{self, QuotaEntity};

use super::quotas::{Kind, Traffic};
use crate::context::Context;

/// Bytes of a client id that select its quota. Requests may have ids of 32 KiB.
const MAX_ID_BYTES: usize = 1_000;

/// Seconds of its rate that a client gets with one fetch, unless a single batch is larger.
const FETCH_SECONDS: f64 = 3.0;

/// Longest pause for the time of requests, as in Kafka.
const MAX_TIME_PAUSE: Duration = Duration::from_secs(1);

impl Context {
    /// Counts bytes against the quota of the client. Returns how long the client has to pause before its next request.
    pub fn charge(&self, traffic: Traffic, bytes: usize) -> Duration {
        self.take(traffic, bytes)
            .map_or(Duration::ZERO, |(pause, _)| pause)
    }

    /// The most bytes that the next answer to a fetch may have. `None` while the debt of the client is larger than its longest pause:
    /// the answer must have no records then, or large batches and new connections would exceed each quota.
    pub fn fetch_allowance(&self) -> Option<usize> {
        let most = self.state.settings().clients.fetch_max_bytes as usize;
        match self.take(Traffic::Fetched, 0) {
            None => Some(most),
            Some((pause, _)) if pause >= MAX_PAUSE => None,
            Some((_, rate)) => Some(most.min((rate * FETCH_SECONDS).ceil() as usize)),
        }
    }

    /// As [`Context::charge`], with the rate. `None` for a client without a quota.
    fn take(&self, traffic: Traffic, bytes: usize) -> Option<(Duration, f64)> {
        self.with_bucket(Kind::Bytes(traffic), |bucket, rate| {
            (bucket.take(bytes, rate, self.state.monotonic_ms()), rate)
        })
    }

    /// Counts the time of a thread against `request_percentage`. Returns the pause, or `None` for a client without that quota.
    pub(crate) fn charge_time(&self, time: Duration) -> Option<Duration> {
        self.with_bucket(Kind::Time, |bucket, _| {
            let pause = bucket.spend(time.as_secs_f64() * 100.0);
            // The short pauses may never pay the debt.
            bucket.limit_debt();
            pause.min(MAX_TIME_PAUSE)
        })
    }

    /// Passes the bucket and the rate of the client to `work`, if it has this quota.
    pub(super) fn with_bucket<T>(
        &self,
        kind: Kind,
        work: impl FnOnce(&mut Bucket, f64) -> T,
    ) -> Option<T> {
        if !self.state.cluster.controller.has_quotas() || self.is_from_node() {
            return None;
        }
        let (clients, rate) = self.quota(kind)?;
        let (quotas, now_ms) = (&self.state.quotas, self.state.monotonic_ms());
        Some(quotas.with_bucket((kind, clients), rate, now_ms, |bucket| work(bucket, rate)))
    }

    /// Returns the clients that share a quota with this one, and their rate.
    fn quota(&self, kind: Kind) -> Option<(QuotaEntity, f64)> {
        let image = self.state.image();
        if !image.security().has_quota(kind.key()) {
            return None;
        }
        let principal = self.caller().principal().to_string();
        let user = principal.strip_prefix("User:").unwrap_or(&principal);
        let id = self.client_id.as_deref().unwrap_or_default();
        let id = &id[..id.floor_char_boundary(MAX_ID_BYTES)];
        quota::find(user, id, |entity| kind.rate(image.security(), entity))
    }

    /// Counts fetched bytes, and pauses the client if it is above its quota. Returns the pause in ms, for the answer.
    pub fn charge_fetched(&self, bytes: usize) -> i32 {
        let pause = self.charge(Traffic::Fetched, bytes);
        self.connection.mute(pause);
        self.connection
            .fetches
            .answered(self.state.monotonic_ms(), !pause.is_zero());
        // It is at most 15 s.
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
    }
}
