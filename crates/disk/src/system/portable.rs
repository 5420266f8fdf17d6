//! The functions of `linux` for other systems. Those that only save time or memory do nothing.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

#[cfg(target_os = "macos")]
pub(crate) use super::macos::{allocate, space};
use super::types::{ExpectedUse, Space};

pub(crate) const MORE_SYSTEM_FILES: &str = "raise the sysctl kern.maxfiles";

pub(crate) const MORE_MAPPINGS: Option<&str> = None;

pub(crate) fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path)
}

/// On macOS, `fsync` leaves the data in the cache of the drive. The standard library therefore uses `F_FULLFSYNC` there. File
/// systems on a network refuse that call, and get `fsync` instead.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    let is_refusal = |code| [libc::ENOTSUP, libc::ENOTTY, libc::EINVAL].contains(&code);
    match file.sync_all() {
        Err(error) if error.raw_os_error().is_some_and(is_refusal) => Ok(rustix::fs::fsync(file)?),
        synced => synced,
    }
}

pub(crate) fn sync_folder(folder: &File) -> io::Result<()> {
    sync_file(folder)
}

pub(crate) fn free_tail(_: &File) -> io::Result<Option<u64>> {
    Ok(None)
}

#[cfg(not(target_os = "macos"))]
pub(crate) fn allocate(_: &File, _len: u64) -> io::Result<bool> {
    Ok(false)
}

pub(crate) fn advise(_: &File, _: ExpectedUse, _position: u64, _len: u64) {}

pub(crate) fn start_write_back(_: &File, _position: u64, _len: u64) {}

pub(crate) fn max_mappings() -> Option<u64> {
    None
}

/// `setpriority` would lower the priority of the whole process.
pub(crate) fn lower_thread_priority(_niceness: i32) -> io::Result<()> {
    Ok(())
}

#[cfg(not(target_os = "macos"))]
pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let stat = rustix::fs::statvfs(path)?;
    let blocks = [stat.f_blocks, stat.f_bfree, stat.f_bavail];
    Ok(space_of(stat.f_frsize, blocks))
}

/// The space of a file system, from its numbers of blocks.
pub(super) fn space_of(block_bytes: u64, [all, free, usable]: [u64; 3]) -> Space {
    let bytes = |blocks: u64| blocks.saturating_mul(block_bytes);
    Space {
        total_bytes: bytes(all),
        used_bytes: bytes(all.saturating_sub(free)),
        free_bytes: bytes(usable),
    }
}

/// Reads always use the page cache.
pub(crate) fn read_uncached(
    _: std::os::fd::BorrowedFd<'_>,
    _: &mut [u8],
    _: u64,
) -> Option<io::Result<usize>> {
    None
}
