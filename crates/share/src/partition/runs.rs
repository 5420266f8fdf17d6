//! Runs: consecutive offsets in the same state, kept as one entry.
//!
//! A batch that a consumer acquires and acknowledges as a whole is always one run. A run is split only when
//! a part of it changes, and adjacent runs are joined when they are equal again. *Runs do not overlap, and
//! there are no gaps between them.*

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state::Cause;

/// An acquisition lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    /// When it expires, by the monotonic clock.
    pub(super) until_ms: i64,
}

/// The end of a backoff by both clocks. The monotonic one decides, and the wall clock is for the next leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retry {
    pub(super) monotonic_ms: i64,
    pub(super) wall_ms: i64,
}

/// The state that records get when it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// They can be acquired again, after the backoff if there is one.
    Available(Option<Retry>),
    /// They wait for their dead letters.
    Archiving(Cause),
    /// They are finished.
    Done,
    /// They are finished without having been accepted, and get no dead letter.
    Discarded,
}

/// A change that takes effect when it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) to: Outcome,
    /// The write that stores it; `None` until one begins.
    pub(super) write: Option<u64>,
    /// The lock of the member that asked for it. That lock holds again if the write fails. Other changes are written again.
    pub(super) lock: Option<Lock>,
}

/// The time at which a waiting record becomes available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// The end of a backoff, by the monotonic clock.
    Backoff(i64),
    /// The time in the delay header, by the wall clock.
    Delay(i64),
}

/// The state of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunState {
    /// It can be acquired, unless an earlier record of its key is unfinished.
    Available,
    /// It is not due yet.
    Waiting(Due),
    /// A member has acquired it.
    Acquired(Lock),
    /// Its new state is not stored yet.
    Changing(Box<Change>),
    /// It waits for its dead letter.
    Archiving(Cause),
    /// It is finished.
    Done,
}

impl RunState {
    /// A change without a write yet.
    pub(super) fn changing(to: Outcome, lock: Option<Lock>) -> Self {
        let write = None;
        Self::Changing(Box::new(Change { to, write, lock }))
    }

    /// Whether it is finished as soon as its write succeeds.
    pub(super) fn is_finishing(&self) -> bool {
        matches!(self, Self::Changing(change) if matches!(change.to, Outcome::Done | Outcome::Discarded))
    }

    /// Whether it is finished or finishing.
    pub(super) fn is_complete(&self) -> bool {
        *self == Self::Done || self.is_finishing()
    }

    /// Whether it waits for its next delivery.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self, Self::Available | Self::Waiting(_))
    }
}

/// The numbers of offsets in some states.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) available: i64,
    pub(super) waiting: i64,
    /// Includes acknowledged offsets until their write ends.
    pub(super) locked: i64,
    pub(super) archiving: i64,
    /// See [`RunState::is_complete`].
    pub(super) complete: i64,
}

impl Tally {
    fn add(&mut self, state: &RunState, offsets: i64) {
        match state {
            RunState::Available => self.available += offsets,
            RunState::Waiting(_) => self.waiting += offsets,
            RunState::Acquired(_) => self.locked += offsets,
            RunState::Changing(change) if change.lock.is_some() => self.locked += offsets,
            RunState::Archiving(_) => self.archiving += offsets,
            RunState::Changing(_) | RunState::Done => {}
        }
        if state.is_complete() {
            self.complete += offsets;
        }
    }
}

/// The number of acquired offsets of each member that has any.
#[derive(Debug, Clone, Default)]
struct LockCounts(BTreeMap<Arc<str>, i64>);

impl LockCounts {
    fn add(&mut self, state: &RunState, offsets: i64) {
        let RunState::Acquired(lock) = state else {
            return;
        };
        match self.0.get_mut(&lock.member) {
            Some(count) if *count + offsets == 0 => drop(self.0.remove(&lock.member)),
            Some(count) => *count += offsets,
            None => drop(self.0.insert(lock.member.clone(), offsets)),
        }
    }
}

/// A run without its first offset, which is its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    /// Last offset, inclusive.
    pub(super) last: i64,
    pub(super) state: RunState,
    /// Delivery count; 0 if it is finished.
    pub(super) deliveries: u16,
    /// How many records were acquired together in the last delivery.
    pub(super) cohort: u32,
    /// Whether the last delivery may have ended without an acknowledgement, as it does when the member crashes.
    pub(super) is_suspect: bool,
}

impl Run {
    /// A run that was never delivered.
    pub(super) fn new(last: i64, state: RunState) -> Self {
        Self {
            last,
            state,
            deliveries: 0,
            cohort: 0,
            is_suspect: false,
        }
    }

