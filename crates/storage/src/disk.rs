//! The file-system interface: every byte that the engine reads or writes passes through [`Disk`].
//!
//! The engine runs on the real file system ([`RealDisk`]) and on a simulated one ([`SimDisk`]) that loses
//! what was not synced, so that tests can simulate thousands of power losses.
//!
//! Invariants that the engine relies on, and that both implementations keep:
//! - after [`DiskFile::sync_data`] returns, the bytes written before, and the file size, survive a power loss;
//! - a name that was created, renamed or removed survives only after [`Disk::sync_dir`] on its directory;
//! - after a failed `sync_data` it is unknown which bytes are on the disk, and a second call proves nothing.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use dlog_disk::compat;
#[doc(hidden)]
pub use dlog_disk::is_shortage;
pub use dlog_disk::{
    BoundedDisk, DirEntry, DirHandle, DirLock, Disk, DiskFile, ExpectedUse, Kept, KeptOpen,
    Mapping, OpenMode, RealDisk, Reopenable, SimDisk, SimFault, Space, SplitMix, UnsyncedDisk,
    each_seed, is_hollow, max_mappings, max_open_files, read_exact_at, read_file, reserve_space,
};
pub(crate) use dlog_disk::{LOCK_FILE, parent_of, write_zeros};

use crate::error::{IoContext, StorageError};

/// As [`compat::open_dir`], with an error that names the directory.
pub(crate) fn open_dir<'a>(
    disk: &'a dyn Disk,
    dir: &'a Path,
) -> Result<Box<dyn DirHandle + 'a>, StorageError> {
    compat::open_dir(disk, dir).context("open", dir)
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
