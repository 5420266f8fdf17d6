//! Decides whether one worker is enough, from the time that the polls of all futures take.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use tokio::time::Instant;

/// The time over which the load is averaged, in ns.
const WINDOW_NS: u64 = 10_000_000;

/// The load becomes high at 75% of one core, and stays high until it falls below 50%.
const HIGH_PERCENT: u64 = 75;
const LOW_PERCENT: u64 = 50;

pub(super) struct Load {
    started: Instant,
    window_began_ns: AtomicU64,
    busy_ns: AtomicU64,
    is_high: AtomicBool,
}

impl Load {
    pub(super) fn new(started: Instant) -> Self {
        Self {
            started,
            window_began_ns: AtomicU64::new(0),
            busy_ns: AtomicU64::new(0),
            is_high: AtomicBool::new(false),
        }
    }

    pub(super) fn is_high(&self) -> bool {
        self.is_high.load(Relaxed)
    }

    /// Counts one poll. The first poll after the end of a window evaluates it.
    pub(super) fn add(&self, began: Instant, ended: Instant) {
        let ns = |time: Instant| (time - self.started).as_nanos() as u64;
        let now_ns = ns(ended);
        self.busy_ns
            .fetch_add(now_ns.saturating_sub(ns(began)), Relaxed);
        let window_began_ns = self.window_began_ns.load(Relaxed);
        let window_ns = now_ns.saturating_sub(window_began_ns);
        let begins_next = || {
            let began = &self.window_began_ns;
            let exchanged = began.compare_exchange(window_began_ns, now_ns, Relaxed, Relaxed);
            exchanged.is_ok()
        };
        if window_ns >= WINDOW_NS && begins_next() {
            let percent = self.busy_ns.swap(0, Relaxed) * 100 / window_ns;
            let limit = if self.is_high() {
                LOW_PERCENT
            } else {
                HIGH_PERCENT
            };
            self.is_high.store(percent >= limit, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_load_is_high_from_three_quarters_of_a_core_until_it_falls_below_half() {
        let mut now = Instant::now();
        let load = Load::new(now);
        for (busy_ms, is_high) in [(7, false), (8, true), (5, true), (4, false), (7, false)] {
            now += Duration::from_nanos(WINDOW_NS);
            load.add(now - Duration::from_millis(busy_ms), now);
            assert_eq!(load.is_high(), is_high, "after {busy_ms} ms");
        }
    }
}
