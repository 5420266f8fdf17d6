//! The file `reserve`, which holds disk space for the write buffers.
//!
//! A buffered record is acknowledged before its segment has blocks for it. If the disk fills up meanwhile, a drain or a replay takes
//! the space of this file.
//!
//! Invariant: appends go to write buffers only while the file has the size of their budget.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::JournalCore;
use crate::disk::{Disk, OpenMode};
use crate::error::Result;

const FILE_NAME: &str = "reserve";

/// The file is created only if the disk has this many times its size free.
const MIN_FREE_RESERVES: u64 = 4;

#[derive(Default)]
pub(super) struct Reserve {
    /// It changes only while `changing` is locked.
    is_held: AtomicBool,
    changing: Mutex<()>,
}

impl Reserve {
    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }
}

/// Removes the file from a journal's folder. A file that stays only takes space.
pub(super) fn remove(disk: &dyn Disk, folder: &Path) {
    drop(disk.remove_file(&folder.join(FILE_NAME)));
}

impl JournalCore {
    /// Creates the file, if there is room. After an error appends write to their segments, and the next pass tries again.
    pub(super) fn hold_reserve(&self) {
        let (disk, bytes) = (&*self.env.disk, self.sizes.buffer_bytes as u64);
        let _changing = self.reserve.changing.lock();
        let is_tight = || {
            disk.space(&self.folder)
                .is_ok_and(|space| space.free_bytes < bytes * MIN_FREE_RESERVES)
        };
        if bytes == 0 || self.reserve.is_held() || is_tight() {
            return;
        }
        let created = disk.open(&self.folder.join(FILE_NAME), OpenMode::Create);
        match created.and_then(|file| file.allocate(bytes)) {
            Ok(()) => self.reserve.is_held.store(true, Ordering::Release),
            Err(error) => {
                tracing::debug!(%error, "no space is reserved for write buffers");
                remove(disk, &self.folder);
            }
        }
    }

    /// Ends buffering, and frees the space.
    pub(super) fn release_reserve(&self) {
        let _changing = self.reserve.changing.lock();
        if self.reserve.is_held.swap(false, Ordering::AcqRel) {
            remove(&*self.env.disk, &self.folder);
        }
    }

    /// Runs a drain. On a full disk it runs again, with the space of the reserve.
    pub(crate) fn drain_with_reserve(&self, drain: impl Fn() -> Result<()>) -> Result<()> {
        match drain() {
            // After a stop, the folder may belong to another journal.
            Err(error) if error.is_disk_full() && !self.state.lock().is_stopped => {
                self.release_reserve();
                drain()
            }
            drained => drained,
        }
    }
}