    fn is_like(&self, other: &Self) -> bool {
        self.deliveries == other.deliveries
            && self.cohort == other.cohort
            && self.is_suspect == other.is_suspect
            && self.state == other.state
    }

    /// Marks it as finished. Clears the other fields, so that it can be joined with its neighbours.
    pub(super) fn finish(&mut self) {
        self.state = RunState::Done;
        self.deliveries = 0;
        self.cohort = 0;
        self.is_suspect = false;
    }
}

/// The runs of a partition by their first offsets.
#[derive(Debug, Clone, Default)]
pub(super) struct Runs {
    map: BTreeMap<i64, Run>,
    tally: Tally,
    lock_counts: LockCounts,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Run)> {
        self.map.iter().map(|(&first, run)| (first, run))
    }

    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    /// Number of offsets that a member has acquired and not acknowledged.
    pub(super) fn held_by(&self, member: &str) -> i64 {
        self.lock_counts.0.get(member).copied().unwrap_or(0)
    }

    /// The run that contains `offset`, with its first offset.
    pub(super) fn at(&self, offset: i64) -> Option<(i64, &Run)> {
        let (&first, run) = self.map.range(..=offset).next_back()?;
        (run.last >= offset).then_some((first, run))
    }

    fn holder(&self, offset: i64) -> Option<i64> {
        self.at(offset).map(|(first, _)| first)
    }

    /// All runs that overlap `first..=last`, unsplit.
    pub(super) fn touching(&self, first: i64, last: i64) -> impl Iterator<Item = (i64, &Run)> {
        let from = self.holder(first).unwrap_or(first);
        let range = (first <= last).then(|| self.map.range(from..=last));
        range
            .into_iter()
            .flatten()
            .map(|(&first, run)| (first, run))
    }

    /// The parts of `first..=last` whose state is wanted.
    pub(super) fn find(
        &self,
        first: i64,
        last: i64,
        is_wanted: impl Fn(&RunState) -> bool,
    ) -> Vec<(i64, i64)> {
        let all = self.touching(first, last);
        let found = all.filter(|(_, run)| is_wanted(&run.state));
        found
            .map(|(at, run)| (at.max(first), run.last.min(last)))
            .collect()
    }

    /// Appends a run. One without offsets is ignored.
    pub(super) fn push(&mut self, first: i64, run: Run) {
        if run.last < first {
            return;
        }
        let last = run.last;
        self.tally.add(&run.state, last - first + 1);
        self.lock_counts.add(&run.state, last - first + 1);
        self.map.insert(first, run);
        self.join(first, last);
    }

    /// Changes all offsets in `first..=last`, splits runs at both ends, and joins equal ones afterwards.
    pub(super) fn update(&mut self, first: i64, last: i64, mut change: impl FnMut(i64, &mut Run)) {
        if first > last {
            return;
        }
        self.split(first);
        if let Some(next) = last.checked_add(1) {
            self.split(next);
        }
        for (&at, run) in self.map.range_mut(first..=last) {
            let offsets = run.last - at + 1;
            self.tally.add(&run.state, -offsets);
            self.lock_counts.add(&run.state, -offsets);
            change(at, run);
            self.tally.add(&run.state, offsets);
            self.lock_counts.add(&run.state, offsets);
        }
        self.join(first, last);
    }

    /// Splits the run that contains `offset`, so that one begins there.
    fn split(&mut self, offset: i64) {
        let Some(first) = self.holder(offset).filter(|first| *first < offset) else {
            return;
        };
        if let Some(run) = self.map.get_mut(&first) {
            let behind = run.clone();
            run.last = offset - 1;
            self.map.insert(offset, behind);
        }
    }

    /// Joins equal neighbours, from the run before `first` to the one after `last`.
    fn join(&mut self, first: i64, last: i64) {
        let before = self.map.range(..first).next_back().map(|(&at, _)| at);
        let mut at = before.unwrap_or(first);
        while at <= last {
            let next = self.map.range(at + 1..).next();
            let Some((&next, behind)) = next else { return };
            match self.map.get(&at) {
                Some(run) if run.last + 1 == next && run.is_like(behind) => {
                    let end = behind.last;
                    self.map.remove(&next);
                    if let Some(run) = self.map.get_mut(&at) {
                        run.last = end;
                    }
                }
                _ => at = next,
            }
        }
    }

    /// Removes the first run if it is finished, and returns the offset behind it.
    pub(super) fn pop_done(&mut self) -> Option<i64> {
        let entry = self.map.first_entry()?;
        if entry.get().state != RunState::Done {
            return None;
        }
        let (first, run) = entry.remove_entry();
        self.tally.add(&run.state, first - run.last - 1);
        Some(run.last + 1)
    }
}
