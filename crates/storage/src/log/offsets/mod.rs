//! The published offsets of a log: the log end, the durable end, the high watermark and the last stable offset.
//!
//! They change under the `ends` lock. Every fetch takes that lock, so no I/O happens under it. The log end, the durable end and
//! the high watermark also have copies that are readable without the lock.
//!
//! Invariants:
//! - `synced ≤ durable end ≤ log end`.
//! - Only a truncation lowers the log end, the durable end or the high watermark of a replicated log.
//! - The copies equal the locked offsets whenever the lock is free.

mod commit;
mod entry_buffer;
mod flush;
mod places;
mod recent_appends;
mod stable;
mod truncations;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicI64, AtomicU64};

use parking_lot::{Mutex, MutexGuard};

pub(super) use entry_buffer::{Enrolled, EntryRequest};
pub(super) use flush::FlushPoint;
pub(super) use places::BatchPlace;

use super::context::LogContext;
use super::outgoing::Outgoing;
use crate::error::{Result, StorageError};
use crate::position::LogPosition;
use crate::producer_state::Completed;
use commit::CommitMark;
use recent_appends::RecentAppends;
use stable::PendingMarker;
use truncations::Truncations;

/// The committed offset of a log without replicas.
const NOT_REPLICATED: i64 = i64::MIN;

/// The state that the `ends` lock guards.
#[derive(Debug)]
pub(super) struct LogEnds {
    end: LogPosition,
    durable: LogPosition,
    /// The end of the bytes that are synced in their segments, at most `durable`. `None` from an undone write to the next sync.
    synced: Option<LogPosition>,
    /// Number of undone writes so far.
    undos: u64,
    /// The buffer for the journal, while the log uses a stream id.
    enrolled: Option<Box<Enrolled>>,
    /// Number of truncations so far.
    truncations: u64,
    recent_truncations: Truncations,
    recent_appends: RecentAppends,
    /// First record of the earliest open transaction.
    first_open: Option<LogPosition>,
    /// Transactions whose end marker is not acknowledged, by first offset.
    pending_markers: BTreeMap<i64, PendingMarker>,
    /// How far the log is committed, if it has replicas.
    commit: Option<CommitMark>,
}

impl LogEnds {
    pub(super) fn end(&self) -> LogPosition {
        self.end
    }

    pub(super) fn durable(&self) -> LogPosition {
        self.durable
    }

    /// Number of truncations so far.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations
    }

    pub(super) fn recent_appends(&self) -> RecentAppends {
        self.recent_appends
    }

    /// Notes the time of an append, before [`Self::advance_end`] publishes it.
    pub(super) fn note_append_time(&mut self, now_ms: i64) {
        self.recent_appends.note(self.end.offset, now_ms);
    }

    /// Moves the log end to `end`, after a roll or after `frames` were stored. `completed` are the transactions that the frames
    /// end, and `first_open` is the start of the earliest one that is still open. The frames are copied for the journal only with
    /// `may_journal`. Returns whether the next flush can be journaled.
    pub(super) fn advance_end(
        &mut self,
        end: LogPosition,
        frames: &[Outgoing],
        completed: &[Completed],
        first_open: Option<LogPosition>,
        may_journal: bool,
    ) -> bool {
        self.buffer(if may_journal { frames } else { &[] });
        // Without the markers, the last stable offset would pass these transactions before their markers are durable.
        for ended in completed {
            self.note_marker(ended);
        }
        self.first_open = first_open;
        self.end = end;
        let first = frames
            .first()
            .and_then(|frame| BatchPlace::of_appended(frame, end.segment));
        if let Some((enrolled, first)) = self.enrolled.as_mut().zip(first) {
            enrolled.recent.note(end.segment, first);
        }
        if let Some(commit) = &mut self.commit {
            commit.note_append(first, end);
        }
        self.is_journaled()
    }

    /// Ends the log at `end`, after a truncation removed all records from `first_cut` on. Everything before
    /// `end` is durable.
    pub(super) fn truncate(
        &mut self,
        end: LogPosition,
        first_cut: i64,
        first_open: Option<LogPosition>,
    ) {
        (self.end, self.durable, self.synced) = (end, end, Some(end));
        self.truncations += 1;
        self.recent_appends = RecentAppends::NONE;
        self.recent_truncations.note(self.truncations, first_cut);
        self.first_open = first_open;
        // The others are gone, and those that stay are durable now, which is enough without replicas.
        let is_replicated = self.commit.is_some();
        self.pending_markers
            .retain(|_, pending| is_replicated && pending.is_before(end.offset));
        if let Some(commit) = &mut self.commit {
            commit.truncate(end, first_cut);
        }
    }
}

