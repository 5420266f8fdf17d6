//! The disk of a demo's node: the real one, whose syncs of files are slow while a marker file exists.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dlog_storage::disk::{
    DirEntry, DirHandle, DirLock, Disk, DiskFile, ExpectedUse, Mapping, OpenMode, RealDisk, Space,
};

/// The time that a slow disk adds to each sync.
pub const SYNC_DELAY: Duration = Duration::from_millis(200);

/// A disk that another process can make slow.
#[derive(Debug)]
pub struct SlowDisk {
    /// The disk is slow while this file exists.
    pub marker: Arc<Path>,
}

#[derive(Debug)]
struct SlowFile {
    file: Arc<dyn DiskFile>,
    marker: Arc<Path>,
}

impl Disk for SlowDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(SlowFile {
            file: RealDisk.open(path, mode)?,
            marker: self.marker.clone(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        RealDisk.make_private(dir)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }

    fn remove_empty_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_empty_dir(path)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<Option<i64>> {
        RealDisk.modified_ms(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        RealDisk.list(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        RealDisk.open_dir(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        RealDisk.try_lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }

    fn ignores_case(&self, dir: &Path) -> bool {
        RealDisk.ignores_case(dir)
    }
}

impl DiskFile for SlowFile {
    fn sync_data(&self) -> io::Result<()> {
        if self.marker.exists() {
            std::thread::sleep(SYNC_DELAY);
        }
        self.file.sync_data()
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_all_at(parts, position)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buffer, position)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn free_tail(&self) -> io::Result<Option<u64>> {
        self.file.free_tail()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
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

    fn advise(&self, expected: ExpectedUse, position: u64, len: u64) {
        self.file.advise(expected, position, len);
    }

    fn start_write_back(&self, position: u64, len: u64) {
        self.file.start_write_back(position, len);
    }
}
