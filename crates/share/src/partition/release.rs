//! The ends of deliveries without an acceptance: releases, expired locks and lost sessions.
//!
//! A member that crashes or hangs loses all its records, and any of them may be the cause. So such a failure uses up a record's
//! last attempt only if that attempt was [isolated](needs_isolation). Otherwise the last attempt is repeated in isolation.

use dlog_coordination::Time;
use dlog_disk::planted::{Fault, is_planted};

use super::SharePartition;
use super::rules::{Rules, ShareLimits};
use super::runs::{Outcome, Retry, Run, RunState};
use crate::state::Cause;

/// The outcome of a record that the group gives up.
pub(super) fn given_up(cause: Cause, rules: &Rules) -> Outcome {
    if rules.has_dead_letters {
        Outcome::Archiving(cause)
    } else {
        Outcome::Discarded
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

/// Whether the next delivery of a run is its last attempt, and follows one that ended without an acknowledgement. The member must
/// then hold no other record.
pub(super) fn needs_isolation(run: &Run, limits: &ShareLimits) -> bool {
    run.is_suspect && run.deliveries.saturating_add(1) >= limits.max_deliveries
}

/// The outcome of a record whose member has not acknowledged it. With a limit of one delivery, no attempt is repeated.
fn after_loss(run: &mut Run, rules: &Rules, failed_at: Option<Time>) -> Outcome {
    let max_deliveries = rules.limits.max_deliveries;
    if !run.is_suspect && max_deliveries > 1 {
        run.deliveries = run.deliveries.min(max_deliveries - 1);
    }
    run.is_suspect = true;
    after_release(run, rules, failed_at)
}

impl SharePartition {
    /// Number of offsets that `member` has acquired and not acknowledged.
    pub fn held_by(&self, member: &str) -> i64 {
        self.runs.held_by(member)
    }

    /// The next record to deliver, if its last attempt must be isolated. The caller must deliver it only to a member that holds no
    /// other record, and must give that member no other record until the attempt ends.
    pub fn next_isolated(&mut self, rules: &Rules) -> Option<i64> {
        if self.runs.tally().available == 0 {
            return None;
        }
        let ready = self.ready(0).next();
        let offset = ready.or_else(|| self.next_fetch_offset(rules))?;
        let (_, run) = self.runs.at(offset)?;
        needs_isolation(run, &rules.limits).then_some(offset)
    }

    /// Releases all records that `member` has acquired. `lost_at` is the time at which its connection was lost. After an orderly
    /// close it is `None`, and the records get no backoff.
    pub fn release_member(&mut self, member: &str, rules: &Rules, lost_at: Option<Time>) {
        if let Some(index) = &mut self.index {
            index.members.remove(member);
        }
        if self.held_by(member) == 0 {
            return;
        }
        let is_held =
            |state: &RunState| matches!(state, RunState::Acquired(it) if *it.member == *member);
        for (first, last) in self.runs.find(self.start, self.next - 1, is_held) {
            self.begin_change(first, last, |run| after_loss(run, rules, lost_at));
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
                    let outcome = after_loss(&mut run.clone(), rules, Some(time));
                    expired.push((first, run.last, outcome));
                }
                RunState::Acquired(lock) => {
                    self.earliest_lock_ms = self.earliest_lock_ms.min(lock.until_ms);
                }
                _ => {}
            }
        }
        for (first, last, outcome) in expired {
            self.events.expired_locks += last - first + 1;
            if is_planted(Fault::UnstoredExpiry) && !matches!(outcome, Outcome::Available(_)) {
                self.change(first, last, Run::finish);
            } else {
                self.begin_change(first, last, |run| after_loss(run, rules, Some(time)));
            }
        }
    }
}
