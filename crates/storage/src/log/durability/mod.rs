//! The durability of a log: its flushes, its use of the journal, and its checkpoint.
//!
//! Invariants:
//! - Every byte before the durable end is synced, in its segment or in the journal.
//! - Nothing is acknowledged as durable before the owner has noted the first flush.
//! - A failed sync takes the log offline. A flush that fails before its first sync is repeated.
//! - A checkpoint never moves the recovery point beyond the durable end.
//! - The checkpoint in memory changes only after the one on the disk.

mod checkpoints;
mod enrollment;
mod first_flush;
mod flush;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::{Mutex, MutexGuard};

pub(super) use flush::{SHORTAGE_PAUSE, may_repeat};

use super::context::LogContext;
use super::offsets::PublishedOffsets;
use super::segments::Segments;
use super::writer::Writer;
use crate::checkpoint::Checkpoint;
use crate::error::Result;
use crate::flush::FlushQueue;
use crate::history::History;
use crate::journal::JournalCore;
use enrollment::JournalLink;
use first_flush::FirstFlush;
use flush::{FlushGroup, Synced};

/// The other parts of a log that a flush uses.
#[derive(Clone, Copy)]
pub(super) struct FlushParts<'a> {
    pub(super) context: &'a LogContext,
    pub(super) segments: &'a Segments,
    pub(super) offsets: &'a PublishedOffsets,
    pub(super) writer: &'a Writer,
}

/// See the module's documentation.
pub(super) struct Durability {
    journal: Option<JournalLink>,
    /// Allows one flush at a time.
    flushing: Mutex<()>,
    /// Allows one report of the durable end at a time.
    reporting: Mutex<()>,
    /// In a simulation: the flush that has synced its files, but is not acknowledged yet.
    synced: Mutex<Option<Box<Synced>>>,
    group: FlushGroup,
    flush_queue: FlushQueue,
    /// Whether a delayed flush is queued.
    timer_queued: AtomicBool,
    first_flush: FirstFlush,
    /// The checkpoint as it was last written.
    checkpoint: Mutex<Checkpoint>,
    /// The value for the next checkpoint. It falls at any time, and rises only while the checkpoint is locked.
    unchecked_before: AtomicI64,
}

impl Durability {
    pub(super) fn new(
        checkpoint: Checkpoint,
        history: &History,
        journal: Option<&Arc<JournalCore>>,
    ) -> Self {
        Self {
            journal: journal.map(JournalLink::new),
            flushing: Mutex::new(()),
            reporting: Mutex::new(()),
            synced: Mutex::new(None),
            group: FlushGroup::default(),
            flush_queue: FlushQueue::default(),
            timer_queued: AtomicBool::new(false),
            first_flush: FirstFlush::new(history),
            checkpoint: Mutex::new(checkpoint),
            unchecked_before: AtomicI64::new(checkpoint.unchecked_before),
        }
    }

    /// See [`super::LogCore::unchecked_before`].
    pub(super) fn unchecked_before(&self) -> i64 {
        self.unchecked_before.load(Ordering::Acquire)
    }

    /// Notes that the headers from this offset on are correct.
    pub(super) fn lower_unchecked(&self, offset: i64) {
        if offset < self.unchecked_before() {
            self.unchecked_before.fetch_min(offset, Ordering::AcqRel);
        }
    }

    /// Returns the previous value. The caller holds the `checkpoint` lock, and writes the checkpoint next.
    pub(super) fn raise_unchecked(&self, offset: i64) -> i64 {
        self.unchecked_before.fetch_max(offset, Ordering::AcqRel)
    }

    /// Takes the `checkpoint` lock, which excludes trims, truncations and the swap of compacted segments.
    pub(super) fn lock_checkpoint(&self) -> MutexGuard<'_, Checkpoint> {
        self.checkpoint.lock()
    }

    /// Takes the `flushing` lock: waits for a running flush, and keeps others from beginning.
    pub(super) fn lock_flushing(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Whether the owner still has to note the first flush. Until then, no file of the log is known to be durable.
    pub(super) fn is_first_flush_pending(&self) -> bool {
        self.first_flush.is_pending()
    }

    /// Has the owner note the first flush, because recovery has synced records.
    pub(super) fn note_first_flush(&self, context: &LogContext) -> Result<()> {
        self.first_flush.note(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::Durability;
    use crate::checkpoint::Checkpoint;
    use crate::disk::SimFault;
    use crate::error::StorageError;
    use crate::history::History;
    use crate::log::fixture::Fixture;
    use crate::log::offloaded_range::OffloadedRange;
    use crate::log::snapshots::Snapshots;

    #[test]
    fn a_flush_counts_only_after_the_owner_has_noted_the_first_one() {
        let has_failed = AtomicBool::new(false);
        let history = History::NeverFlushed(Arc::new(move || {
            if has_failed.swap(true, Ordering::Relaxed) {
                return Ok(());
            }
            let shortage = io::Error::from_raw_os_error(libc::EMFILE);
            Err(StorageError::io("open", Path::new("/owner"), shortage))
        }));
        let (log, durability) = (
            Fixture::new(),
            Durability::new(Checkpoint::default(), &history, None),
        );
        log.append();
        assert!(
            durability
                .flush(log.flush_parts())
                .unwrap_err()
                .is_shortage()
        );
        assert_eq!(log.offsets.durable(), 0);
        durability.flush(log.flush_parts()).unwrap();
        assert_eq!(log.offsets.durable(), 1);
    }

    #[test]
    fn a_checkpoint_flushes_before_it_moves_the_recovery_point() {
        let (log, stored) = (Fixture::new(), Checkpoint::default());
        let durability = Durability::new(stored, &History::Unknown, None);
        log.append();
        let (offloaded, snapshots) = (OffloadedRange::new(&stored), Snapshots::default());
        durability
            .checkpoint(log.flush_parts(), &offloaded, &snapshots, false)
            .unwrap();
        assert_eq!(durability.lock_checkpoint().recovery_point, 1);
        assert_eq!(log.offsets.durable(), 1);
    }

    #[test]
    fn a_failed_write_leaves_the_checkpoint_in_memory_unchanged() {
        let (log, stored) = (Fixture::new(), Checkpoint::default());
        let durability = Durability::new(stored, &History::Unknown, None);
        log.disk.set_fault(SimFault {
            capacity_bytes: Some(0),
            ..SimFault::default()
        });
        let (mut current, next) = (
            durability.lock_checkpoint(),
            Checkpoint {
                holes_before: 7,
                ..stored
            },
        );
        assert!(
            durability
                .write_checkpoint(&log.context, &mut current, next)
                .is_err()
        );
        assert_eq!(*current, stored);
    }
}
