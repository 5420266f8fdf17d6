//! Keeps clients within their quotas, by pausing them.

use std::time::Duration;

use dlog_security::bucket::MAX_PAUSE;

use super::quotas::{Account, Kind, Traffic};
use crate::context::Context;

/// Seconds of its rate that a client gets with one fetch, unless a single batch is larger.
const FETCH_SECONDS: f64 = 3.0;

/// Longest pause for the time of requests, as in Kafka.
const MAX_TIME_PAUSE: Duration = Duration::from_secs(1);

impl Context {
    /// Counts bytes against the quota of the client. Returns how long the client has to pause before its next request.
    pub fn charge(&self, traffic: Traffic, bytes: usize) -> Duration {
        match traffic {
            Traffic::Produced => {
                let delay = self.account().charge_produced(bytes, || Duration::ZERO);
                delay.hold + delay.pause
            }
            Traffic::Fetched => self.account().charge_fetched(bytes),
        }
    }

    /// The most bytes that the next answer to a fetch may have. `None` while the debt of the client is larger than its longest pause:
    /// the answer must have no records then, or large batches and new connections would exceed each quota.
    pub fn fetch_allowance(&self) -> Option<usize> {
        let most = self.state.settings().clients.fetch_max_bytes as usize;
        match self.account().fetch_pause(0) {
            None => Some(most),
            Some((pause, _)) if pause >= MAX_PAUSE => None,
            Some((_, rate)) => Some(most.min((rate * FETCH_SECONDS).ceil() as usize)),
        }
    }

    /// Counts the time of a thread against `request_percentage`. Returns the pause, or `None` for a client without that quota.
    pub fn charge_time(&self, time: Duration) -> Option<Duration> {
        let account = self.account();
        let (pause, rate) = account.with_bucket(Kind::Time, |bucket, rate| {
            let pause = bucket.spend(time.as_secs_f64() * 100.0);
            // The short pauses may never pay the debt.
            bucket.limit_debt();
            (pause.min(MAX_TIME_PAUSE), rate)
        })?;
        account.record_delay(Kind::Time, rate, pause);
        Some(pause)
    }

    pub(super) fn account(&self) -> Account<'_> {
        Account::new(&self.state, &self.connection, self.client_id.as_deref())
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
