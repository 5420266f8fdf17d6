//! Detects reports that may be old on arrival, because this node was blocked or paused.

use super::MAX_TICK_MS;
use super::compare::UNWELL_MS;

/// Time in which the workers answer the requests that have waited for them.
const BACKLOG_MS: u64 = 500;

/// Tells whether a request may have waited for blocked workers or a paused process. Its report would pass for a new one.
#[derive(Default)]
pub(super) struct Backlog {
    last_tick_ms: u64,
    until_ms: u64,
}

impl Backlog {
    pub(super) fn tick(&mut self, now_ms: u64, blocked_ms: u64) {
        if blocked_ms >= UNWELL_MS || self.was_paused(now_ms) {
            self.until_ms = now_ms + BACKLOG_MS;
        }
        self.last_tick_ms = now_ms;
    }

    pub(super) fn is_possible(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms || self.was_paused(now_ms)
    }

    fn was_paused(&self, now_ms: u64) -> bool {
        now_ms > self.last_tick_ms + MAX_TICK_MS
    }
}
