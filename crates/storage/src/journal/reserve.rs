//! The file `reserve`, which holds disk space for the write buffers.
//!
//! A buffered record is acknowledged before its segment has blocks for it. If the disk fills up meanwhile, a drain or a replay takes
//! the space of this file.
//!
//! Invariant: appends go to write buffers only while the file has the size of their budget.
//!
//! The broker's disk guard counts this file as used space.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::JournalCore;
use crate::disk::{Disk, OpenMode, reserve_space};
use crate::error::Result;
use crate::segment::PAGE_BYTES;

const FILE_NAME: &str = "reserve";

/// The file is created only if the disk has this many times its size free.
const MIN_FREE_RESERVES: u64 = 4;

/// Drains get the space in this many steps. Whatever has filled the disk would take any surplus.
const STEPS: u64 = 256;

#[derive(Default)]
pub(super) struct Reserve {
    /// Whether appends may rely on the file. It changes only while `bytes` is locked.
    is_held: AtomicBool,
    /// The size of the file.
    bytes: Mutex<u64>,
    /// Whether a drain has failed since the file was created. Only the first failure is logged.
    is_failing: AtomicBool,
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
        if bytes == 0 || self.reserve.is_held() {
            return;
        }
        if disk
            .space(&self.folder)
            .is_ok_and(|space| space.free_bytes < bytes * MIN_FREE_RESERVES)
        {
            return self.release_reserve();
        }
        let mut held_bytes = self.reserve.bytes.lock();
        let created = disk.open(&self.folder.join(FILE_NAME), OpenMode::Create);
        match created.and_then(|file| reserve_space(&*file, bytes)) {
            Ok(()) => {
                *held_bytes = bytes;
                self.reserve.is_held.store(true, Ordering::Release);
                self.reserve.is_failing.store(false, Ordering::Relaxed);
            }
            Err(error) => {
                tracing::debug!(%error, "no space is reserved for write buffers");
                *held_bytes = 0;
                remove(disk, &self.folder);
            }
        }
    }

    /// Ends buffering. Frees the space, unless buffers may still need it.
    pub(super) fn release_reserve(&self) {
        let mut bytes = self.reserve.bytes.lock();
        self.reserve.is_held.store(false, Ordering::Release);
        if *bytes > 0 && (self.buffers.used_bytes() == 0 || self.state.lock().is_stopped) {
            *bytes = 0;
            remove(&*self.env.disk, &self.folder);
        }
    }

    /// Ends buffering, and frees a part of the space. Returns `false` if there is none.
    fn shrink_reserve(&self) -> bool {
        let mut bytes = self.reserve.bytes.lock();
        self.reserve.is_held.store(false, Ordering::Release);
        // After a stop, the folder may belong to another journal.
        if *bytes == 0 || self.state.lock().is_stopped {
            return false;
        }
        *bytes =
            bytes.saturating_sub((self.sizes.buffer_bytes as u64 / STEPS).max(PAGE_BYTES as u64));
        let file = self
            .env
            .disk
            .open(&self.folder.join(FILE_NAME), OpenMode::ReadWrite);
        // A file system with a journal may keep freed blocks until their release is durable.
        let shrunk = file.and_then(|file| file.set_len(*bytes).and_then(|()| file.sync_data()));
        if *bytes == 0 || shrunk.is_err() {
            *bytes = 0;
            remove(&*self.env.disk, &self.folder);
        }
        true
    }

    /// Runs a drain. On a full disk it runs again, with space from the reserve.
    pub(crate) fn drain_with_reserve(&self, drain: impl Fn() -> Result<()>) -> Result<()> {
        loop {
            let Err(error) = drain() else { return Ok(()) };
            if error.is_disk_full() && self.shrink_reserve() {
                continue;
            }
            if error.is_disk_full() && !self.reserve.is_failing.swap(true, Ordering::Relaxed) {
                tracing::warn!(event = "drain_failed", %error, "write buffers cannot be written: their acknowledged records stay in the journal, and their partitions wait for free space");
            }
            return Err(error);
        }
    }
}
