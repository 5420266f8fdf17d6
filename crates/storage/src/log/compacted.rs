//! The offsets up to which compaction has changed a log, here or on its leader.
//!
//! Invariant: they equal those of the checkpoint, and change only while that is locked. Only a truncation lowers them.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::LogCore;
use crate::checkpoint::Checkpoint;
use crate::error::Result;

/// The state of a log's compaction.
pub(super) struct Compacted {
    /// Offsets before this may be missing: compaction removed them, although `cleanup.policy` may no longer
    /// be `compact`.
    holes_before: AtomicI64,
    deleted_before: AtomicI64,
    /// Offset up to which the log was compacted: the end of the cleaned section.
    pub(super) before: AtomicI64,
    /// Compaction leaves records from this offset on as they are.
    pub(super) limit: AtomicI64,
    /// Rises before and after compaction replaces segments.
    pub(super) version: AtomicU64,
    /// Rises while `version` is odd, if the new segment may lack tombstones or end markers of the old ones.
    pub(super) tombstone_removals: AtomicU64,
    /// One compaction at a time; closing waits for it.
    pub(super) compacting: Mutex<()>,
}

impl Compacted {
    pub(super) fn new(stored: &Checkpoint) -> Self {
        Self {
            holes_before: AtomicI64::new(stored.holes_before),
            deleted_before: AtomicI64::new(stored.deleted_before),
            before: AtomicI64::new(stored.compacted_before),
            limit: AtomicI64::new(i64::MAX),
            version: AtomicU64::new(0),
            tombstone_removals: AtomicU64::new(0),
            compacting: Mutex::new(()),
        }
    }

    /// Takes over the offsets of missing records from a checkpoint that was written.
    pub(super) fn publish_holes(&self, stored: &Checkpoint) {
        let before = self
            .holes_before
            .swap(stored.holes_before, Ordering::AcqRel);
        debug_assert!(before <= stored.holes_before, "a gap becomes damage");
        self.deleted_before
            .store(stored.deleted_before, Ordering::Release);
    }

    /// Notes that the records from `first_cut` on were removed.
    pub(super) fn truncate(&self, first_cut: i64) {
        for offset in [&self.holes_before, &self.before, &self.deleted_before] {
            offset.fetch_min(first_cut, Ordering::AcqRel);
        }
    }
}

impl LogCore {
    /// Whether compaction may have removed `offset`. If it is missing otherwise, the log is damaged.
    pub(super) fn may_have_holes(&self, offset: i64) -> bool {
        self.context.config().cleanup.compact
            || offset < self.compacted.holes_before.load(Ordering::Acquire)
    }

    /// Offsets before this may be missing because compaction removed them, even if `cleanup.policy` is no
    /// longer `compact`. While it is `compact`, any offset may be missing.
    pub fn holes_before(&self) -> i64 {
        self.compacted.holes_before.load(Ordering::Acquire)
    }

    /// Lets a follower append batches with gaps before `offset`, where compaction removed records from its
    /// leader's log. Without this a gap is refused as damage, even if this log is compacted itself. A truncation
    /// or a restart lowers the value to the log end offset, so compare [`Self::holes_before`] with the leader's
    /// before each append.
    ///
    /// # Errors
    /// An I/O error; nothing has changed then.
    pub fn allow_holes_before(&self, offset: i64) -> Result<()> {
        self.copy_compacted(offset, 0)
    }

    /// As [`Self::allow_holes_before`], and takes over which tombstones and end markers its leader has removed.
    ///
    /// # Errors
    /// An I/O error; nothing has changed then.
    pub fn copy_compacted(&self, holes_before: i64, deleted_before: i64) -> Result<()> {
        if holes_before > self.holes_before() || deleted_before > self.deleted_before() {
            self.note_holes(holes_before, deleted_before)?;
            self.tell_segments_of_holes();
        }
        Ok(())
    }

    /// Compaction removed tombstones or end markers before this offset. A replica that has records and ends before this offset
    /// must be reset: otherwise it would keep deleted keys, and transactions that never end.
    pub fn deleted_before(&self) -> i64 {
        self.compacted.deleted_before.load(Ordering::Acquire)
    }

    pub(super) fn tell_segments_of_holes(&self) {
        // The lock keeps a roll from adding a segment that this loop misses.
        let _writer = self.writer.lock();
        let segments = self.segments.load();
        for segment in segments.iter() {
            segment.allow_holes(self.may_have_holes(segment.base_offset()));
        }
    }

    /// Notes durably that offsets before `holes_before` may be missing, and tombstones and markers before `deleted_before`.
    pub(super) fn note_holes(&self, holes_before: i64, deleted_before: i64) -> Result<()> {
        let mut checkpoint = self.checkpoint.lock();
        self.context.check_open()?;
        if holes_before > checkpoint.holes_before {
            // Otherwise recovery would take the lost end of a sealed segment for a gap of compaction.
            self.flush()?;
        }
        let next = Checkpoint {
            holes_before: holes_before.max(checkpoint.holes_before),
            deleted_before: deleted_before.max(checkpoint.deleted_before),
            clean: false,
            ..*checkpoint
        };
        self.write_checkpoint(&mut checkpoint, next)?;
        self.compacted.publish_holes(&next);
        Ok(())
    }
}
