//! Whether anything of a log was ever flushed, as its owner remembers it. With this, creating a log need
//! not wait for the disk, and a log whose folder is gone is reported as lost instead of created empty.
//!
//! Invariant: the owner notes the first flush durably before anything is acknowledged as being on the disk.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::LogCore;
use crate::checkpoint;
use crate::error::Result;

/// Called once, before the first flush of a log counts. The owner notes durably, outside the log's folder,
/// that the log has data from now on, and makes the name of the folder durable.
pub type NoteFirstFlush = Arc<dyn Fn() -> Result<()> + Send + Sync>;

/// The history of a log, according to its owner.
#[derive(Clone, Default)]
pub enum History {
    /// Nothing. A missing log is created, and is durable when the open returns.
    #[default]
    Unknown,
    /// Something was flushed: a missing log is an error.
    Flushed,
    /// Nothing was ever flushed. A missing log is created without waiting for the disk. The function is
    /// called before the first flush counts.
    NeverFlushed(NoteFirstFlush),
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "Unknown",
            Self::Flushed => "Flushed",
            Self::NeverFlushed(_) => "NeverFlushed",
        })
    }
}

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
}

impl LogCore {
    /// Asks the owner to note the first flush, unless it already has. The checkpoint and the folder are synced
    /// first, because they were created without a sync.
    pub(super) fn note_first_flush(&self) -> Result<()> {
        if !self.first_flush.is_pending() {
            return Ok(());
        }
        let mut pending = self.first_flush.note.lock();
        let Some(note) = &*pending else { return Ok(()) };
        checkpoint::sync_first(self.context.disk(), self.context.dir())?;
        note()?;
        *pending = None;
        self.first_flush.is_pending.store(false, Ordering::Release);
        Ok(())
    }
}
