//! The ends of deliveries without an acceptance: releases, expired locks and lost sessions.

use dlog_coordination::Time;
use dlog_storage::planted::{Fault, is_planted};

use super::SharePartition;
use super::rules::Rules;
use super::runs::{Outcome, Retry, Run, RunState};
use crate::state::Cause;

/// The outcome of a record that the group gives up.
pub(super) fn given_up(cause: Cause, rules: &Rules) -> Outcome {
    if rules.has_dead_letters {
        Outcome::Archiving(cause)
    } else {
        Outcome::Done
    }
}

/// The outcome of a record that was not processed. A backoff begins at `failed_at`, if that is given.
pub(super) fn after_release(run: &Run, rules: &Rules, failed_at: Option<Time>) -> Outcome {
    if run.deliveries >= rules.limits.max_deliveries {
        return given_up(Cause::DeliveryLimit, rules);
    }
    let pause_ms = rules.backoff_after(run.deliveries);
    let retry = |time: Time| Retry {
        monotonic_ms: time.monotonic_ms.saturating_add(pause_ms),
        wall_ms: time.wall_ms.saturating_add(pause_ms),
    };
    Outcome::Available(failed_at.filter(|_| pause_ms > 0).map(retry))
}

impl SharePartition {
    /// Releases all records that `member` has acquired. `lost_at` is the time at which its connection was lost. After an orderly
    /// close it is `None`, and the records get no backoff.
    pub fn release_member(&mut self, member: &str, rules: &Rules, lost_at: Option<Time>) {
        if let Some(index) = &mut self.index {
            index.members.remove(member);
        }
        if self.runs.tally().locked == 0 {
            return;
        }
        let is_held =
            |state: &RunState| matches!(state, RunState::Acquired(it) if *it.member == *member);
        for (first, last) in self.runs.find(self.start, self.next - 1, is_held) {
            self.begin_change(first, last, |run| after_release(run, rules, lost_at));
        }
    }

    /// Releases the records whose acquisition lock has expired.
    pub(super) fn expire(&mut self, rules: &Rules, time: Time) {
        if self.earliest_lock_ms > time.monotonic_ms {
            return;
        }
        let mut expired = Vec::new();
        self.earliest_lock_ms = i64::MAX;
        for (first, run) in self.runs.iter() {
            match &run.state {
                RunState::Acquired(lock) if lock.until_ms <= time.monotonic_ms => {
                    let outcome = after_release(run, rules, Some(time));
                    expired.push((first, run.last, outcome));
                }
                RunState::Acquired(lock) => {
                    self.earliest_lock_ms = self.earliest_lock_ms.min(lock.until_ms);
                }
                _ => {}
            }
        }
        for (first, last, outcome) in expired {
            if is_planted(Fault::UnstoredExpiry) && !matches!(outcome, Outcome::Available(_)) {
                self.change(first, last, Run::finish);
            } else {
                self.begin_change(first, last, |_| outcome);
            }
        }
    }
}
