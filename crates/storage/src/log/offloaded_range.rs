//! The offloaded range of a log: the records from the log start to the *local start*, which is the first offset on the disk. They
//! belong to the log, but its owner keeps them elsewhere. The range is empty unless records are offloaded.
//!
//! Invariants:
//! - `log start ≤ local start`, as in the checkpoint. Both change only while the checkpoint is locked.
//! - A reader never takes deleted records for offloaded ones.
//! - The first offloading passes all tombstones that compaction has removed. The owner's copy may still have their values, and
//!   then has those tombstones, too.
//! - The file [`MARK`] is written before the first checkpoint with offloaded records, and removed after the last one.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};

use super::context::LogContext;
use super::offsets::PublishedOffsets;
use crate::checkpoint::{Checkpoint, Offloaded};
use crate::disk::{DirEntry, Disk, OpenMode, replace_file_named};
use crate::error::{IoContext, Result, StorageError};
use crate::record::RecordError;
use crate::segment::NO_TIMESTAMP;

/// An empty file that exists while records are offloaded. A log without its checkpoint would otherwise take them for deleted.
const MARK: &str = "offloaded";

/// Consecutive records that the owner keeps elsewhere. Retention deletes them together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadedSegment {
    /// The first offset.
    pub base_offset: i64,
    /// The offset after the last record.
    pub end_offset: i64,
    /// Their size.
    pub size_bytes: u64,
    /// Their largest timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
}

impl OffloadedSegment {
    /// The estimated size of the records from one of its offsets to another.
    pub fn bytes_of(&self, from: i64, to: i64) -> u64 {
        let (from, to) = (from.max(self.base_offset), to.min(self.end_offset));
        let all = self.end_offset.abs_diff(self.base_offset).max(1);
        let part = u128::from(to.max(from).abs_diff(from));
        // The quotient is at most the size.
        (u128::from(self.size_bytes) * part / u128::from(all)) as u64
    }
}

/// The bounds of the offloaded records. They are readable without a lock.
pub(super) struct OffloadedRange {
    log_start: AtomicI64,
    local_start: AtomicI64,
    max_timestamp_ms: AtomicI64,
}

impl OffloadedRange {
    pub(super) fn new(stored: &Checkpoint) -> Self {
        Self {
            log_start: AtomicI64::new(stored.first_offset()),
            local_start: AtomicI64::new(stored.log_start),
            max_timestamp_ms: AtomicI64::new(max_ms_in(stored)),
        }
    }

    /// The first offset of the log.
    pub(super) fn log_start(&self) -> i64 {
        self.log_start.load(Ordering::Acquire)
    }

    /// The first offset on the disk.
    pub(super) fn local_start(&self) -> i64 {
        self.local_start.load(Ordering::Acquire)
    }

    /// Whether records lie between the log start and the local start.
    pub(super) fn has_records(&self) -> bool {
        // In this order, because the log start rises first.
        self.local_start() > self.log_start()
    }

    /// A timestamp that no offloaded record exceeds, in Unix ms. `None` if there are no such records.
    pub(super) fn max_timestamp_ms(&self) -> Option<i64> {
        self.has_records()
            .then(|| self.max_timestamp_ms.load(Ordering::Acquire))
    }

    /// Whether an offset may become the local start, if compaction has removed tombstones before `deleted_before`.
    pub(super) fn may_end_at(&self, offset: i64, deleted_before: i64) -> bool {
        offset >= deleted_before || self.has_records()
    }

    /// Refuses an offset that is not on the disk. Returns the log end offset.
    pub(super) fn check_range(&self, offsets: &PublishedOffsets, from: i64) -> Result<i64> {
        let (start, end) = (self.log_start(), offsets.end());
        if from < start || from > end {
            return Err(StorageError::OffsetOutOfRange {
                requested: from,
                start,
                end,
            });
        }
        let local_start = self.local_start();
        if from < local_start {
            // The log start rises first, so the offset may have been deleted since the check above.
            if from < self.log_start() {
                return self.check_range(offsets, from);
            }
            return Err(RecordError::Offloaded {
                requested: from,
                local_start,
            }
            .into());
        }
        Ok(end)
    }

    /// The segments that retention counts between the log start and the local start. Each has at least one byte, so that the limit
    /// of the size passes it. Before `unchecked_before`, only the owner knows the timestamps.
    pub(super) fn retention_segments(
        &self,
        known: &[OffloadedSegment],
        unchecked_before: i64,
    ) -> Vec<OffloadedSegment> {
        let Some(max_ms) = self.max_timestamp_ms() else {
            return Vec::new();
        };
        let max_ms_from = |offset| {
            if offset < unchecked_before {
                i64::MAX
            } else {
                max_ms
            }
        };
        let (start, local_start) = (self.log_start(), self.local_start());
        let within = known.iter().filter_map(|segment| {
            let base_offset = segment.base_offset.max(start);
            let end_offset = segment.end_offset.min(local_start);
            (base_offset < end_offset).then(|| OffloadedSegment {
                base_offset,
                end_offset,
                size_bytes: segment.bytes_of(base_offset, end_offset).max(1),
                max_timestamp_ms: segment.max_timestamp_ms.min(max_ms_from(base_offset)),
            })
        });
        let mut counted: Vec<_> = within.collect();
        let end = counted.last().map_or(start, |last| last.end_offset);
        counted.extend((end < local_start).then_some(OffloadedSegment {
            base_offset: end,
            end_offset: local_start,
            size_bytes: 1,
            max_timestamp_ms: max_ms_from(end),
        }));
        debug_assert!(
            counted
                .last()
                .is_none_or(|last| last.end_offset == local_start)
        );
        counted
    }

