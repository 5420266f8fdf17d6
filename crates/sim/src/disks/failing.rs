//! A disk on which chosen calls of a server fail.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dlog_storage::disk::{
    DirEntry, DirHandle, DirLock, Disk, DiskFile, ExpectedUse, Mapping, OpenMode, SimDisk,
    SimFault, Space,
};
use parking_lot::Mutex;

use super::FileKind;
use super::damage::BAD_SECTOR;

/// The groups of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Opens an existing file or directory.
    Open,
    /// Creates a file or directory.
    Create,
    /// Reads or maps a file, gets its size, or lists a directory.
    Read,
    /// Writes to a file, or changes its size.
    Write,
    /// Syncs a file or directory.
    Sync,
    /// Renames a file or directory.
    Rename,
    /// Removes a file or directory.
    Remove,
}

/// The way in which calls fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The next such call returns this `errno`.
    Once(Call, i32),
    /// Each such call returns this `errno`.
    Always(Call, i32),
    /// Syncs succeed, but make nothing durable.
    IgnoredSyncs,
}

/// The files whose calls fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// All files and directories.
    All,
    /// One group of files.
    Of(FileKind),
    /// The first segment of the partition with this topic and index.
    FirstSegment(&'static str, i32),
}

impl Files {
    fn include(self, path: &Path) -> bool {
        match self {
            Self::All => true,
            Self::Of(kind) => kind == FileKind::of(path),
            Self::FirstSegment(topic, index) => {
                path.ends_with(format!("{topic}-{index}/{:020}.log", 0))
            }
        }
    }
}

/// A fault of the calls on some files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallFault {
    /// The calls and their result.
    pub failure: Failure,
    /// The affected files.
    pub files: Files,
}

/// The current fault of one machine.
#[derive(Debug, Default)]
pub struct CallFaults {
    fault: Mutex<Option<CallFault>>,
    is_server_running: AtomicBool,
    /// Whether reads must look for bad sectors.
    has_bad_sectors: AtomicBool,
}

impl CallFaults {
    /// Begins or ends a fault.
    pub fn set(&self, fault: Option<CallFault>) {
        *self.fault.lock() = fault;
    }

    /// Makes reads of bad sectors fail from now on.
    pub fn expect_bad_sectors(&self) {
        self.has_bad_sectors.store(true, Ordering::Relaxed);
    }

    /// Runs a step of the server. Only these calls fail, because the checks between two steps read through the same open files.
    pub fn apply_to(&self, step: impl FnOnce()) {
        self.is_server_running.store(true, Ordering::Relaxed);
        step();
        self.is_server_running.store(false, Ordering::Relaxed);
    }

    fn failure_of(&self, path: &Path) -> Option<Failure> {
        let fault = (*self.fault.lock())?;
        let applies = self.is_server_running.load(Ordering::Relaxed) && fault.files.include(path);
        applies.then_some(fault.failure)
    }

    fn check(&self, call: Call, path: &Path) -> io::Result<()> {
        let errno = match self.failure_of(path) {
            Some(Failure::Always(failing, errno)) if failing == call => errno,
            Some(Failure::Once(failing, errno)) if failing == call => {
                self.set(None);
                errno
            }
            _ => return Ok(()),
        };
        tracing::debug!(?call, ?path, errno, "a disk call fails");
        Err(io::Error::from_raw_os_error(errno))
    }
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub struct FailingDisk {
    /// The disk that stores the files.
    pub inner: SimDisk,
    /// Decides which calls fail.
    pub faults: Arc<CallFaults>,
}

impl FailingDisk {
    /// Returns the inner disk, unless the call fails.
    fn attempt(&self, call: Call, path: &Path) -> io::Result<&SimDisk> {
        self.faults.check(call, path)?;
        Ok(&self.inner)
    }

