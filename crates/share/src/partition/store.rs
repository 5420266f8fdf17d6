//! The writes that commit the changes of a share-partition.
//!
//! *A change takes effect only when its write has succeeded.* A write that is reported as failed may still be stored. That is safe:
//! this leader then treats a finished record as unfinished, and never the other way round.

use std::collections::{HashMap, VecDeque};

use dlog_coordination::Time;
use dlog_disk::planted::{Fault, is_planted};

use super::runs::{Due, Outcome, Run, RunState};
use super::{SharePartition, StateWrite};
use crate::state::{Delivered, DeliveryState, StateBatch, combine};

/// Pause before a failed write is repeated, in ms.
const RETRY_PAUSE_MS: i64 = 200;

/// The most ranges in a write that no member has asked for.
const MAX_RANGES: usize = 5_000;

/// The changes that are not committed.
#[derive(Debug, Clone, Default)]
pub(super) struct Writes {
    /// Ranges with changes that no write has yet.
    unwritten: VecDeque<(i64, i64)>,
    /// The ranges of each write without a result.
    open: HashMap<u64, Vec<(i64, i64)>>,
    last_number: u64,
    /// The end of the pause after a failure, by the monotonic clock.
    paused_until_ms: i64,
}

impl Writes {
    pub(super) fn retry_at_ms(&self) -> Option<i64> {
        (!self.unwritten.is_empty()).then_some(self.paused_until_ms)
    }
}

impl SharePartition {
    /// Begins a change that no member waits for. [`next_write`](Self::next_write) has it.
    pub(super) fn begin_change(&mut self, first: i64, last: i64, to: impl Fn(&mut Run) -> Outcome) {
        self.change(first, last, |run| {
            run.state = RunState::changing(to(run), None);
        });
        self.writes.unwritten.push_back((first, last));
    }

    /// Returns the next write with its number. Call it after each step until it returns `None`, and report each result to
    /// [`persisted`](Self::persisted).
    pub fn next_write(&mut self, time: Time) -> Option<(u64, StateWrite)> {
        let writes = &mut self.writes;
        if writes.retry_at_ms()? > time.monotonic_ms {
            return None;
        }
        let count = writes.unwritten.len().min(MAX_RANGES);
        let ranges = writes.unwritten.drain(..count).collect();
        self.begin_write(ranges)
    }

    /// Whether a change or a dead letter is not committed yet.
    pub fn has_work(&self) -> bool {
        !self.writes.unwritten.is_empty() || !self.writes.open.is_empty() || self.has_letters()
    }

    /// Puts the changes in these ranges into a write.
    pub(super) fn begin_write(&mut self, ranges: Vec<(i64, i64)>) -> Option<(u64, StateWrite)> {
        let (number, mut batches) = (self.writes.last_number + 1, Vec::new());
        for &(first, last) in &ranges {
            self.runs.update(first, last, |first, run| {
                if let RunState::Changing(change) = &mut run.state
                    && change.write.is_none()
                {
                    change.write = Some(number);
                    batches.push(StateBatch {
                        first,
                        last: run.last,
                        delivered: stored_as(change.to, run.deliveries),
                    });
                }
            });
        }
        if batches.is_empty() {
            return None;
        }
        batches.iter_mut().for_each(|batch| self.cover_gaps(batch));
        self.writes.last_number = number;
        self.writes.open.insert(number, ranges);
        let complete = self.runs.iter().take_while(|it| it.1.state.is_complete());
        let start_offset = complete.last().map_or(self.start, |(_, run)| run.last + 1);
        let complete = self.runs.tally().complete - (start_offset - self.start);
        let write = StateWrite {
            start_offset,
            delivery_complete_count: i32::try_from(complete).unwrap_or(i32::MAX),
            batches: combine(&[], &batches, start_offset),
        };
        Some((number, write))
    }

    /// Extends a finished batch over its finished neighbours. Those include gaps, which would keep stored batches from merging.
    fn cover_gaps(&self, batch: &mut StateBatch) {
        if batch.delivered != Delivered::FINISHED || is_planted(Fault::UnstoredGaps) {
            return;
        }
        let done_at = |offset| {
            let found = self.runs.at(offset);
            found.filter(|(_, run)| run.state.is_complete())
        };
        batch.first = done_at(batch.first - 1).map_or(batch.first, |(first, _)| first);
        batch.last = done_at(batch.last + 1).map_or(batch.last, |(_, run)| run.last);
    }

    /// Applies the result of a write.
    pub fn persisted(&mut self, number: u64, is_stored: bool, time: Time) {
        let is_of_write =
            |state: &RunState| matches!(state, RunState::Changing(it) if it.write == Some(number));
        for (first, last) in self.writes.open.remove(&number).unwrap_or_default() {
            for (first, last) in self.runs.find(first, last, is_of_write) {
                if is_stored {
                    self.count_discarded(first, last);
                }
                let mut is_repeated = false;
                self.change(first, last, |run| {
                    if is_stored {
                        commit(run);
                    } else {
                        is_repeated = undo(run);
                    }
                });
                if is_repeated {
                    self.writes.unwritten.push_back((first, last));
                    self.writes.paused_until_ms = time.monotonic_ms + RETRY_PAUSE_MS;
                }
            }
        }
        self.advance();
    }

    fn count_discarded(&mut self, first: i64, last: i64) {
        let is_discarded = |state: &RunState| matches!(state, RunState::Changing(it) if it.to == Outcome::Discarded);
        for (first, last) in self.runs.find(first, last, is_discarded) {
            self.events.discarded += last - first + 1;
        }
    }
}

fn stored_as(outcome: Outcome, deliveries: u16) -> Delivered {
    match outcome {
        Outcome::Available(retry) => Delivered {
            retry_at_ms: retry.map(|it| it.wall_ms),
            ..Delivered::new(DeliveryState::Available, deliveries)
        },
        Outcome::Archiving(cause) => Delivered::new(DeliveryState::Archiving(cause), deliveries),
        Outcome::Done | Outcome::Discarded => Delivered::FINISHED,
    }
}

fn commit(run: &mut Run) {
    let RunState::Changing(change) = &run.state else {
        return;
    };
    run.state = match change.to {
        Outcome::Available(None) => RunState::Available,
        Outcome::Available(Some(retry)) => RunState::Waiting(Due::Backoff(retry.monotonic_ms)),
        Outcome::Archiving(cause) => RunState::Archiving(cause),
        Outcome::Done | Outcome::Discarded => return run.finish(),
    };
}

/// Takes a change out of its failed write. Returns whether it needs another write.
fn undo(run: &mut Run) -> bool {
    let RunState::Changing(change) = &mut run.state else {
        return false;
    };
    change.write = None;
    let Some(lock) = change.lock.take() else {
        return true;
    };
    run.state = RunState::Acquired(lock);
    false
}
