//! The functions of `linux` for other systems.

use std::fs::File;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Signal, getpid, getppid, kill_process};

pub const LIMITS_MAPPINGS: bool = false;

/// Time between two checks whether the parent still runs.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Creates a file without a name, in the temporary directory.
pub fn anonymous_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// Kills this process when the process that started it has ended. An orphan gets another parent.
pub fn end_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            thread::sleep(PARENT_CHECK_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    };
    let named = thread::Builder::new().name("dlog-parent".to_owned());
    named.spawn(watch).map(drop)
}

pub fn is_clock_synchronized() -> Option<bool> {
    None
}

pub fn release_startup_pages() -> io::Result<()> {
    Ok(())
}
