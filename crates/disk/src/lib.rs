//! The file system and the wall clock, behind interfaces that tests can replace.
//!
//! DistributedLog reads and writes its data through the [`Disk`] trait, and reads the time of day from a [`Clock`].
//!
//! | implementation | purpose |
//! |---|---|
//! | [`RealDisk`] | the operating system's file system |
//! | [`BoundedDisk`] | wraps another disk, and limits the number of open files and memory mappings |
//! | [`SimDisk`] | an in-memory file system that injects I/O errors, and loses unsynced data in a simulated power loss |
//! | [`UnsyncedDisk`] | the real file system without syncs |
//!
//! Invariants that callers rely on, and that [`RealDisk`] and [`SimDisk`] both keep:
//! - after [`DiskFile::sync_data`] returns, the bytes written before, and the file size, survive a power loss;
//! - a name that was created, renamed or removed survives only after [`Disk::sync_dir`] on its directory;
//! - after a failed `sync_data` it is unknown which bytes are on the disk, and a second call proves nothing.
//!
//! [`system`] contains the platform-specific calls, and [`planted`] the switch for the deliberate bugs that the simulator must find.
//!
//! This crate is internal. It is separate from `dlog-storage` so that a change to the log does not rebuild the crates that need
//! only these parts. Applications use the re-exports in `dlog_storage`, so a public method of a re-exported type is public API.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bounded;
mod clock;
pub mod compat;
mod interface;
mod limits;
mod mapping;
pub mod planted;
mod real;
mod reserve;
mod sim;
pub mod system;
mod unsynced;
pub mod zeros;

pub use bounded::{
    BoundedDisk, Kept, KeptOpen, Reopenable, close_excess, has_run_short, take_has_excess,
};
pub use clock::{Clock, system_time_ms};
pub use interface::{
    DirEntry, DirHandle, DirLock, Disk, DiskFile, LOCK_FILE, OpenMode, parent_of, read_exact_at,
    read_file, write_zeros,
};
pub use limits::{explain_shortage, is_shortage, max_mappings, max_open_files};
pub use mapping::Mapping;
pub use real::RealDisk;
pub use reserve::{is_hollow, reserve_space};
pub use sim::{SimDisk, SimFault, SplitMix, each_seed};
pub use system::types::{ExpectedUse, Space};
pub use unsynced::UnsyncedDisk;
