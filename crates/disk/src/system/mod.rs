//! All that depends on the operating system.
//!
//! `linux` and `portable` have the same functions. The feature `portable` selects the second one on Linux too, so that tests can
//! run it. `macos` has the few calls that replace a portable one there.

#![expect(clippy::disallowed_methods, reason = "this is the seam")]

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[allow(dead_code, reason = "Linux compiles it too, and uses only a part")]
mod portable;
pub(crate) mod types;

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
use linux as selected;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
use portable as selected;
pub(crate) use selected::{
    MORE_MAPPINGS, MORE_SYSTEM_FILES, advise, allocate, free_tail, max_mappings, open, space,
    start_write_back, sync_folder,
};

/// Makes the bytes and the size of a file durable.
///
/// # Errors
/// The operating system's error.
pub fn sync_file(file: &File) -> io::Result<()> {
    selected::sync_file(file)
}

/// Reads from a file without using or filling the page cache. `None` if the system or the file system does not support that.
pub fn read_uncached(
    file: BorrowedFd<'_>,
    buffer: &mut [u8],
    position: u64,
) -> Option<io::Result<usize>> {
    selected::read_uncached(file, buffer, position)
}

/// Lets other threads go first where they compete with this one for a processor. A higher `niceness` means a lower priority. Does
/// nothing on systems other than Linux.
///
/// # Errors
/// The operating system's error.
pub fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    selected::lower_thread_priority(niceness)
}

/// The highest limit of open files that this process can set for itself; `None` if there is no limit.
pub fn open_file_ceiling() -> Option<u64> {
    let hard_limit = getrlimit(Resource::Nofile).maximum;
    // macOS reports no hard limit, and enforces another one.
    #[cfg(target_os = "macos")]
    let hard_limit = Some(macos::max_files_per_process().min(hard_limit.unwrap_or(u64::MAX)));
    hard_limit
}

/// Raises the limit of open files to [`open_file_ceiling`]. A process on macOS begins with 256.
///
/// # Errors
/// The operating system's error.
pub fn raise_open_file_limit() -> io::Result<()> {
    let raised = Rlimit {
        current: open_file_ceiling(),
        maximum: getrlimit(Resource::Nofile).maximum,
    };
    Ok(setrlimit(Resource::Nofile, raised)?)
}

/// The id of the machine's current boot, if the system has one.
pub fn boot_id() -> Option<String> {
    #[cfg(target_os = "macos")]
    let id = macos::boot_id();
    #[cfg(not(target_os = "macos"))]
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    id.map(|id| id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(unused_qualifications, reason = "both names may be one function")]
    fn both_forms_grow_a_file_and_never_shrink_it() {
        for allocate in [portable::allocate, allocate] {
            let file = tempfile::tempfile().unwrap();
            for (wanted, expected) in [(100_000, 100_000), (10, 100_000), (100_001, 100_001)] {
                if allocate(&file, wanted).unwrap() {
                    assert_eq!(file.metadata().unwrap().len(), expected);
                }
            }
            portable::sync_file(&file).unwrap();
        }
    }

    #[test]
    fn the_limit_of_open_files_reaches_its_ceiling() {
        raise_open_file_limit().unwrap();
        assert_eq!(getrlimit(Resource::Nofile).current, open_file_ceiling());
        assert!(boot_id().is_some_and(|id| id.len() == 36));
    }
}
