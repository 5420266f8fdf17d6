//! The [`Disk`] and [`DiskFile`] traits, and functions that work with any implementation of them.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::bounded::Kept;
use crate::mapping::Mapping;
use crate::system::types::{ExpectedUse, Space};

/// The name of the file that locks a directory.
pub const LOCK_FILE: &str = ".lock";

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Existing file, reading only.
    Read,
    /// Existing file, reading and writing.
    ReadWrite,
    /// Created when missing, emptied when present, reading and writing.
    Create,
}

/// One entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// File name without its folder.
    pub name: String,
    /// Size in bytes (0 for folders).
    pub len: u64,
    /// Whether it is a folder.
    pub is_dir: bool,
}

/// An exclusive lock on a folder, released when dropped.
pub trait DirLock: Send + Sync + Debug {}

/// An open folder. Open it before the first of several changes, so that they cannot fail half way for want
/// of a file descriptor.
pub trait DirHandle: Send + Sync + Debug {
    /// Makes names created, renamed and removed in the folder durable.
    ///
    /// # Errors
    /// The operating system's error; see the crate's invariants.
    fn sync(&self) -> io::Result<()>;
}

/// A file system as the engine sees it.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// The operating system's error.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing the target, or a folder, whose target must not exist. Durable after
    /// [`Disk::sync_dir`].
    ///
    /// # Errors
    /// The operating system's error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// The operating system's error.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory for its owner only, in an existing one, unless it exists. Durable after [`Disk::sync_dir`] on its
    /// parent.
    ///
    /// # Errors
    /// The operating system's error.
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)
    }
    /// Creates a directory and its missing parents for their owner only, each durably linked into its parent.
    ///
    /// # Errors
    /// The operating system's error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// As [`Disk::create_dir_all`], but the umask decides who has access. For directories that several accounts may write to.
    ///
    /// # Errors
    /// The operating system's error.
    fn create_shared_dir_all(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)
    }
    /// Closes an existing directory to all but its owner. A group that may write to it keeps its access, because a container with
    /// an arbitrary user id relies on that. Does nothing on a disk without owners.
    ///
    /// # Errors
    /// The operating system's error, for example if the folder belongs to another account.
    fn make_private(&self, dir: &Path) -> io::Result<()> {
        let _ = dir;
        Ok(())
    }
    /// Removes a folder with all it contains.
    ///
    /// # Errors
    /// The operating system's error.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Removes a folder if it is empty. Does nothing on a disk that cannot check that in the same step.
    ///
    /// # Errors
    /// The operating system's error, also if the folder is not empty.
    fn remove_empty_dir(&self, path: &Path) -> io::Result<()> {
        let _ = path;
        Ok(())
    }

    /// The time of the last write to a file, in Unix ms. `None` on a disk without times.
    ///
    /// # Errors
    /// The operating system's error.
    fn modified_ms(&self, path: &Path) -> io::Result<Option<i64>> {
        let _ = path;
        Ok(None)
    }

    /// Lists a folder, sorted by name.
    ///
    /// # Errors
    /// The operating system's error.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// Opens a folder. A disk that does not implement this implements [`Disk::sync_dir`].
    ///
    /// # Errors
    /// The operating system's error; [`io::ErrorKind::Unsupported`] if the disk can only sync folders by name.
    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        let _ = dir;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes names created, renamed and removed in a folder durable.
    ///
    /// # Errors
    /// The operating system's error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.open_dir(dir)?.sync()
    }
    /// Locks a folder by a lock file; `None` when it is locked already.
    ///
    /// # Errors
    /// The operating system's error.
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>>;
    /// The space of the file system that a path is on. Does not wait for the disk on local file systems.
    ///
    /// # Errors
    /// The operating system's error; [`io::ErrorKind::Unsupported`] where it is unknown.
    fn space(&self, path: &Path) -> io::Result<Space> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether names in a locked folder are the same file if they differ only in case, as on macOS by default.
    fn ignores_case(&self, dir: &Path) -> bool {
        let _ = dir;
        false
    }
    /// The files and mappings that are kept open, with their limits; `None` without limits.
    fn kept(&self) -> Option<&Kept> {
        None
    }
}

