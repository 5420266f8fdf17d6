//! Distinguishes a bad sector from other reasons for a failed read.

use std::io;
use std::path::Path;

use crate::disk::{Disk, OpenMode, read_file};
use crate::error::StorageError;

/// The target of this module's log events. Log directives select events by it, so it must not change.
const LOG_TARGET: &str = "dlog_storage::log::integrity::unreadable";

/// The errors for data that the device has lost, or that fails the checks of the file system.
const MEDIA_ERRORS: &[i32] = &[
    libc::EIO,
    libc::EBADMSG,
    libc::ENODATA,
    #[cfg(target_os = "linux")]
    libc::EUCLEAN,
];

/// Whether a read has failed because of the stored data, and not because of the permissions or resources of the process.
pub fn is_media_error(error: &io::Error) -> bool {
    error
        .raw_os_error()
        .is_some_and(|code| MEDIA_ERRORS.contains(&code))
}

/// Whether an operation has failed because stored data cannot be read.
pub fn is_unreadable(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { operation: "read" | "open" | "list" | "prepare", source, .. } if is_media_error(source))
}

/// As [`read_file`], but returns zeros after two media errors. The caller then handles the file like any other damaged one.
///
/// # Errors
/// Any other error.
pub fn read_or_zeros(disk: &dyn Disk, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    for _ in 0..2 {
        match read_file(disk, path, limit) {
            Err(error) if is_media_error(&error) => {}
            result => return result,
        }
    }
    let len = disk.open(path, OpenMode::Read)?.len()?;
    tracing::warn!(target: LOG_TARGET, event = "file_damaged", path = %path.display(), "the disk cannot read the file, so it is treated as damaged");
    Ok(vec![0; len.min(limit) as usize])
}
