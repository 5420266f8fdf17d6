//! The starts of a log. The records between them are offloaded.
//!
//! Invariant: `log start ≤ local start`, as in the checkpoint. They change only while that is locked.

use std::sync::atomic::{AtomicI64, Ordering};

use crate::checkpoint::Checkpoint;
use crate::segment::NO_TIMESTAMP;

/// The log start and the local start, readable without a lock.
pub(super) struct Starts {
    log: AtomicI64,
    local: AtomicI64,
    offloaded_max_ms: AtomicI64,
}

impl Starts {
    pub(super) fn new(stored: &Checkpoint) -> Self {
        Self {
            log: AtomicI64::new(stored.first_offset()),
            local: AtomicI64::new(stored.log_start),
            offloaded_max_ms: AtomicI64::new(max_ms_in(stored)),
        }
    }

    /// The first offset of the log.
    pub(super) fn log(&self) -> i64 {
        self.log.load(Ordering::Acquire)
    }

    /// The first offset on the disk.
    pub(super) fn local(&self) -> i64 {
        self.local.load(Ordering::Acquire)
    }

    /// The largest timestamp before the local start, while records are offloaded.
    pub(super) fn offloaded_max_ms(&self) -> i64 {
        self.offloaded_max_ms.load(Ordering::Acquire)
    }

    /// Takes over the starts of a checkpoint that was written. The log start rises first, and falls last: a reader must not take
    /// deleted records for offloaded ones.
    pub(super) fn publish(&self, stored: &Checkpoint) {
        debug_assert!(stored.first_offset() <= stored.log_start, "{stored:?}");
        self.local.fetch_min(stored.log_start, Ordering::AcqRel);
        self.offloaded_max_ms
            .store(max_ms_in(stored), Ordering::Release);
        self.log.store(stored.first_offset(), Ordering::Release);
        self.local.store(stored.log_start, Ordering::Release);
    }

    /// Notes that the log now ends at `end`. It may have started inside a batch that was removed.
    pub(super) fn truncate(&self, end: i64) {
        self.local.fetch_min(end, Ordering::AcqRel);
        self.log.fetch_min(end, Ordering::AcqRel);
    }
}

pub(super) fn max_ms_in(checkpoint: &Checkpoint) -> i64 {
    let offloaded = checkpoint.offloaded;
    offloaded.map_or(NO_TIMESTAMP, |it| it.max_timestamp_ms)
}