/// [`LogEnds`] with their lock, and copies of their offsets.
#[derive(Debug)]
pub(super) struct PublishedOffsets {
    truncations: AtomicU64,
    end: AtomicI64,
    durable: AtomicI64,
    committed: AtomicI64,
    locked: Mutex<LogEnds>,
}

impl PublishedOffsets {
    /// The ends of a log that is synced up to `end`.
    pub(super) fn new(end: LogPosition, first_open: Option<LogPosition>) -> Self {
        Self {
            truncations: AtomicU64::new(0),
            end: AtomicI64::new(end.offset),
            durable: AtomicI64::new(end.offset),
            committed: AtomicI64::new(NOT_REPLICATED),
            locked: Mutex::new(LogEnds {
                end,
                durable: end,
                synced: Some(end),
                undos: 0,
                enrolled: None,
                truncations: 0,
                recent_truncations: Truncations::default(),
                recent_appends: RecentAppends::NONE,
                first_open,
                pending_markers: BTreeMap::new(),
                commit: None,
            }),
        }
    }

    pub(super) fn lock(&self) -> EndsGuard<'_> {
        EndsGuard {
            ends: self,
            locked: self.locked.lock(),
        }
    }

    /// Number of truncations so far. It includes those that an offset reflects which was read before.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations.load(SeqCst)
    }

    pub(super) fn end(&self) -> i64 {
        self.end.load(SeqCst)
    }

    pub(super) fn durable(&self) -> i64 {
        self.durable.load(SeqCst)
    }

    /// The high watermark, if the log has replicas.
    pub(super) fn committed(&self) -> Option<i64> {
        Some(self.committed.load(SeqCst)).filter(|offset| *offset != NOT_REPLICATED)
    }

    /// The high watermark: the offset of [`LogEnds::acknowledged`].
    pub(super) fn high_watermark(&self, context: &LogContext) -> i64 {
        self.committed().unwrap_or_else(|| {
            let local = if context.flushes_always() {
                self.durable()
            } else {
                self.end()
            };
            // The log may have got replicas meanwhile.
            self.committed().unwrap_or(local)
        })
    }

    /// Whether records wait for other replicas before they are committed.
    pub(super) fn is_replicated(&self) -> bool {
        self.committed().is_some()
    }

    /// The last stable offset. It may be below the log start.
    pub(super) fn last_stable(&self, context: &LogContext) -> i64 {
        let always = context.flushes_always();
        self.lock().last_stable(always).offset
    }

    /// Fails if the log no longer contains the record that was appended at `offset` after `truncations_before` truncations. Another
    /// record may have that offset by now. `log_start` is called only for the error.
    pub(super) fn check_not_truncated(
        &self,
        offset: i64,
        truncations_before: u64,
        log_start: impl FnOnce() -> i64,
    ) -> Result<()> {
        if offset < self.end() && self.truncations() == truncations_before {
            return Ok(());
        }
        let ends = self.lock();
        let is_removed = ends.recent_truncations.removed(offset, truncations_before);
        if is_removed || ends.end.offset <= offset {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start: log_start(),
                end: ends.end.offset,
            });
        }
        Ok(())
    }

    /// Whether the locked offsets may replace the copies: none of them falls, unless the log was truncated.
    fn is_successor(&self, locked: &LogEnds) -> bool {
        let committed = locked.commit.as_ref().map(CommitMark::offset);
        self.truncations() != locked.truncations
            || (self.end() <= locked.end.offset
                && self.durable() <= locked.durable.offset
                && (committed.is_none() || self.committed() <= committed))
    }
}

