//! The environment that logs and journals run in: the file system, threads and clock of a process.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use dlog_disk::{Clock, system_time_ms};

use crate::disk::{BoundedDisk, DirLock, Disk, RealDisk};
use crate::error::{IoContext, Result, StorageError};
use crate::flush::Flusher;
use crate::threads::Threads;

/// The file system, threads and clock that logs use; shared by all logs of a process.
#[derive(Clone)]
pub struct LogEnv {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The flushing threads.
    pub flusher: Arc<Flusher>,
    /// The clock.
    pub clock: Clock,
    /// Starts background threads, and tells the monotonic time.
    pub threads: Threads,
    /// Whether each log locks its own folder; a broker locks the data directory instead.
    pub take_lock: bool,
    /// Switches and counters that all logs share, so that their owner need not visit each log.
    pub shared: Arc<SharedByLogs>,
}

/// Switches and counters that all logs share.
#[derive(Debug, Default)]
pub struct SharedByLogs {
    /// Whether appends do without zeros ahead of them: for a disk that is nearly full.
    pub saves_space: AtomicBool,
    /// Bytes appended to logs whose policy is to compact.
    pub appended_to_compacted: AtomicU64,
}

impl LogEnv {
    /// The real file system and clock, and a pool of at most 16 flushing threads.
    pub fn real() -> Self {
        Self::with_flusher_threads(16)
    }

    /// As [`Self::real`], with another bound on the flushing threads.
    pub fn with_flusher_threads(max_threads: usize) -> Self {
        Self {
            disk: Arc::new(BoundedDisk::new(Arc::new(RealDisk))),
            flusher: Arc::new(Flusher::new(max_threads)),
            clock: Arc::new(system_time_ms),
            threads: Threads::System,
            take_lock: true,
            shared: Arc::default(),
        }
    }
}

impl fmt::Debug for LogEnv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogEnv")
            .field("disk", &self.disk)
            .finish_non_exhaustive()
    }
}

/// Locks a folder for this process, by a lock on the file `.lock` in it.
///
/// # Errors
/// [`StorageError::Locked`] when another process or `Log` has it.
pub fn lock_dir(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>> {
    let path = dir.join(crate::disk::LOCK_FILE);
    match disk.try_lock(&path).context("lock", &path)? {
        Some(lock) => Ok(lock),
        None => Err(StorageError::Locked {
            dir: dir.to_path_buf(),
        }),
    }
}
