//! The times at which waiting records become available.
//!
//! A clock jump does not change a running backoff. A new leader continues the backoff by its own wall clock, and retries
//! immediately if that clock is behind by more than the whole backoff. Lower settings also apply to records that already wait.
//! An orderly close of a consumer starts no backoff, and a delay uses neither a lock nor a delivery attempt.
//!
//! A new leader caps the remaining wait at one full backoff. It ignores a stored time more than two backoffs ahead, because every
//! load would restart that backoff.

use std::collections::BTreeSet;

use dlog_coordination::Time;

use super::SharePartition;
use super::rules::Rules;
use super::runs::{Due, RunState};

/// The longest time between two readings of the wall clock while a delay runs, in ms. That clock may jump.
const CLOCK_CHECK_MS: i64 = 1_000;

/// A time, and the first and the last offset that wait for it.
type Timer = (i64, i64, i64);

/// The timers of all waiting runs. A timer of deleted records stays until [`SharePartition::tick`] removes it.
#[derive(Debug, Clone, Default)]
pub(super) struct Timers {
    /// By the monotonic clock.
    backoffs: BTreeSet<Timer>,
    /// By the wall clock.
    delays: BTreeSet<Timer>,
}

impl Timers {
    pub(super) fn insert(&mut self, due: Due, first: i64, last: i64) {
        match due {
            Due::Backoff(at_ms) => self.backoffs.insert((at_ms, first, last)),
            Due::Delay(at_ms) => self.delays.insert((at_ms, first, last)),
        };
    }

    fn pop_due(&mut self, time: Time) -> Option<(Due, i64, i64)> {
        let pop = |timers: &mut BTreeSet<Timer>, now_ms: i64, due: fn(i64) -> Due| {
            timers.first().filter(|timer| timer.0 <= now_ms)?;
            let (at_ms, first, last) = timers.pop_first()?;
            Some((due(at_ms), first, last))
        };
        pop(&mut self.backoffs, time.monotonic_ms, Due::Backoff)
            .or_else(|| pop(&mut self.delays, time.wall_ms, Due::Delay))
    }

    fn next_deadline_ms(&self, time: Time) -> Option<i64> {
        let delay = self.delays.first().map(|timer| {
            let left_ms = timer.0.saturating_sub(time.wall_ms).min(CLOCK_CHECK_MS);
            time.monotonic_ms.saturating_add(left_ms)
        });
        let backoff = self.backoffs.first().map(|timer| timer.0);
        backoff.into_iter().chain(delay).min()
    }
}

impl SharePartition {
    /// The time of the next [`tick`](Self::tick), by the monotonic clock.
    pub fn next_deadline_ms(&self, time: Time) -> Option<i64> {
        let lock = Some(self.earliest_lock_ms).filter(|at_ms| *at_ms != i64::MAX);
        let others = [
            self.timers.next_deadline_ms(time),
            self.writes.retry_at_ms(),
        ];
        others.into_iter().chain([lock]).flatten().min()
    }

    /// Ends the locks, backoffs and delays whose time is over. Returns whether records became available.
    pub fn tick(&mut self, rules: &Rules, time: Time) -> bool {
        self.expire(rules, time);
        let before = self.runs.tally().available;
        while let Some((due, first, last)) = self.timers.pop_due(time) {
            let is_due = |state: &RunState| *state == RunState::Waiting(due);
            for (first, last) in self.runs.find(first, last, is_due) {
                self.change(first, last, |run| run.state = RunState::Available);
            }
        }
        self.drop_stale_timers();
        self.runs.tally().available > before
    }

    /// Removes the timers of deleted records when they are the majority.
    fn drop_stale_timers(&mut self) {
        let Timers { backoffs, delays } = &mut self.timers;
        if (backoffs.len() + delays.len()) as i64 <= self.runs.tally().waiting.saturating_mul(2) {
            return;
        }
        let is_used = |&(_, first, last): &Timer| {
            let mut runs = self.runs.touching(first, last);
            runs.any(|(_, run)| matches!(run.state, RunState::Waiting(_)))
        };
        backoffs.retain(is_used);
        delays.retain(is_used);
    }

    /// The first offsets of the waiting runs that are due within `ahead_ms`.
    pub fn due_soon(&self, time: Time, ahead_ms: i64) -> impl Iterator<Item = i64> {
        let until = |now_ms: i64| ..(now_ms.saturating_add(ahead_ms), i64::MAX, i64::MAX);
        let backoffs = self.timers.backoffs.range(until(time.monotonic_ms));
        let delays = self.timers.delays.range(until(time.wall_ms));
        backoffs.chain(delays).map(|timer| timer.1)
    }
}
