//! The open file of a segment: opened when needed, closed when descriptors run short.
//!
//! Invariants: a file with unsynced bytes stays open, because Linux reports a failed write-back only
//! through descriptors that were open at the time; a file that lost its name stays open, because it could
//! not be opened again; a file is never closed while anyone has a handle to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use super::kept::KeptFile;
use crate::disk::{DiskFile, Reopenable};

/// Holds the open file of a segment; empty while the file is closed.
#[derive(Debug, Default)]
pub(crate) struct FileSlot {
    file: RwLock<Option<Arc<KeptFile>>>,
    is_pinned: AtomicBool,
}

impl FileSlot {
    /// The file, if it is open.
    pub(super) fn get(&self) -> Option<Arc<dyn DiskFile>> {
        let slot = self.file.read();
        let file = slot.as_ref()?;
        // Load first, since it is usually set: a store would take the cache line from other processors on
        // each read.
        if !file.was_used.load(Ordering::Relaxed) {
            file.was_used.store(true, Ordering::Relaxed);
        }
        Some(file.clone())
    }

    /// The file, if it is open. This does not count as a use.
    pub(crate) fn kept(&self) -> Option<Arc<KeptFile>> {
        self.with(Arc::clone)
    }

    /// Runs `work` on the file, if it is open. The work must not wait for the disk.
    pub(super) fn with<T>(&self, work: impl FnOnce(&Arc<KeptFile>) -> T) -> Option<T> {
        self.file.read().as_ref().map(work)
    }

    /// Stores a file that was just opened. If another thread was faster, its file is returned instead, with
    /// false.
    pub(super) fn keep(&self, file: Arc<dyn DiskFile>) -> (Arc<dyn DiskFile>, bool) {
        let mut slot = self.file.write();
        let is_new = slot.is_none();
        let kept = slot.get_or_insert_with(|| Arc::new(KeptFile::new(file)));
        (kept.clone(), is_new)
    }

    /// Closes the file, which must be synced or no longer needed. Readers that have a handle keep it.
    pub(super) fn close(&self) {
        let closed = self.file.write().take();
        drop(closed);
    }

    /// Forbids closing the file, or allows it again.
    pub(super) fn pin(&self, is_pinned: bool) {
        self.is_pinned.store(is_pinned, Ordering::Release);
    }

    /// The open file, if there is no other handle.
    pub(super) fn unshared(&self) -> Option<Arc<dyn DiskFile>> {
        let mut slot = self.file.write();
        let file = slot.as_mut()?;
        Arc::get_mut(file)?;
        Some(file.clone())
    }
}

impl Reopenable for FileSlot {
    fn close_if_idle(&self) -> bool {
        // If the lock is taken, the file is in use.
        let Some(mut slot) = self.file.try_write() else {
            return false;
        };
        let Some(file) = slot.as_mut() else {
            return true;
        };
        let was_used = file.was_used.swap(false, Ordering::Relaxed);
        // The write lock keeps others from taking a handle. `get_mut` succeeds only if there is none, and
        // then also sees the changes of the last holder.
        let is_synced = Arc::get_mut(file).is_some_and(KeptFile::is_synced);
        if was_used || !is_synced || self.is_pinned.load(Ordering::Acquire) {
            return false;
        }
        let closed = slot.take();
        drop(slot);
        drop(closed);
        true
    }

    fn sync_and_close(&self) -> bool {
        if self.is_pinned.load(Ordering::Acquire) {
            return false;
        }
        // The slot and this call have the only handles, unless the file is in use.
        let unused = self.kept().filter(|file| Arc::strong_count(file) == 2);
        if let Some(file) = unused {
            file.sync_before_close();
            file.was_used.store(false, Ordering::Relaxed);
        }
        self.close_if_idle()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, OpenMode, SimDisk, SimFault};

    fn slot() -> (FileSlot, Arc<dyn DiskFile>) {
        let opened = SimDisk::new().open(Path::new("/f"), OpenMode::Create);
        let slot = FileSlot::default();
        let (file, is_new) = slot.keep(opened.unwrap());
        assert!(is_new);
        (slot, file)
    }

    /// The first call only clears the flag `was_used`.
    fn closes(slot: &FileSlot) -> bool {
        slot.close_if_idle() || slot.close_if_idle()
    }

    #[test]
    fn a_file_that_somebody_holds_stays_open() {
        let (slot, file) = slot();
        assert!(!closes(&slot));
        drop(file);
        assert!(slot.get().is_some());
        assert!(closes(&slot));
        assert!(slot.get().is_none());
    }

    #[test]
    fn bytes_that_no_sync_covers_keep_a_file_open() {
        let (slot, file) = slot();
        file.write_all_at(&mut [IoSlice::new(b"x")], 0).unwrap();
        drop(file);
        assert!(!closes(&slot));
        slot.get().unwrap().sync_data().unwrap();
        slot.get().unwrap().set_len(0).unwrap();
        assert!(!closes(&slot));
        slot.get().unwrap().sync_data().unwrap();
        assert!(closes(&slot));
    }

    #[test]
    fn an_unsynced_file_is_synced_before_it_is_closed() {
        let (slot, file) = slot();
        file.write_all_at(&mut [IoSlice::new(b"x")], 0).unwrap();
        assert!(!slot.sync_and_close(), "the file is in use");
        drop(file);
        assert!(slot.sync_and_close());
    }

    #[test]
    fn the_log_receives_the_error_of_a_sync_that_it_did_not_request() {
        let disk = SimDisk::new();
        let slot = FileSlot::default();
        let (file, _) = slot.keep(disk.open(Path::new("/f"), OpenMode::Create).unwrap());
        file.write_all_at(&mut [IoSlice::new(b"x")], 0).unwrap();
        drop(file);
        disk.set_fault(SimFault {
            sync_loses_at: Some(0),
            ..SimFault::default()
        });
        assert!(!slot.sync_and_close());
        assert!(!slot.sync_and_close(), "a second sync proves nothing");
        assert!(slot.get().unwrap().sync_data().is_err());
    }

    #[test]
    fn a_file_without_a_name_stays_open() {
        let (slot, file) = slot();
        drop(file);
        slot.pin(true);
        assert!(!closes(&slot));
        slot.pin(false);
        assert!(closes(&slot));
    }
}
