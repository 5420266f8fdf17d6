//! The offsets up to which compaction has changed a log, here or on its leader.
//!
//! Invariant: they equal those of the checkpoint, and change only while that is locked. Only a truncation lowers them.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::context::LogContext;
use crate::checkpoint::Checkpoint;

/// The state of a log's compaction.
pub(super) struct Compacted {
    /// Offsets before this may be missing: compaction removed them, although `cleanup.policy` may no longer
    /// be `compact`.
    holes_before: AtomicI64,
    deleted_before: AtomicI64,
    /// Offset up to which the log was compacted: the end of the cleaned section.
    before: AtomicI64,
    /// Compaction leaves records from this offset on as they are.
    limit: AtomicI64,
    /// Rises before and after compaction replaces segments.
    version: AtomicU64,
    /// Rises while `version` is odd, if the new segment may lack tombstones or end markers of the old ones.
    tombstone_removals: AtomicU64,
    /// One compaction at a time; closing waits for it.
    compacting: Mutex<()>,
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

    pub(super) fn holes_before(&self) -> i64 {
        self.holes_before.load(Ordering::Acquire)
    }

    pub(super) fn deleted_before(&self) -> i64 {
        self.deleted_before.load(Ordering::Acquire)
    }

    pub(super) fn compacted_before(&self) -> i64 {
        self.before.load(Ordering::Acquire)
    }

    pub(super) fn set_compacted_before(&self, offset: i64) {
        self.before.store(offset, Ordering::Release);
    }

    pub(super) fn limit(&self) -> i64 {
        self.limit.load(Ordering::Acquire)
    }

    pub(super) fn set_limit(&self, offset: i64) {
        self.limit.store(offset, Ordering::Release);
    }

    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    pub(super) fn tombstone_removals(&self) -> u64 {
        self.tombstone_removals.load(Ordering::SeqCst)
    }

    /// Whether compaction may have removed `offset`. If it is missing otherwise, the log is damaged.
    pub(super) fn may_have_holes(&self, context: &LogContext, offset: i64) -> bool {
        context.config().cleanup.compact || offset < self.holes_before()
    }

    /// Takes the `compacting` lock, after a running compaction has ended.
    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.compacting.lock()
    }

    /// Takes the `compacting` lock, unless it is held.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, ()>> {
        self.compacting.try_lock()
    }

    /// Runs `replace`, which replaces segments, while the version is odd. The caller holds the `writer` lock.
    pub(super) fn count_replacement(&self, removes_tombstones: bool, replace: impl FnOnce()) {
        let before = self.version.fetch_add(1, Ordering::SeqCst);
        debug_assert!(before.is_multiple_of(2), "two replacements overlap");
        replace();
        if removes_tombstones {
            self.tombstone_removals.fetch_add(1, Ordering::SeqCst);
        }
        self.version.fetch_add(1, Ordering::SeqCst);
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
