//! A share-partition (KIP-932): the delivery states of one partition's records in one share group.
//!
//! The *window* has the offsets from `start` (Kafka's SPSO) up to but not including `next`. Before `start` all records are finished;
//! from `next` on none was delivered yet. A record is *finished* when its acceptance or its state archived is committed.
//!
//! | module | job |
//! |---|---|
//! | `runs` | the states of the offsets in the window |
//! | `acquire` | delivers whole batches |
//! | `scan`, `index`, `pick` | learn single records, order them by key, and deliver them |
//! | `acknowledge`, `release` | end a delivery |
//! | `timers` | backoffs and delays |
//! | `letters` | records that wait for a dead letter |
//! | `store` | the writes that commit all changes |
//! | `status` | figures for operators |
//!
//! *No record leaves a lock before its new state is committed.* *Offsets without a record for consumers (removed by compaction, an
//! end marker, part of an aborted transaction) are tracked like records until they are finished, so that no record is skipped.*

mod acknowledge;
mod acquire;
mod index;
mod letters;
mod pick;
mod release;
mod rules;
mod runs;
mod scan;
mod status;
mod store;
mod timers;

use dlog_coordination::Time;
use dlog_disk::planted::{Fault, is_planted};
use thiserror::Error;

use crate::state::{Delivered, DeliveryState, StateBatch};
pub use acknowledge::{
    AcknowledgeError, AcknowledgeKind, AcknowledgementBatch, check_acknowledgements,
};
pub use acquire::{Acquire, AcquireMode, Acquired, Span};
use index::Index;
pub use letters::Letters;
pub use pick::Offer;
pub use rules::{Reading, Rules, ShareLimits};
use runs::{Due, Outcome, Run, RunState, Runs};
pub use scan::{Content, Delay, Scan, Scanned};
pub use status::{Events, Hold, Unfinished, WindowCounts};
use store::Writes;
use timers::Timers;

/// A change of the state that must be stored by the share coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateWrite {
    /// The new start offset.
    pub start_offset: i64,
    /// Number of offsets from the start offset on that are finished (KIP-1226).
    pub delivery_complete_count: i32,
    /// Changed delivery states, ascending.
    pub batches: Vec<StateBatch>,
}

/// Why stored state is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LoadError {
    /// A batch begins before the start offset or before the end of the previous batch.
    #[error("the stored batch {first}..={last} begins before {expected}")]
    Overlaps {
        /// Its first offset.
        first: i64,
        /// Its last offset.
        last: i64,
        /// Lowest valid first offset.
        expected: i64,
    },
    /// A batch ends before it begins, or at the end of all offsets.
    #[error("the stored batch {first}..={last} has no offsets")]
    Empty {
        /// Its first offset.
        first: i64,
        /// Its last offset.
        last: i64,
    },
}

/// A share-partition; see the module.
#[derive(Debug, Clone)]
pub struct SharePartition {
    start: i64,
    /// The offset behind the window.
    next: i64,
    runs: Runs,
    /// `None` with [`Reading::Batches`].
    index: Option<Index>,
    timers: Timers,
    writes: Writes,
    /// No offset below this is available, so searches start here.
    search_from: i64,
    /// No offset below this waits for a delivery, because it was a start of the log.
    dropped_before: i64,
    /// No acquisition lock expires before this, by the monotonic clock.
    earliest_lock_ms: i64,
    /// The events that the caller has not taken yet.
    events: Events,
}