/// An open file with positional access; safe to use from several threads.
pub trait DiskFile: Send + Sync + Debug {
    /// Writes all bytes at a position, growing the file when needed.
    ///
    /// # Errors
    /// The operating system's error; part of the bytes may have been written.
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    ///
    /// # Errors
    /// The operating system's error.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Makes written bytes and the file size durable (`fdatasync`).
    ///
    /// # Errors
    /// The operating system's error; see the crate's invariants.
    fn sync_data(&self) -> io::Result<()>;
    /// Cuts or extends (with zeros) the file.
    ///
    /// # Errors
    /// The operating system's error.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Truncates a deleted file by a few MiB, to free its space in small steps. It removes whole pages of
    /// the page cache, because `sendfile` may still be sending from them, and a partly truncated page would
    /// be sent as zeros. Returns the remaining size; `None` for a file that still has a name, or if the
    /// system cannot do it.
    ///
    /// # Errors
    /// The operating system's error.
    fn free_tail(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// Grows the file to `len` bytes with zeros, and reserves the disk space.
    ///
    /// # Errors
    /// The operating system's error; the file may have grown by less.
    fn allocate(&self, len: u64) -> io::Result<()> {
        let have = self.len()?;
        write_zeros(self, have, len)
    }
    /// Current size in bytes.
    ///
    /// # Errors
    /// The operating system's error.
    fn len(&self) -> io::Result<u64>;
    /// Maps the first `len` bytes for reading.
    ///
    /// # Errors
    /// The operating system's error.
    fn map(&self, len: usize) -> io::Result<Mapping>;
    /// The descriptor for `sendfile`, where there is one.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
    /// Splits a range that has no descriptor because it ends in a write buffer. Returns the file for the front of the range, and a
    /// copy of the rest; either part may be empty. `None` for other files, and without memory for the copy. Never waits for the disk.
    fn split_unwritten(&self, _position: u64, _len: usize) -> Option<(Arc<dyn DiskFile>, Bytes)> {
        None
    }
    /// Fills `buffer` if a write buffer has all of its bytes, and returns whether it did. Never waits for the disk.
    fn read_unwritten(&self, _buffer: &mut [u8], _position: u64) -> bool {
        false
    }
    /// Tells the operating system how a range will be used. It may ignore this.
    fn advise(&self, _use: ExpectedUse, _position: u64, _len: u64) {}
    /// Starts writing the dirty pages of a range, without waiting for them. This makes nothing durable, and leaves write errors
    /// to the next sync.
    fn start_write_back(&self, _position: u64, _len: u64) {}
    /// Reports that a range which a log has returned could not be read, for example by `sendfile`.
    #[doc(hidden)]
    fn report_unreadable(&self) {}
    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// The operating system's error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// The parent directory of a path; `.` for a bare file name.
pub fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Implements [`Disk::create_dir_all`] for a disk that can tell whether a folder exists.
pub(crate) fn create_missing_dirs(
    disk: &dyn Disk,
    path: &Path,
    exists: &dyn Fn(&Path) -> bool,
    create: &dyn Fn(&Path) -> io::Result<()>,
) -> io::Result<()> {
    if exists(path) {
        return Ok(());
    }
    let parent = parent_of(path);
    if exists(parent) {
        // An earlier process may have created it and ended before its name was durable.
        match disk.sync_dir(parent_of(parent)) {
            // Without permission for the folder above, this user cannot have created it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    } else {
        create_missing_dirs(disk, parent, exists, create)?;
    }
    create(path)?;
    disk.sync_dir(parent)
}

/// Writes zeros from `position` up to `end`.
///
/// # Errors
/// The operating system's error; some of the zeros may have been written.
pub fn write_zeros<F: DiskFile + ?Sized>(file: &F, mut position: u64, end: u64) -> io::Result<()> {
    while position < end {
        let part = (end - position).min(ZEROS.len() as u64) as usize;
        file.write_all_at(&mut [IoSlice::new(&ZEROS[..part])], position)?;
        position += part as u64;
    }
    Ok(())
}

/// Reads exactly `buffer.len()` bytes.
///
/// # Errors
/// [`io::ErrorKind::UnexpectedEof`] when the file ends first.
pub fn read_exact_at(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> io::Result<()> {
    let read = file.read_at(buffer, position)?;
    if read < buffer.len() {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
    }
    Ok(())
}

/// Reads a whole file, refusing one larger than `limit` bytes.
///
/// # Errors
/// The operating system's error, or [`io::ErrorKind::FileTooLarge`].
pub fn read_file(disk: &dyn Disk, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = file.len()?;
    if len > limit {
        return Err(io::Error::from(io::ErrorKind::FileTooLarge));
    }
    let mut bytes = vec![0; len as usize];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}
