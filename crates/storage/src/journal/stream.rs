//! A stream: the entries of one log under one stream id.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use super::JournaledLog;

/// The entries of one log under one stream id. A file of the journal stays live until each stream in it is synced or released.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The id in the log's checkpoint; 0 for entries of an earlier run, whose id replay reads from the checkpoint.
    pub(crate) id: u64,
    /// Name of the log's folder.
    pub(crate) folder: String,
    /// A hash of that name, which is the same in each run.
    pub(crate) folder_hash: u32,
    /// `None` for entries of an earlier run.
    log: Option<Weak<dyn JournaledLog>>,
    is_released: AtomicBool,
    /// Salt of the last file that lists this stream.
    last_file: AtomicU64,
    /// The journaled bytes since the last write-back or pass: an estimate of what the next sync of the log writes.
    dirty_bytes: AtomicU64,
}

impl Stream {
    pub(super) fn new(id: u64, folder: String, log: Option<Weak<dyn JournaledLog>>) -> Arc<Self> {
        Arc::new(Self {
            id,
            folder_hash: crc32c::crc32c(folder.as_bytes()),
            folder,
            log,
            is_released: AtomicBool::new(false),
            last_file: AtomicU64::new(0),
            dirty_bytes: AtomicU64::new(0),
        })
    }

    /// The log, unless it was dropped or belongs to an earlier run.
    pub(super) fn log(&self) -> Option<Arc<dyn JournaledLog>> {
        self.log.as_ref()?.upgrade()
    }

    /// Notes that no replay needs the entries: the checkpoint has lost the id, or the log is deleted.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Release);
    }

    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    /// Returns the new sum.
    pub(super) fn add_dirty_bytes(&self, bytes: u64) -> u64 {
        self.dirty_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    pub(super) fn take_dirty_bytes(&self) -> u64 {
        self.dirty_bytes.swap(0, Ordering::Relaxed)
    }

    /// Notes an entry in the file with this salt. Returns whether it is the first one there.
    pub(super) fn enter(&self, salt: u64) -> bool {
        self.last_file.swap(salt, Ordering::Relaxed) != salt
    }
}