impl SharePartition {
    /// Restores a share-partition from stored state; `batches` must ascend. Offsets between the batches
    /// were acquired when the previous leader ended, and are available again.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn load(
        start_offset: i64,
        batches: &[StateBatch],
        (reading, rules): (Reading, &Rules),
        time: Time,
    ) -> Result<Self, LoadError> {
        let start = start_offset.max(0);
        let mut partition = Self {
            start,
            next: start,
            runs: Runs::default(),
            index: None,
            timers: Timers::default(),
            writes: Writes::default(),
            search_from: start,
            dropped_before: start,
            earliest_lock_ms: i64::MAX,
            events: Events::default(),
        };
        for batch in batches {
            let (first, last, expected) = (batch.first, batch.last, partition.next);
            if last < first || last == i64::MAX {
                return Err(LoadError::Empty { first, last });
            }
            if first < expected {
                return Err(LoadError::Overlaps {
                    first,
                    last,
                    expected,
                });
            }
            partition.extend(first - 1, RunState::Available);
            partition.runs.push(first, loaded(batch, rules, time));
            partition.next = last + 1;
        }
        partition.advance();
        partition.configure(reading, rules, time);
        if let Some(index) = &mut partition.index
            && is_planted(Fault::ScanFromEnd)
        {
            index.scanned = partition.next;
        }
        Ok(partition)
    }

    /// Applies new settings. Locks stay, the records are scanned again, and no backoff stays longer than a new one.
    pub fn configure(&mut self, reading: Reading, rules: &Rules, time: Time) {
        self.index = Index::new(reading, self.start);
        self.timers = Timers::default();
        let is_waiting = |state: &RunState| matches!(state, RunState::Waiting(_));
        for (first, last) in self.runs.find(self.start, self.next - 1, is_waiting) {
            self.change(first, last, |run| {
                let pause_ms = rules.backoff_after(run.deliveries);
                run.state = match run.state {
                    RunState::Waiting(Due::Backoff(at_ms)) if pause_ms > 0 => {
                        let latest_ms = time.monotonic_ms.saturating_add(pause_ms);
                        RunState::Waiting(Due::Backoff(at_ms.min(latest_ms)))
                    }
                    _ => RunState::Available,
                };
            });
        }
    }

    /// The share-partition start offset (SPSO): all records before it are finished.
    pub fn start_offset(&self) -> i64 {
        self.start
    }

    /// Number of offsets in the window, including finished ones behind an unfinished one.
    pub fn in_flight(&self) -> i64 {
        self.next - self.start
    }

    /// Whether an offset in `first..=last` is not finished.
    pub fn has_unfinished(&self, first: i64, last: i64) -> bool {
        let mut runs = self.runs.touching(first, last);
        last >= self.next || runs.any(|(_, run)| run.state != RunState::Done)
    }

    /// Finishes the offsets below the log start offset, because their records are deleted. Locks and dead letters take their course.
    pub fn raise_start(&mut self, log_start: i64) {
        if log_start <= self.start {
            return;
        }
        if log_start > self.dropped_before {
            self.finish_deleted(self.dropped_before.max(self.start), log_start - 1, true);
            self.dropped_before = log_start;
        }
        if let Some(index) = &mut self.index {
            index.pass_hole(index.scanned, log_start - 1);
        }
    }

    /// Finishes the offsets in `first..=last` that wait for a delivery, because the log has no records there. Another replica may
    /// still have the records, so the change is stored.
    pub fn drop_deleted(&mut self, first: i64, last: i64) {
        self.finish_deleted(first, last, false);
    }

    /// `counts_unread` says whether offsets that were never read count as deleted records. In a gap of the log they may never have
    /// had records.
    fn finish_deleted(&mut self, first: i64, last: i64, counts_unread: bool) {
        self.extend(last, RunState::Available);
        for (first, last) in self.runs.find(first, last, RunState::is_idle) {
            let is_delivered = self.runs.at(first).is_some_and(|it| it.1.deliveries > 0);
            let (scanned_records, first_unread) = match &self.index {
                Some(index) => (index.count_in(first, last), index.scanned.max(first)),
                None => (0, first),
            };
            self.events.deleted += if is_delivered {
                last - first + 1
            } else if counts_unread {
                scanned_records + (last + 1 - first_unread).max(0)
            } else {
                scanned_records
            };
            self.begin_change(first, last, |_| Outcome::Done);
        }
    }

    /// Returns the number of unfinished records that were deleted since the last call of this method or of
    /// [`take_events`](Self::take_events).
    pub fn take_deleted(&mut self) -> i64 {
        std::mem::take(&mut self.events.deleted)
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Events {
        std::mem::take(&mut self.events)
    }

    fn count_delivery(&mut self, first: i64, last: i64, delivery_count: u16) {
        if delivery_count > 1 {
            self.events.redeliveries += last - first + 1;
        }
    }

    /// Extends the window up to `last`, if it ends before that.
    fn extend(&mut self, last: i64, state: RunState) {
        if last >= self.next {
            self.search_from = self.search_from.min(self.next);
            self.runs.push(self.next, Run::new(last, state));
            self.next = last + 1;
        }
    }

    /// Changes the runs in `first..=last`. *All changes of a state pass here*, so that the timers and the index follow them.
    fn change(&mut self, first: i64, last: i64, mut change: impl FnMut(&mut Run)) {
        self.runs.update(first, last, |at, run| {
            change(run);
            if run.state.is_idle() {
                self.dropped_before = self.dropped_before.min(at);
            }
            match &run.state {
                RunState::Available => self.search_from = self.search_from.min(at),
                RunState::Waiting(due) => self.timers.insert(*due, at, run.last),
                RunState::Acquired(lock) => {
                    self.earliest_lock_ms = self.earliest_lock_ms.min(lock.until_ms);
                }
                RunState::Changing(_) | RunState::Archiving(_) | RunState::Done => {}
            }
        });
        if let Some(index) = &mut self.index {
            index.refresh(&self.runs, first, last);
        }
    }

    /// Moves the start offset behind finished offsets.
    fn advance(&mut self) {
        while let Some(behind) = self.runs.pop_done() {
            self.start = behind;
        }
        if self.runs.is_empty() {
            self.timers = Timers::default();
        }
    }

    /// Number of further offsets that may be locked.
    pub fn free_locks(&self, rules: &Rules) -> i64 {
        rules.limits.max_in_flight - self.runs.tally().locked
    }

    /// Number of unfinished records in the window.
    fn unfinished(&self) -> i64 {
        match &self.index {
            Some(index) => index.len(),
            None => self.in_flight() - self.runs.tally().complete,
        }
    }
}

/// The run of a stored batch.
fn loaded(batch: &StateBatch, rules: &Rules, time: Time) -> Run {
    let Delivered {
        count,
        state,
        retry_at_ms,
    } = batch.delivered;
    let left_ms = retry_at_ms.map_or(0, |at_ms| at_ms.saturating_sub(time.wall_ms));
    // A much later end comes from a wrong clock, or from a higher setting. Each load would begin that backoff again.
    let max_left_ms = rules.backoff_after(count).saturating_mul(2);
    let state = match state {
        DeliveryState::Available if (1..=max_left_ms).contains(&left_ms) => {
            RunState::Waiting(Due::Backoff(time.monotonic_ms.saturating_add(left_ms)))
        }
        DeliveryState::Available => RunState::Available,
        DeliveryState::Archiving(cause) if !is_planted(Fault::ArchivingLoadedAsArchived) => {
            RunState::Archiving(cause)
        }
        _ => return Run::new(batch.last, RunState::Done),
    };
    Run {
        last: batch.last,
        state,
        deliveries: count,
        cohort: u32::try_from(batch.last - batch.first + 1).unwrap_or(u32::MAX),
        // The stored state does not say how the last delivery ended.
        is_suspect: count > 0,
    }
}
