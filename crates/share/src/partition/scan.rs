//! Fills the index with the records that the caller has decoded.
//!
//! *The scan passes all unfinished offsets in ascending order*, also after a change of the leader. So each queue has the earlier
//! records of its key.
//!
//! A delay header is read only when its record enters the window, and the last such header counts. A record that compaction
//! removes during its delay blocks its key until it is due, and may still be delivered. An undecodable batch is delivered whole,
//! after all earlier records and before all later ones.

use dlog_coordination::Time;

use super::acquire::Span;
use super::release::given_up;
use super::rules::Rules;
use super::runs::{Due, Outcome, Run, RunState};
use super::{Index, SharePartition};
use crate::state::Cause;

/// While records are ready, the scan waits until this part of the window is free. So it reads many records at once.
pub(super) const FREE_PARTS: i64 = 8;

/// The content of a record's delay header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// The record has no such header.
    None,
    /// The earliest delivery, Unix ms.
    Until(i64),
    /// The header is not a time.
    Invalid,
}

/// The facts about one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scanned {
    /// Its offset.
    pub offset: i64,
    /// The hash of its key; `None` for a null key.
    pub key: Option<u64>,
    /// Its delay header.
    pub delay: Delay,
}

/// The content of a batch.
#[derive(Debug, Clone, Copy)]
pub enum Content<'a> {
    /// These records, ascending. Its other offsets have none.
    Records(&'a [Scanned]),
    /// A marker, or records of an aborted transaction that the group leaves out.
    Skipped,
    /// Records that cannot be decoded.
    Unreadable,
}

/// The next read of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scan {
    /// The first offset.
    pub from: i64,
    /// Number of records that fit into the window.
    pub room: i64,
}

impl SharePartition {
    /// The next read of the scan, if one is due.
    pub fn next_scan(&mut self, rules: &Rules) -> Option<Scan> {
        let from = self.scan_position()?;
        let index = self.index.as_ref()?;
        let room = rules.window - index.len();
        let is_due = room * FREE_PARTS >= rules.window || (room > 0 && index.ready_count() == 0);
        is_due.then_some(Scan { from, room })
    }

    /// Moves the scan behind finished offsets, and returns its position. `None` while it waits for an unreadable batch.
    fn scan_position(&mut self) -> Option<i64> {
        let unreadable = self.index.as_ref()?.unreadable;
        if unreadable.is_some_and(|(first, last)| self.has_unfinished(first, last)) {
            return None;
        }
        let index = self.index.as_mut()?;
        index.unreadable = None;
        index.scanned = index.scanned.max(self.start);
        if let Some((_, run)) = self.runs.at(index.scanned)
            && run.state == RunState::Done
        {
            index.scanned = run.last + 1;
        }
        Some(index.scanned)
    }

    /// Adds a batch to the window, as far as it fits. The log has no records from `from` up to the batch. Returns whether the scan
    /// has passed the whole batch.
    pub fn admit(
        &mut self,
        (from, span): (i64, Span),
        content: Content<'_>,
        rules: &Rules,
        time: Time,
    ) -> bool {
        let Some(position) = self.scan_position().filter(|at| *at >= from) else {
            return false;
        };
        let last = span.last_offset.min(i64::MAX - 1);
        if position > last {
            return true;
        }
        let is_passed = self.pass_hole_before(span.base_offset)
            && match content {
                Content::Records(records) => {
                    let known = records.partition_point(|it| it.offset < position);
                    let mut records = records[known..].iter();
                    records.all(|it| self.admit_record(it, rules, time))
                        && self.pass_hole_before(last + 1)
                }
                Content::Skipped => self.pass_skipped(last),
                Content::Unreadable => self.stop_at_unreadable(last),
            };
        self.advance();
        is_passed
    }

    fn admit_record(&mut self, record: &Scanned, rules: &Rules, time: Time) -> bool {
        let offset = record.offset;
        if self.unfinished() >= rules.window || !self.pass_hole_before(offset) {
            return false;
        }
        self.extend(offset, RunState::Available);
        let Some(index) = &mut self.index else {
            return false;
        };
        index.push(offset, record.key);
        let is_new =
            |(_, run): (i64, &Run)| run.state == RunState::Available && run.deliveries == 0;
        let delay = match self.runs.at(offset) {
            Some(found) if is_new(found) => check_delay(record.delay, rules, time),
            _ => Ok(None),
        };
        match delay {
            Ok(Some(at_ms)) => self.change(offset, offset, |run| {
                run.state = RunState::Waiting(Due::Delay(at_ms));
            }),
            Err(cause) if rules.rejects_invalid_delays => {
                self.begin_change(offset, offset, |_| given_up(cause, rules));
            }
            Ok(None) | Err(_) => index.refresh(&self.runs, offset, offset),
        }
        true
    }

    /// Finishes the offsets from the position of the scan up to `end`, which have no records. Returns `false` if one of them may
    /// become available again: a member got it in a whole batch before the settings changed.
    fn pass_hole_before(&mut self, end: i64) -> bool {
        let first = self.index.as_ref().map_or(end, |index| index.scanned);
        if first >= end {
            return true;
        }
        let may_return = |state: &RunState| match state {
            RunState::Acquired(_) => true,
            RunState::Changing(change) => {
                change.lock.is_some() || matches!(change.to, Outcome::Available(_))
            }
            _ => false,
        };
        if !self.runs.find(first, end - 1, may_return).is_empty() {
            return false;
        }
        self.drop_deleted(first, end - 1);
        self.with_index(|index| index.pass_hole(first, end - 1));
        true
    }

    /// Each replica skips the same batches. So they need no write of their own, unless the window already has their offsets.
    fn pass_skipped(&mut self, last: i64) -> bool {
        let deleted = self.events.deleted;
        if !self.pass_hole_before(self.next.min(last + 1)) {
            return false;
        }
        self.events.deleted = deleted;
        self.extend(last, RunState::Done);
        self.with_index(|index| index.scanned = last + 1);
        true
    }

    /// The keys of the batch are unknown. So it is delivered after all earlier records, and before all later ones.
    fn stop_at_unreadable(&mut self, last: i64) -> bool {
        self.extend(last, RunState::Available);
        self.with_index(|index| {
            index.unreadable = Some((index.scanned, last));
            index.scanned = last + 1;
        });
        false
    }

    fn with_index(&mut self, change: impl FnOnce(&mut Index)) {
        if let Some(index) = &mut self.index {
            change(index);
        }
    }
}

/// Returns the time for which a new record waits, if it is not due.
fn check_delay(delay: Delay, rules: &Rules, time: Time) -> Result<Option<i64>, Cause> {
    match delay {
        Delay::None => Ok(None),
        Delay::Invalid => Err(Cause::InvalidDelay),
        Delay::Until(at_ms) if at_ms.saturating_sub(time.wall_ms) > rules.max_delay_ms => {
            Err(Cause::DistantDelay)
        }
        Delay::Until(at_ms) => Ok((at_ms > time.wall_ms).then_some(at_ms)),
    }
}
