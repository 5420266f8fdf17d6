//! Keeps clients within their quotas, by pausing them.

use std::time::Duration;

use dlog_security::bucket::MAX_PAUSE;
use dlog_security::quota::{self, QuotaEntity};

use super::quotas::Traffic;
use crate::context::Context;

/// Bytes of a client id that select its quota. Requests may have ids of 32 KiB.
const MAX_ID_BYTES: usize = 1_000;

/// Seconds of its rate that a client gets with one fetch, unless a single batch is larger.
const FETCH_SECONDS: f64 = 3.0;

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
        let image = self.state.image();
        let security = image.security();
        if !security.has_quotas() || self.is_from_node() {
            return None;
        }
        let principal = self.caller().principal().to_string();
        let user = principal.strip_prefix("User:").unwrap_or(&principal);
        let rate = |entity: &QuotaEntity| {
            let value = security.quotas_of(entity)?.get(traffic.key())?;
            value.parse::<f64>().ok().filter(|rate| *rate > 0.0)
        };
        let id = self.client_id.as_deref().unwrap_or_default();
        let id = &id[..id.floor_char_boundary(MAX_ID_BYTES)];
        let (clients, rate) = quota::find(user, id, rate)?;
        let (quotas, now_ms) = (&self.state.quotas, self.state.monotonic_ms());
        Some((quotas.take((traffic, clients), bytes, rate, now_ms), rate))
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
