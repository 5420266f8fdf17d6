//! Sizes the fetches of a worker by how fast it has finished records. Pure.
//!
//! A new worker gets one record. Each finished record allows one more, up to the number that the worker finishes in a short
//! time. The time is measured from delivery to acknowledgement, so it includes the wait behind records from other leaders. A
//! worker that loses a lock starts again with one record.

/// A fetch should contain at most this much work, in ms, because other workers cannot help with it.
const TARGET_MS: i64 = 500;

/// A worker that needs longer for a single record may get this many percent of that time. Its fetches then grow from two records
/// on if it processes them concurrently, and stay at two if it does not.
const SINGLE_RECORD_PERCENT: i64 = 250;

/// No fetch contains more work than the lock duration divided by this. The rest is a margin for slower records.
const LOCK_DIVISOR: i64 = 4;

/// The shortest and the longest wait of an empty fetch while the worker holds records, in ms.
const HOLDING_WAIT_MS: (i64, i64) = (5, 250);

/// The numbers of records that a worker may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchLimit {
    /// The limit if records can be delivered singly at no extra cost.
    pub preferred: i64,
    /// The limit if that avoids splitting a batch.
    pub(crate) max: i64,
}

impl FetchLimit {
    pub(crate) const NONE: Self = Self::exactly(i64::MAX);

    pub(crate) const fn exactly(records: i64) -> Self {
        Self {
            preferred: records,
            max: records,
        }
    }

    /// The limit that remains after these records.
    pub fn minus(self, records: i64) -> Self {
        Self {
            preferred: self.preferred - records,
            max: self.max - records,
        }
    }
}

/// Finished records, and the time that they took.
#[derive(Clone, Copy, Debug, Default)]
struct Work {
    records: i64,
    time_ms: i64,
}

impl Work {
    fn records_in(self, time_ms: i64) -> i64 {
        self.records.saturating_mul(time_ms) / self.time_ms.max(1)
    }
}

/// The speed of one worker, as one leader sees it. Times are by the monotonic clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    /// Number of delivered records that are not acknowledged.
    outstanding: i64,
    /// The last acknowledgement, or the last delivery to the idle worker if that was later.
    busy_since_ms: i64,
    /// The work of about the last lock duration.
    history: Work,
    /// The work in the last acknowledgement.
    latest: Work,
    /// A moving average of the time for a record that the worker held alone.
    single_record_ms: Option<i64>,
}

impl Pace {
    /// Compares the records that the worker really holds with those that it should hold.
    pub(super) fn check_locks(&mut self, held: i64) {
        if held < self.outstanding {
            *self = Self {
                busy_since_ms: self.busy_since_ms,
                ..Self::default()
            };
        }
        self.outstanding = held;
    }

    pub(super) fn record_delivery(&mut self, records: i64, now_ms: i64) {
        if self.outstanding == 0 {
            self.busy_since_ms = now_ms;
        }
        self.outstanding += records;
    }

    /// Released records are no evidence of speed, because a worker may fail much faster than it succeeds.
    pub(super) fn record_acknowledgement(&mut self, finished: i64, released: i64, now_ms: i64) {
        let (records, time_ms) = (finished.min(self.outstanding), now_ms - self.busy_since_ms);
        if records > 0 {
            self.latest = Work { records, time_ms };
            self.history.records = self.history.records.saturating_add(records);
            self.history.time_ms += time_ms;
            if self.outstanding == 1 {
                let before_ms = self.single_record_ms.unwrap_or(time_ms);
                self.single_record_ms = Some(before_ms.midpoint(time_ms));
            }
        }
        if finished > 0 || released > 0 {
            self.outstanding = (self.outstanding - records).saturating_sub(released).max(0);
            self.busy_since_ms = now_ms;
        }
    }

    pub(super) fn limit(&mut self, lock_ms: i64) -> FetchLimit {
        while self.history.time_ms > lock_ms && self.history.records > 1 {
            let records = self.history.records / 2;
            let time_ms = self.history.time_ms.saturating_mul(records) / self.history.records;
            self.history = Work { records, time_ms };
        }
        let records_in = |time_ms| {
            let by_speed = self.history.records_in(time_ms);
            let by_speed = by_speed.min(self.latest.records_in(time_ms));
            by_speed.clamp(1, self.history.records.saturating_add(1))
        };
        let max_ms = lock_ms / LOCK_DIVISOR;
        let probe_ms = self.single_record_ms.unwrap_or(0) * SINGLE_RECORD_PERCENT / 100;
        FetchLimit {
            preferred: records_in(TARGET_MS.max(probe_ms).min(max_ms)),
            max: records_in(max_ms),
        }
    }

    /// The longest wait of an empty fetch, if the worker holds records. Clients cannot acknowledge while their fetch waits, and
    /// franz-go sends its next fetch before it processes the last one.
    pub(super) fn max_wait_ms(&self, now_ms: i64) -> Option<i64> {
        let wait_ms = (now_ms - self.busy_since_ms) / 8;
        (self.outstanding > 0).then(|| wait_ms.clamp(HOLDING_WAIT_MS.0, HOLDING_WAIT_MS.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK_MS: i64 = 30_000;

    /// Runs fetches of at most 500 records. `time_ms` returns the time for a number of records. Returns their sizes.
    fn run(pace: &mut Pace, fetches: usize, time_ms: impl Fn(i64) -> i64) -> Vec<i64> {
        let fetch = |_| {
            let records = pace.limit(LOCK_MS).preferred.min(500);
            pace.record_delivery(records, 0);
            pace.record_acknowledgement(records, 0, time_ms(records));
            pace.check_locks(0);
            records
        };
        (0..fetches).map(fetch).collect()
    }

    #[test]
    fn the_fetches_of_a_fast_worker_double_from_one_record() {
        let sizes = run(&mut Pace::default(), 11, |_| 3);
        assert_eq!(sizes, [1, 2, 4, 8, 16, 32, 64, 128, 256, 500, 500]);
    }

    #[test]
    fn a_slow_worker_gets_little_work_but_a_batch_that_it_can_finish() {
        for (record_ms, preferred, max) in [(100, 5, 75), (1_000, 2, 7), (5_000, 1, 1)] {
            let mut pace = Pace::default();
            let sizes = run(&mut pace, 100, |records| records * record_ms);
            assert_eq!(sizes.into_iter().max(), Some(preferred));
            assert_eq!(pace.limit(LOCK_MS), FetchLimit { preferred, max });
        }
    }

    #[test]
    fn a_slow_worker_that_processes_records_concurrently_gets_large_fetches() {
        let sizes = run(&mut Pace::default(), 60, |records| 2_000 + records);
        assert_eq!(sizes.last(), Some(&500));
    }

    #[test]
    fn one_slow_fetch_shrinks_the_next_and_one_fast_record_does_not_grow_it() {
        let mut pace = Pace::default();
        run(&mut pace, 1_000, |_| 3);
        assert_eq!(run(&mut pace, 2, |records| records * 50), [500, 10]);
        let mut pace = Pace::default();
        run(&mut pace, 20, |_| 5_000);
        assert_eq!(run(&mut pace, 2, |_| 100), [1, 1]);
    }

    #[test]
    fn a_lost_lock_restarts_with_one_record_and_releases_prove_nothing() {
        let mut pace = Pace::default();
        run(&mut pace, 20, |_| 3);
        pace.record_delivery(500, 0);
        pace.check_locks(0);
        for _ in 0..5 {
            assert_eq!(pace.limit(LOCK_MS), FetchLimit::exactly(1));
            pace.record_delivery(1, 0);
            pace.record_acknowledgement(0, 1, 1);
        }
    }
}
