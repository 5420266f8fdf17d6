//! The real file system.

#![expect(clippy::disallowed_methods, reason = "this is the seam")]

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt as _, FileExt, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

use crate::interface::create_missing_dirs;
use crate::system;
use crate::{DirEntry, DirHandle, DirLock, Disk, DiskFile, ExpectedUse, Mapping, OpenMode, Space};

/// The permission bits of each class of accounts.
const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

const GROUP_WRITE: u32 = 0o020;

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true).truncate(true);
            }
        }
        Ok(Arc::new(RealFile {
            file: system::open(&options, path)?,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        create_dir_if_missing(path, OWNER)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        create_missing_dirs(self, path, &Path::is_dir, &|path| self.create_dir(path))
    }

    fn create_shared_dir_all(&self, path: &Path) -> io::Result<()> {
        let create = |path: &Path| create_dir_if_missing(path, OWNER | GROUP | OTHERS);
        create_missing_dirs(self, path, &Path::is_dir, &create)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        let metadata = fs::metadata(dir)?;
        let mode = metadata.permissions().mode();
        let excluded = if mode & GROUP_WRITE == 0 {
            GROUP | OTHERS
        } else {
            OTHERS
        };
        if mode & excluded == 0 || !metadata.is_dir() {
            return Ok(());
        }
        fs::set_permissions(dir, fs::Permissions::from_mode(mode & !excluded))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn remove_empty_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<Option<i64>> {
        let since = fs::metadata(path)?
            .modified()?
            .duration_since(std::time::UNIX_EPOCH);
        Ok(since
            .ok()
            .and_then(|since| since.as_millis().try_into().ok()))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                // The owner of the folder may replace files meanwhile, and has removed this one.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            // All our files have UTF-8 names.
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            let len = if metadata.is_dir() { 0 } else { metadata.len() };
            entries.push(DirEntry {
                name,
                len,
                is_dir: metadata.is_dir(),
            });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        Ok(Box::new(RealDir(File::open(dir)?)))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(RealLock { file }))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        system::space(path)
    }

    fn ignores_case(&self, dir: &Path) -> bool {
        dir.join(crate::LOCK_FILE.to_ascii_uppercase()).exists()
    }
}

fn create_dir_if_missing(path: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        other => other,
    }
}

#[derive(Debug)]
struct RealDir(File);

impl DirHandle for RealDir {
    fn sync(&self) -> io::Result<()> {
        system::sync_folder(&self.0)
    }
}

/// The lock lasts until it is released or the last copy of the descriptor is closed.
#[derive(Debug)]
struct RealLock {
    file: File,
}

impl DirLock for RealLock {}

impl Drop for RealLock {
    /// Releases the lock. Closing the file would not be enough: a child process that another thread is
    /// starting has a copy of the descriptor until its `exec`.
    fn drop(&mut self) {
        // If this fails, closing the file still releases the lock a moment later.
        let _ = self.file.unlock();
    }
}

#[derive(Debug)]
struct RealFile {
    file: File,
}

impl DiskFile for RealFile {
    fn write_all_at(&self, mut parts: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            match rustix::io::pwritev(&self.file, parts, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut parts, written);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len() {
            match self
                .file
                .read_at(&mut buffer[read..], position + read as u64)
            {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn sync_data(&self) -> io::Result<()> {
        system::sync_file(&self.file)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn free_tail(&self) -> io::Result<Option<u64>> {
        system::free_tail(&self.file)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if system::allocate(&self.file, len)? {
            return Ok(());
        }
        // Written zeros reserve the space, too.
        crate::write_zeros(self, self.len()?, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        Mapping::of_file(&self.file, len)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn advise(&self, expected: ExpectedUse, position: u64, len: u64) {
        system::advise(&self.file, expected, position, len);
    }

    fn start_write_back(&self, position: u64, len: u64) {
        system::start_write_back(&self.file, position, len);
    }
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_folder_is_listed_while_files_in_it_come_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let is_done = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(std::sync::atomic::Ordering::Relaxed) {
                    for name in ["a", "b", "c", "d"] {
                        fs::write(dir.path().join(name), "").unwrap();
                        fs::remove_file(dir.path().join(name)).unwrap();
                    }
                }
            });
            let listed: io::Result<Vec<_>> =
                (0..5_000).map(|_| RealDisk.list(dir.path())).collect();
            is_done.store(true, std::sync::atomic::Ordering::Relaxed);
            listed.unwrap();
        });
    }

    #[test]
    fn a_read_behind_a_write_leaves_the_access_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealDisk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"abc")], 0).unwrap();
        let long_ago = fs::FileTimes::new().set_accessed(std::time::UNIX_EPOCH);
        File::open(&path).unwrap().set_times(long_ago).unwrap();
        assert_eq!(file.read_at(&mut [0; 3], 0).unwrap(), 3);
        let accessed = fs::metadata(&path).unwrap().accessed().unwrap();
        assert_eq!(accessed, std::time::UNIX_EPOCH);
    }

    #[test]
    fn what_is_in_a_socket_survives_that_its_file_is_freed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealDisk.open(&path, OpenMode::Create).unwrap();
        let bytes: Vec<u8> = (0..=250).cycle().take((5 << 20) + 7).collect();
        file.write_all_at(&mut [IoSlice::new(&bytes)], 0).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.free_tail().unwrap(), None, "it has a name");
        assert_eq!(file.len().unwrap(), bytes.len() as u64);
        RealDisk.remove_file(&path).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut lefts = Vec::new();
        let mut sent = Vec::new();
        // Where each of the cuts is going to be, and at the end.
        for begin in [(2 << 20) - 9_000, (4 << 20) - 9_000, bytes.len() - 18_000] {
            let sender = TcpStream::connect(address).unwrap();
            let receiver = listener.accept().unwrap().0;
            let (mut at, end) = (begin as u64, (begin + 18_000) as u64);
            while at < end {
                let descriptor = file.descriptor().unwrap();
                let left = (end - at) as usize;
                rustix::fs::sendfile(&sender, descriptor, Some(&mut at), left).unwrap();
            }
            sent.push((begin, sender, receiver));
        }
        while lefts.last() != Some(&0) {
            lefts.push(file.free_tail().unwrap().unwrap());
        }
        assert_eq!(lefts, [4 << 20, 2 << 20, 0]);
        for (begin, sender, mut receiver) in sent {
            drop(sender);
            let mut received = Vec::new();
            receiver.read_to_end(&mut received).unwrap();
            assert!(received == bytes[begin..begin + 18_000], "from {begin}");
        }
    }
}
