//! Counts acknowledged requests, their latencies, and the pauses between them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use hdrhistogram::Histogram;

use crate::bench::report::{histogram, record};

/// The measurements of one sender, or the sum of all.
#[derive(Clone)]
pub(super) struct Tally {
    /// Requests that were due earlier belong to the warm-up.
    counts_from: Instant,
    /// Shared by all senders, for the progress bar.
    records: Arc<AtomicU64>,
    pub requests: u64,
    pub resent_batches: u64,
    pub latencies: Histogram<u64>,
    /// The longest time without an acknowledgement while a request was due.
    pub longest_pause: Duration,
    /// Time of the last acknowledgement or of the sender's end, and at least `counts_from`.
    pub ended: Instant,
}

impl Tally {
    pub(super) fn new(counts_from: Instant, records: Arc<AtomicU64>) -> Result<Self> {
        Ok(Self {
            counts_from,
            records,
            requests: 0,
            resent_batches: 0,
            latencies: histogram()?,
            longest_pause: Duration::ZERO,
            ended: counts_from,
        })
    }

    /// Counts a request that was due at `due` and acknowledged at `now`.
    pub(super) fn acknowledged(&mut self, records: u64, due: Instant, now: Instant) {
        let pause = now.saturating_duration_since(self.ended.max(due));
        self.longest_pause = self.longest_pause.max(pause);
        self.ended = self.ended.max(now);
        if due >= self.counts_from {
            self.requests += 1;
            self.records.fetch_add(records, Ordering::Relaxed);
            record(&mut self.latencies, now.saturating_duration_since(due));
        }
    }

    /// Adds the measurements of another sender.
    pub(super) fn add(&mut self, other: &Self) -> Result<()> {
        self.requests += other.requests;
        self.resent_batches += other.resent_batches;
        self.longest_pause = self.longest_pause.max(other.longest_pause);
        self.ended = self.ended.max(other.ended);
        Ok(self.latencies.add(&other.latencies)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warm_up_and_idle_time_are_no_pause() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut tally = Tally::new(at(1000), Arc::default()).unwrap();
        // Due, acknowledged, and the longest pause after it.
        for (due, now, pause_ms) in [
            (0, 900, 0),
            (1000, 1010, 10),
            (5000, 5005, 10),
            (5001, 5305, 300),
            (5002, 5405, 300),
        ] {
            tally.acknowledged(7, at(due), at(now));
            assert_eq!(tally.longest_pause.as_millis(), pause_ms, "due at {due}");
        }
        assert_eq!(tally.requests, 4);
        assert_eq!(tally.records.load(Ordering::Relaxed), 28);
    }
}
