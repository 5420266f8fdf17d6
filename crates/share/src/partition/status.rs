//! The figures of a share-partition, for metrics and operators.

use std::sync::Arc;

use dlog_coordination::Time;

use super::SharePartition;
use super::rules::Rules;
use super::runs::{Due, RunState};
use super::scan::FREE_PARTS;

/// The unfinished records in the window, by their state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WindowCounts {
    /// All of them.
    pub unfinished: i64,
    /// Members hold them.
    pub locked: i64,
    /// Their backoff or delay has not ended.
    pub not_due: i64,
    /// They wait for an earlier record of their key.
    pub behind_key: i64,
    /// They wait for their dead letters.
    pub letters: i64,
    /// Whether the window is too full for the next read of later records.
    pub is_full: bool,
}

/// The numbers of records that something has happened to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Events {
    /// Retention or compaction deleted them before they were finished.
    pub deleted: i64,
    /// Their locks expired.
    pub expired_locks: i64,
    /// They were delivered again.
    pub redeliveries: i64,
    /// Their dead letters were written. The writer of the dead letters counts them.
    pub dead_letters: i64,
    /// They were given up without a dead letter.
    pub discarded: i64,
}

impl std::ops::AddAssign for Events {
    fn add_assign(&mut self, other: Self) {
        self.deleted = self.deleted.saturating_add(other.deleted);
        self.expired_locks = self.expired_locks.saturating_add(other.expired_locks);
        self.redeliveries = self.redeliveries.saturating_add(other.redeliveries);
        self.dead_letters = self.dead_letters.saturating_add(other.dead_letters);
        self.discarded = self.discarded.saturating_add(other.discarded);
    }
}

/// The reason why a record is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hold {
    /// No member has fetched it.
    Ready,
    /// This member holds it.
    Locked(Arc<str>),
    /// Its backoff ends in this time, in ms.
    Backoff(i64),
    /// Its delay ends in this time, in ms.
    Delay(i64),
    /// Its new state is not committed.
    Storing,
    /// Its dead letter is not written.
    Letter,
}

/// An unfinished record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfinished {
    /// Its offset.
    pub offset: i64,
    /// Its delivery count.
    pub deliveries: u16,
    /// The reason why it is not finished.
    pub hold: Hold,
    /// Number of records of its key that wait for it.
    pub behind: i64,
}

impl SharePartition {
    /// Counts the records in the window, in constant time.
    pub fn counts(&self, rules: &Rules) -> WindowCounts {
        let (tally, unfinished) = (self.runs.tally(), self.unfinished());
        let ordered = self.index.as_ref().filter(|index| index.is_ordered);
        // Available offsets that the scan has not reached are no records yet.
        let others = tally.locked + tally.waiting + tally.archiving;
        let available = tally.available.min(unfinished - others);
        WindowCounts {
            unfinished,
            locked: tally.locked,
            not_due: tally.waiting,
            behind_key: ordered.map_or(0, |index| (available - index.ready_count()).max(0)),
            letters: tally.archiving,
            is_full: match self.index {
                Some(_) => (rules.window - unfinished) * FREE_PARTS < rules.window,
                None => unfinished >= rules.window,
            },
        }
    }

    /// Number of records that members could fetch now from a log that ends before `log_end`. The offsets after the window count
    /// unless records that are not ready fill the window.
    pub fn ready_records(&self, rules: &Rules, log_end: i64) -> i64 {
        let (ready, unread_from) = match &self.index {
            Some(index) => (index.ready_count(), index.scanned.max(self.start)),
            None => (self.runs.tally().available, self.next),
        };
        let counts = self.counts(rules);
        let is_blocked = counts.is_full && (ready + counts.locked) * FREE_PARTS < counts.unfinished;
        if is_blocked {
            ready
        } else {
            ready + (log_end - unread_from).max(0)
        }
    }

    /// The first unfinished offset that waits for neither a backoff nor a delay. It may be the offset after the window.
    pub fn first_due(&self) -> i64 {
        let is_due =
            |state: &RunState| !state.is_complete() && !matches!(state, RunState::Waiting(_));
        let due = self.runs.iter().find(|(_, run)| is_due(&run.state));
        due.map_or(self.next, |(first, _)| first)
    }

    /// The record for which most others wait, or else the oldest one.
    pub fn blocker(&self, time: Time) -> Option<Unfinished> {
        let longest = self.index.as_ref().and_then(|index| index.longest_queue());
        let offset = longest.unwrap_or(self.start);
        let (_, run) = self.runs.at(offset)?;
        let left = |at_ms: i64, now_ms: i64| at_ms.saturating_sub(now_ms).max(0);
        let hold = match &run.state {
            RunState::Available => Hold::Ready,
            RunState::Waiting(Due::Backoff(at_ms)) => {
                Hold::Backoff(left(*at_ms, time.monotonic_ms))
            }
            RunState::Waiting(Due::Delay(at_ms)) => Hold::Delay(left(*at_ms, time.wall_ms)),
            RunState::Acquired(lock) => Hold::Locked(lock.member.clone()),
            RunState::Archiving(_) => Hold::Letter,
            RunState::Changing(_) | RunState::Done => Hold::Storing,
        };
        Some(Unfinished {
            offset,
            deliveries: run.deliveries,
            hold,
            behind: self.index.as_ref().map_or(0, |it| it.behind(offset)),
        })
    }
}