    /// Takes over the starts of a checkpoint that was written. The log start rises first, and falls last: a reader must not take
    /// deleted records for offloaded ones.
    pub(super) fn publish(&self, stored: &Checkpoint) {
        debug_assert!(stored.first_offset() <= stored.log_start, "{stored:?}");
        self.local_start
            .fetch_min(stored.log_start, Ordering::AcqRel);
        self.max_timestamp_ms
            .store(max_ms_in(stored), Ordering::Release);
        self.log_start
            .store(stored.first_offset(), Ordering::Release);
        self.local_start.store(stored.log_start, Ordering::Release);
    }

    /// Notes that the log now ends at `end`. It may have started inside a batch that was removed.
    pub(super) fn truncate(&self, end: i64) {
        self.local_start.fetch_min(end, Ordering::AcqRel);
        self.log_start.fetch_min(end, Ordering::AcqRel);
    }
}

pub(super) fn max_ms_in(checkpoint: &Checkpoint) -> i64 {
    let offloaded = checkpoint.offloaded;
    offloaded.map_or(NO_TIMESTAMP, |it| it.max_timestamp_ms)
}

/// Runs `store`, which replaces the checkpoint, and writes or removes the mark if the new checkpoint requires that.
pub(super) fn update_mark_around(
    context: &LogContext,
    was_offloaded: bool,
    is_offloaded: bool,
    store: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if is_offloaded && !was_offloaded {
        replace_file_named(context.disk(), &context.dir().join(MARK), &[])?;
    }
    store()?;
    if was_offloaded && !is_offloaded {
        // A mark that stays has an effect only after the loss of the checkpoint, and loses nothing.
        let _ = context.disk().remove_file(&context.dir().join(MARK));
    }
    Ok(())
}

/// The offloaded records of a log that has lost its checkpoint. They begin at offset 0, and never expire together: the owner knows
/// which of them it still has.
pub(super) fn without_checkpoint(
    disk: &dyn Disk,
    dir: &Path,
    local_start: i64,
) -> Result<Option<Offloaded>> {
    let path = dir.join(MARK);
    match disk.open(&path, OpenMode::Read) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.context("open", &path)?,
    };
    Ok((local_start > 0).then_some(Offloaded {
        start: 0,
        max_timestamp_ms: i64::MAX,
    }))
}

/// Writes the mark again if it is not among the files.
pub(super) fn restore_mark(disk: &dyn Disk, dir: &Path, files: &[DirEntry]) {
    if !files.iter().any(|file| file.name == MARK) {
        // The checkpoint is sound, so the log does not need the mark now. The next recovery repeats a failed write.
        let _ = replace_file_named(disk, &dir.join(MARK), &[]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::fixture::{Fixture, position};

    /// A range from `log_start` to `local_start`, whose largest timestamp is 500.
    fn range(log_start: i64, local_start: i64) -> OffloadedRange {
        let offloaded = Offloaded {
            start: log_start,
            max_timestamp_ms: 500,
        };
        OffloadedRange::new(&Checkpoint {
            log_start: local_start,
            offloaded: (log_start < local_start).then_some(offloaded),
            ..Checkpoint::default()
        })
    }

    #[test]
    fn a_read_distinguishes_deleted_offloaded_and_local_offsets() {
        let offsets = PublishedOffsets::new(position(30), None);
        let check = |from| range(10, 20).check_range(&offsets, from);
        for from in [9, 31] {
            assert!(matches!(
                check(from),
                Err(StorageError::OffsetOutOfRange { .. })
            ));
        }
        for from in [10, 19] {
            assert!(matches!(
                check(from),
                Err(StorageError::Record(RecordError::Offloaded { .. }))
            ));
        }
        assert!(check(20).is_ok() && check(30).is_ok());
    }

    #[test]
    fn only_the_first_offloading_must_pass_the_removed_tombstones() {
        assert!(!range(0, 0).may_end_at(19, 20) && range(0, 0).may_end_at(20, 20));
        assert!(range(0, 10).may_end_at(19, 20));
    }

    #[test]
    fn retention_counts_exactly_the_offloaded_records() {
        let segment = |base_offset, end_offset, size_bytes, max_timestamp_ms| OffloadedSegment {
            base_offset,
            end_offset,
            size_bytes,
            max_timestamp_ms,
        };
        let known = [segment(0, 5, 50, 100), segment(5, 15, 100, 900)];
        assert_eq!(
            range(10, 20).retention_segments(&known, 0),
            [segment(10, 15, 50, 500), segment(15, 20, 1, 500)]
        );
        assert_eq!(range(10, 10).retention_segments(&known, 0), []);
    }

    #[test]
    fn the_mark_exists_while_a_checkpoint_may_have_offloaded_records() {
        let Fixture { disk, context, .. } = Fixture::new();
        let has_mark = || disk.content(&context.dir().join(MARK)).is_ok();
        let store = || {
            assert!(has_mark());
            Ok(())
        };
        update_mark_around(&context, false, true, store).unwrap();
        let fail = || Err(StorageError::Closed { dir: "".into() });
        assert!(update_mark_around(&context, true, false, fail).is_err());
        update_mark_around(&context, true, false, store).unwrap();
        assert!(!has_mark());
    }
}
