//! The calls that only Linux has.

use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fd::BorrowedFd;
use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;

pub(crate) use super::portable::space;
use super::types::ExpectedUse;

/// How to raise the limit of open files of the whole system.
pub(crate) const MORE_SYSTEM_FILES: &str = "raise the sysctl fs.file-max";

/// How to raise the limit of memory mappings, if the system has a setting for it.
pub(crate) const MORE_MAPPINGS: Option<&str> = Some("raise the sysctl vm.max_map_count");

/// The largest folio of the page cache, with pages of 4 KiB. Truncating a file inside a folio fills
/// the rest of the folio with zeros, even while a socket is still sending it.
const FOLIO_BYTES: u64 = 2 << 20;

/// Opens a file so that reads do not update its access time. Otherwise each read behind an append changes the inode, also with
/// the mount option `relatime`.
pub(crate) fn open(options: &OpenOptions, path: &Path) -> io::Result<File> {
    match options.clone().custom_flags(libc::O_NOATIME).open(path) {
        // Only the owner of a file may ask for it.
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => options.open(path),
        opened => opened,
    }
}

pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_data()
}

pub(crate) fn sync_folder(folder: &File) -> io::Result<()> {
    folder.sync_all()
}

/// See [`DiskFile::free_tail`](crate::DiskFile::free_tail).
pub(crate) fn free_tail(file: &File) -> io::Result<Option<u64>> {
    let stat = rustix::fs::fstat(file)?;
    if stat.st_nlink > 0 || rustix::param::page_size() != 4096 {
        return Ok(None);
    }
    let len = u64::try_from(stat.st_size).unwrap_or_default();
    let left = len.saturating_sub(1) / FOLIO_BYTES * FOLIO_BYTES;
    if left < len {
        file.set_len(left)?;
    }
    Ok(Some(left))
}

/// Grows a file to `len` bytes, and reserves their space. Returns `false` if the file system cannot do that.
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), 0, len) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn advise(file: &File, expected: ExpectedUse, position: u64, len: u64) {
    let advice = match expected {
        ExpectedUse::Sequential => Advice::Sequential,
        ExpectedUse::Exact => Advice::Random,
        ExpectedUse::NotSoon => Advice::DontNeed,
    };
    // Ignored advice only costs memory.
    let _ = fadvise(file, position, NonZeroU64::new(len), advice);
}

/// Reads with `O_DIRECT`, which neither uses nor fills the page cache. `None` if the file system does not support that.
pub(crate) fn read_uncached(
    file: BorrowedFd<'_>,
    buffer: &mut [u8],
    position: u64,
) -> Option<io::Result<usize>> {
    /// The alignment of address, position and length.
    const BLOCK_BYTES: usize = 4096;
    let skipped = (position % BLOCK_BYTES as u64) as usize;
    let len = (skipped + buffer.len()).next_multiple_of(BLOCK_BYTES);
    let mut memory = vec![0_u8; len + BLOCK_BYTES];
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    let blocks = &mut memory[start..start + len];
    let flags = fcntl_getfl(file).ok()?;
    fcntl_setfl(file, flags | OFlags::DIRECT).ok()?;
    let read = rustix::io::pread(file, &mut *blocks, position - skipped as u64);
    match fcntl_setfl(file, flags).and(read) {
        Ok(read) if read >= skipped + buffer.len() => {
            buffer.copy_from_slice(&blocks[skipped..skipped + buffer.len()]);
            Some(Ok(buffer.len()))
        }
        Ok(_) => Some(Err(io::ErrorKind::UnexpectedEof.into())),
        Err(Errno::INVAL | Errno::INTR) => None,
        Err(error) => Some(Err(error.into())),
    }
}

#[expect(unsafe_code, reason = "no safe wrapper has this call")]
pub(crate) fn start_write_back(file: &File, position: u64, len: u64) {
    let (Ok(position), Ok(len)) = (position.try_into(), len.try_into()) else {
        return;
    };
    // The flags that wait would consume write errors, which the next sync has to report.
    let flags = libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: the call takes no pointer, and `file` keeps the descriptor open.
    unsafe { libc::sync_file_range(file.as_raw_fd(), position, len, flags) };
}

/// The most memory mappings that a process may have, if the system tells.
pub(crate) fn max_mappings() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok()?;
    text.trim().parse().ok()
}

pub(crate) fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    // On Linux this call changes only the calling thread.
    Ok(rustix::process::setpriority_process(None, niceness)?)
}
