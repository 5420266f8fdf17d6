//! A disk whose syncs of some logs take as long as a test wants.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use dlog_env::Env;
use dlog_storage::disk::{
    DirEntry, DirHandle, DirLock, Disk, DiskFile, Mapping, OpenMode, SimDisk,
};
use parking_lot::{Condvar, Mutex};

/// The folder with the log of the topic `t`.
pub const RECORDS: &str = "/t-0/";

/// The folder with the log of the metadata.
pub const METADATA: &str = "/raft/";

/// The folder with the log of the coordinator of transactions.
pub const TRANSACTIONS: &str = "/__transaction_state-0/";

/// The setting for tests that hold one node's syncs. A verdict would move its partitions, and send its clients away.
pub const NO_VERDICTS: (&str, &str) = ("dlog.degraded.auto", "false");

/// The folders whose logs are not synced for now.
type Held = Arc<(Mutex<BTreeSet<&'static str>>, Condvar)>;

/// A disk whose syncs of a log take as long as the test wants.
#[derive(Clone, Debug, Default)]
pub struct SlowDisk {
    disk: SimDisk,
    held: Held,
}

impl SlowDisk {
    /// Lets no sync of the log in a folder end.
    pub fn hold(&self, folder: &'static str) {
        self.held.0.lock().insert(folder);
    }

    pub fn release(&self, folder: &str) {
        self.held.0.lock().remove(folder);
        self.held.1.notify_all();
    }

    pub fn env(&self) -> Env {
        Env {
            disk: Arc::new(self.clone()),
            ..Env::real()
        }
    }
}

#[derive(Debug)]
struct SlowFile {
    file: Arc<dyn DiskFile>,
    folder: &'static str,
    held: Held,
}

impl DiskFile for SlowFile {
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_all_at(parts, position)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        let (held, changed) = &*self.held;
        changed.wait_while(&mut held.lock(), |held| held.contains(self.folder));
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        self.file.map(len)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }
}

impl Disk for SlowDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        let is_log = path.extension().is_some_and(|it| it == "log");
        let path = path.to_string_lossy();
        let mut folders = [RECORDS, METADATA, TRANSACTIONS].into_iter();
        match folders.find(|folder| is_log && path.contains(folder)) {
            Some(folder) => Ok(Arc::new(SlowFile {
                file,
                folder,
                held: self.held.clone(),
            })),
            None => Ok(file),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        self.disk.open_dir(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.disk.try_lock(path)
    }
}
