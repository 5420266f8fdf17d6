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
use std::sync::atomic::AtomicBool;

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
        }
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
