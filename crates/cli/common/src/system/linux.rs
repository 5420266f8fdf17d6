//! The calls that only Linux has.

use std::fs::File;
use std::io;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Signal, set_parent_process_death_signal};

/// Whether the system has a setting that limits the memory mappings of a process.
pub const LIMITS_MAPPINGS: bool = true;

/// Creates a file without a name. It is kept in memory, so it needs no writable directory.
pub fn anonymous_file() -> io::Result<File> {
    Ok(memfd_create("dlog", MemfdFlags::CLOEXEC)?.into())
}

/// Kills this process when the thread that started it ends.
pub fn end_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// The kernel's state of clock synchronization; `None` if it is not available.
#[allow(unsafe_code)]
pub fn is_clock_synchronized() -> Option<bool> {
    // SAFETY: `timex` consists of numbers, for which zeros are valid. With `modes` 0 nothing is
    // changed.
    let mut asked: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a `timex` that outlives the call.
    match unsafe { libc::adjtimex(&raw mut asked) } {
        -1 => None,
        state => Some(state != libc::TIME_ERROR),
    }
}