/// The locked ends. Dropping it updates the copies.
pub(super) struct EndsGuard<'a> {
    ends: &'a PublishedOffsets,
    locked: MutexGuard<'a, LogEnds>,
}

impl Deref for EndsGuard<'_> {
    type Target = LogEnds;

    fn deref(&self) -> &LogEnds {
        &self.locked
    }
}

impl DerefMut for EndsGuard<'_> {
    fn deref_mut(&mut self) -> &mut LogEnds {
        &mut self.locked
    }
}

impl Drop for EndsGuard<'_> {
    fn drop(&mut self) {
        let (ends, locked) = (self.ends, &*self.locked);
        debug_assert!(
            std::thread::panicking()
                || (locked.synced <= Some(locked.durable)
                    && locked.durable.offset <= locked.end.offset),
            "the ends are out of order: {locked:?}"
        );
        debug_assert!(
            std::thread::panicking() || ends.is_successor(locked),
            "an offset falls without a truncation: {locked:?}"
        );
        if ends.truncations.load(Relaxed) != locked.truncations {
            ends.truncations.store(locked.truncations, SeqCst);
        }
        let committed = locked
            .commit
            .as_ref()
            .map_or(NOT_REPLICATED, CommitMark::offset);
        // In this order, a reader never finds the log end below a durable end or a high watermark that it has read before.
        for (copy, offset) in [
            (&ends.end, locked.end.offset),
            (&ends.durable, locked.durable.offset),
            (&ends.committed, committed),
        ] {
            if copy.load(Relaxed) != offset {
                copy.store(offset, SeqCst);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PublishedOffsets;
    use crate::log::fixture::{Fixture, position};

    fn append_up_to(offsets: &PublishedOffsets, end: i64) {
        offsets
            .lock()
            .advance_end(position(end), &[], &[], None, false);
    }

    #[test]
    fn a_flush_covers_only_the_appends_before_it_began() {
        let Fixture {
            context, offsets, ..
        } = Fixture::new();
        append_up_to(&offsets, 3);
        let point = offsets.lock().begin_flush(&context);
        append_up_to(&offsets, 5);
        offsets.lock().complete_flush(point);
        assert_eq!((offsets.durable(), offsets.end()), (3, 5));
        assert_eq!(offsets.high_watermark(&context), 3);
    }

    #[test]
    fn a_write_that_is_undone_during_a_flush_requires_another_sync() {
        let Fixture {
            context, offsets, ..
        } = Fixture::new();
        append_up_to(&offsets, 3);
        let mut ends = offsets.lock();
        let point = ends.begin_flush(&context);
        ends.require_sync();
        ends.complete_flush(point);
        assert_eq!(ends.durable(), position(3));
        assert!(!ends.is_synced(3));
        let point = ends.begin_flush(&context);
        ends.complete_flush(point);
        assert!(ends.is_synced(3));
    }

    #[test]
    fn a_truncated_record_is_not_confused_with_a_later_one_at_its_offset() {
        let offsets = PublishedOffsets::new(position(5), None);
        offsets.lock().truncate(position(3), 3, None);
        append_up_to(&offsets, 5);
        let is_kept = |offset, truncations| {
            offsets
                .check_not_truncated(offset, truncations, || 0)
                .is_ok()
        };
        assert!(is_kept(2, 0) && !is_kept(3, 0));
        assert!(is_kept(3, 1) && !is_kept(5, 1));
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "an offset falls without a truncation")]
    fn only_a_truncation_may_lower_the_log_end() {
        let offsets = PublishedOffsets::new(position(0), None);
        append_up_to(&offsets, 5);
        append_up_to(&offsets, 4);
    }
}
