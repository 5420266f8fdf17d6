//! The file-system seam: every byte the engine reads or writes passes through [`Disk`].
//!
//! The engine runs on the real file system ([`RealDisk`]) and on a simulated one ([`SimDisk`]) that loses
//! what was not synced, so that tests can simulate thousands of power losses.
//!
//! Invariants the engine relies on, and both implementations keep:
//! - after [`DiskFile::sync_data`] returned, the bytes written before, and the file size, survive a power
//!   loss;
//! - a name created, renamed or removed survives only after [`Disk::sync_dir`] on its folder;
//! - after a failed `sync_data` it is unknown which bytes are on the disk, and a second one proves nothing.

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{IoContext, StorageError};

mod bounded;
mod limits;
mod mapping;
mod real;
mod sim;
mod unsynced;

pub use bounded::{BoundedDisk, Kept, KeptOpen, Reopenable};
pub(crate) use limits::{explain_shortage, is_shortage};
pub use limits::{max_mappings, max_open_files};
pub use mapping::Mapping;
pub use real::RealDisk;
pub use sim::{SimDisk, SimFault, SplitMix, each_seed};
pub use unsynced::UnsyncedDisk;

/// The file by which a folder is locked.
pub(crate) const LOCK_FILE: &str = ".lock";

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

/// How a range of a file will be used: advice for the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedUse {
    /// It is read from front to back, so read ahead.
    Sequential,
    /// Read only what is asked for.
    Exact,
    /// It is not needed soon, so drop it from the cache, except for dirty pages.
    NotSoon,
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

/// The space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Size in bytes.
    pub total_bytes: u64,
    /// Used bytes, by all programs.
    pub used_bytes: u64,
    /// Bytes that this process may still use. The rest may be reserved for root.
    pub free_bytes: u64,
}

/// An exclusive lock on a folder, released when dropped.
pub trait DirLock: Send + Sync + Debug {}

/// An open folder. Open it before the first of several changes, so that they cannot fail half way for want
/// of a file descriptor.
pub trait DirHandle: Send + Sync + Debug {
    /// Makes names created, renamed and removed in the folder durable.
    ///
    /// # Errors
    /// The operating system's error; see the module's invariants.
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
    /// Creates a folder in an existing one, unless it exists. Durable after [`Disk::sync_dir`] on its
    /// parent.
    ///
    /// # Errors
    /// The operating system's error.
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)
    }
    /// Creates a folder and its missing parents, each durably linked into its parent.
    ///
    /// # Errors
    /// The operating system's error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Lets only the owner of a folder open it. Does nothing on a disk without owners.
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
    /// The operating system's error; see the module's invariants.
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

/// Opens a folder, also of a disk that can only sync it by name.
pub(crate) fn open_dir<'a>(
    disk: &'a dyn Disk,
    dir: &'a Path,
) -> Result<Box<dyn DirHandle + 'a>, StorageError> {
    match disk.open_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            Ok(Box::new(NamedDir { disk, dir }))
        }
        opened => opened.context("open", dir),
    }
}

/// A folder of a disk that opens none.
#[derive(Debug)]
struct NamedDir<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
}

impl DirHandle for NamedDir<'_> {
    fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(self.dir)
    }
}

/// The folder that a path's last name is in.
pub(crate) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Implements [`Disk::create_dir_all`] for a disk that can tell whether a folder exists.
fn create_missing_dirs(
    disk: &dyn Disk,
    path: &Path,
    exists: &dyn Fn(&Path) -> bool,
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
        create_missing_dirs(disk, parent, exists)?;
    }
    disk.create_dir(path)?;
    disk.sync_dir(parent)
}

/// Writes zeros from a position up to another.
pub(crate) fn write_zeros<F: DiskFile + ?Sized>(
    file: &F,
    mut position: u64,
    end: u64,
) -> io::Result<()> {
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

/// Replaces a small file atomically: after a crash either the complete old or the complete new content is
/// there. Writes a temporary file, syncs it, renames it, and syncs the folder.
///
/// # Errors
/// The operating system's error; the old content stays.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    replace_file_named(disk, path, content).map_err(|error| match error {
        StorageError::Io { source, .. } => source,
        other => io::Error::other(other),
    })
}

/// As [`replace_file`], with an error that names the failed step, to tell a failed sync from a full disk.
pub(crate) fn replace_file_named(
    disk: &dyn Disk,
    path: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    // Opened first: were there no descriptor for it once the file is renamed, the caller would take the old
    // content for what counts, and the next start would find the new one.
    let dir = parent_of(path);
    let folder = open_dir(disk, dir)?;
    replace_file_lazily(disk, path, content)?;
    folder.sync().context("sync", dir)
}

/// As [`Disk::sync_dir`], with an error that tells a failed sync from a folder that could not be opened.
pub(crate) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    let folder = open_dir(disk, dir)?;
    folder.sync().context("sync", dir)
}

/// As [`replace_file`], but without syncing the folder: until its next sync a power loss may bring the old
/// content back.
pub(crate) fn replace_file_lazily(
    disk: &dyn Disk,
    path: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    let beside = temporary_name(path);
    let file = disk
        .open(&beside, OpenMode::Create)
        .context("create", &beside)?;
    file.write_all_at(&mut [IoSlice::new(content)], 0)
        .context("write", &beside)?;
    file.sync_data().context("sync", &beside)?;
    disk.rename(&beside, path).context("replace", path)
}

/// `{file name}.tmp`. It includes the extension, because the files of a segment differ only by that.
fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}
