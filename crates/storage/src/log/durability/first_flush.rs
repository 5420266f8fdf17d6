//! The first flush of a log whose owner remembers its [`History`].
//!
//! Invariant: the owner notes the first flush durably before anything is acknowledged as being on the disk.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::checkpoint;
use crate::error::Result;
use crate::history::{History, NoteFirstFlush};
use crate::log::context::LogContext;

/// Whether the owner has noted the first flush.
#[derive(Default)]
pub(super) struct FirstFlush {
    is_pending: AtomicBool,
    /// Held while the owner notes it; no other lock is taken under it.
    note: Mutex<Option<NoteFirstFlush>>,
}

impl FirstFlush {
    pub(super) fn new(history: &History) -> Self {
        match history {
            History::NeverFlushed(note) => Self {
                is_pending: AtomicBool::new(true),
                note: Mutex::new(Some(note.clone())),
            },
            History::Unknown | History::Flushed => Self::default(),
        }
    }

    /// Whether nothing of the log counts as flushed yet.
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// Asks the owner to note the first flush, unless it already has. The checkpoint and the folder are synced
    /// first, because they were created without a sync.
    pub(super) fn note(&self, context: &LogContext) -> Result<()> {
        if !self.is_pending() {
            return Ok(());
        }
        let mut pending = self.note.lock();
        let Some(note) = &*pending else { return Ok(()) };
        checkpoint::sync_first(context.disk(), context.dir())?;
        note()?;
        *pending = None;
        self.is_pending.store(false, Ordering::Release);
        Ok(())
    }
}
