//! The real file system without syncs, for development.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use crate::interface::create_missing_dirs;
use crate::{DirEntry, DirHandle, DirLock, Disk, DiskFile, Mapping, OpenMode, RealDisk, Space};

/// [`RealDisk`] with syncs that do nothing. Its files survive the end of the process. **A power loss can damage all of them.**
#[derive(Clone, Copy, Debug, Default)]
pub struct UnsyncedDisk;

#[derive(Debug)]
struct UnsyncedFile(Arc<dyn DiskFile>);

#[derive(Debug)]
struct UnsyncedDir;

impl DirHandle for UnsyncedDir {
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Disk for UnsyncedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(UnsyncedFile(RealDisk.open(path, mode)?)))
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        // Callers rely on the error for a missing folder.
        RealDisk.open_dir(dir)?;
        Ok(Box::new(UnsyncedDir))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        create_missing_dirs(self, path, &Path::is_dir, &|path| self.create_dir(path))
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

impl DiskFile for UnsyncedFile {
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.0.write_all_at(parts, position)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.0.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        self.0.map(len)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.0.descriptor()
    }
}