    fn handle<T>(&self, inner: T, path: &Path) -> Handle<T> {
        Handle {
            inner,
            path: path.to_path_buf(),
            disk: self.clone(),
        }
    }
}

impl Disk for FailingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let call = match mode {
            OpenMode::Create => Call::Create,
            OpenMode::Read | OpenMode::ReadWrite => Call::Open,
        };
        let file = self.attempt(call, path)?.open(path, mode)?;
        Ok(Arc::new(self.handle(file, path)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.attempt(Call::Rename, to)?.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.attempt(Call::Remove, path)?.remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.attempt(Call::Create, path)?.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.attempt(Call::Create, path)?.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.attempt(Call::Remove, path)?.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.attempt(Call::Read, dir)?.list(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        let opened = self.attempt(Call::Open, dir)?.open_dir(dir)?;
        Ok(Box::new(self.handle(opened, dir)))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.attempt(Call::Open, path)?.try_lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }
}

/// An open file or directory.
#[derive(Debug)]
struct Handle<T> {
    inner: T,
    path: PathBuf,
    disk: FailingDisk,
}

impl<T> Handle<T> {
    /// Returns the inner handle, unless the call fails.
    fn attempt(&self, call: Call) -> io::Result<&T> {
        self.disk.faults.check(call, &self.path)?;
        Ok(&self.inner)
    }

    fn ignores_syncs(&self) -> bool {
        self.disk.faults.failure_of(&self.path) == Some(Failure::IgnoredSyncs)
    }
}

impl DirHandle for Handle<Box<dyn DirHandle>> {
    fn sync(&self) -> io::Result<()> {
        if self.ignores_syncs() {
            return Ok(());
        }
        self.attempt(Call::Sync)?.sync()
    }
}

impl DiskFile for Handle<Arc<dyn DiskFile>> {
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let Err(error) = self.attempt(Call::Write) else {
            return self.inner.write_all_at(parts, position);
        };
        // A failed write may have stored some of its bytes.
        let stored = parts.first().map_or(&[][..], |it| &it[..it.len() / 2]);
        self.inner
            .write_all_at(&mut [IoSlice::new(stored)], position)?;
        Err(error)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let len = self.attempt(Call::Read)?.read_at(buffer, position)?;
        let faults = &self.disk.faults;
        if faults.has_bad_sectors.load(Ordering::Relaxed)
            && faults.is_server_running.load(Ordering::Relaxed)
            && buffer[..len]
                .windows(BAD_SECTOR.len())
                .any(|it| it == BAD_SECTOR)
        {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.ignores_syncs() {
            return Ok(());
        }
        let Err(error) = self.attempt(Call::Sync) else {
            return self.inner.sync_data();
        };
        // As on Linux, the pages become clean without having been written.
        self.disk.inner.set_fault(SimFault {
            sync_loses_at: Some(0),
            ..SimFault::default()
        });
        self.inner.sync_data().map_err(|_| error)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.attempt(Call::Write)?.set_len(len)
    }

    fn free_tail(&self) -> io::Result<Option<u64>> {
        self.attempt(Call::Write)?.free_tail()
    }

    fn len(&self) -> io::Result<u64> {
        self.attempt(Call::Read)?.len()
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        self.attempt(Call::Read)?.map(len)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn advise(&self, expected: ExpectedUse, position: u64, len: u64) {
        self.inner.advise(expected, position, len);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DATA_DIR, evict_cache};
    use super::*;

    const PATH: &str = "/data/file";

    /// A file with one unsynced sector of ones.
    fn written(failure: Failure, files: Files) -> (FailingDisk, Arc<dyn DiskFile>) {
        let disk = FailingDisk {
            inner: SimDisk::new(),
            faults: Arc::default(),
        };
        disk.create_dir_all(Path::new(DATA_DIR)).unwrap();
        disk.inner.set_content(Path::new(PATH), Vec::new());
        let file = disk.open(Path::new(PATH), OpenMode::ReadWrite).unwrap();
        file.write_all_at(&mut [IoSlice::new(&[1; 512])], 0)
            .unwrap();
        disk.faults.set(Some(CallFault { failure, files }));
        (disk, file)
    }

    #[test]
    fn data_of_a_failed_sync_is_readable_until_it_is_evicted() {
        let (disk, file) = written(Failure::Once(Call::Sync, libc::EDQUOT), Files::All);
        disk.faults.apply_to(|| {
            assert_eq!(
                file.sync_data().unwrap_err().raw_os_error(),
                Some(libc::EDQUOT)
            );
            file.sync_data().unwrap();
        });
        file.write_all_at(&mut [IoSlice::new(&[2])], 512).unwrap();
        let disk = disk.inner.process_kill();
        assert_eq!(disk.content(Path::new(PATH)).unwrap()[511..], [1, 2]);
        evict_cache(&disk).unwrap();
        assert_eq!(disk.content(Path::new(PATH)).unwrap()[511..], [0, 2]);
    }

    #[test]
    fn a_power_loss_can_lose_the_data_of_an_ignored_sync() {
        let (disk, file) = written(Failure::IgnoredSyncs, Files::All);
        disk.faults.apply_to(|| file.sync_data().unwrap());
        let left = |seed| disk.inner.power_loss(seed).content(Path::new(PATH));
        assert!((0..20).any(|seed| left(seed).unwrap().is_empty()));
    }

    #[test]
    fn only_the_chosen_calls_of_the_server_on_the_chosen_files_fail() {
        for (files, fails) in [(FileKind::Node, true), (FileKind::Raft, false)] {
            let (disk, file) = written(Failure::Always(Call::Read, libc::EIO), Files::Of(files));
            for _ in 0..2 {
                disk.faults.apply_to(|| {
                    assert_eq!(file.read_at(&mut [0], 0).is_err(), fails);
                    file.sync_data().unwrap();
                });
                file.read_at(&mut [0], 0).unwrap();
            }
        }
    }
}
