//! The node's view of its own disk: how long commits wait for it, and probes for a disk without commits.
//!
//! A probe overwrites a few bytes of the data folder's lock file. All releases and tools know that file and ignore its content.
//! The file gets its block at the start, so a probe needs no free space, except on a file system with copy-on-write.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dlog_storage::disk::{Disk, DiskFile, OpenMode};
use dlog_storage::{LogEnv, Threads};
use parking_lot::Mutex;

/// The file that [`dlog_storage::lock_dir`] locks. Closing another descriptor of it does not release the lock.
const PROBE_FILE: &str = ".lock";

const PROBE_BYTES: &[u8] = b"dlog\n";

/// How long commits wait for the disk. Probes and background work do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskReading {
    /// Age of the oldest write or sync that a commit still waits for; zero without one.
    pub stalled_for: Duration,
    /// Number of ended syncs that commits have waited for.
    pub syncs: u64,
    /// Total time of these syncs.
    pub sync_time: Duration,
}

/// Watches the disk of a data folder. Its methods wait neither for the disk nor for a worker.
#[derive(Debug)]
pub struct DiskWatch {
    logs: LogEnv,
    probe_file: PathBuf,
}

impl DiskWatch {
    /// Begins to watch a data folder that this process has locked. Waits for the disk.
    pub fn open(logs: &LogEnv, dir: &Path) -> Self {
        let probe_file = dir.join(PROBE_FILE);
        if let Err(error) = reserve_block(&*logs.disk, &probe_file) {
            tracing::debug!(%error, "no space is reserved for probes of the disk");
        }
        Self {
            logs: logs.clone(),
            probe_file,
        }
    }

    /// The current figures.
    pub fn reading(&self) -> DiskReading {
        let reading = self.logs.flusher.reading();
        DiskReading {
            stalled_for: reading.stalled_for,
            syncs: reading.syncs,
            sync_time: reading.sync_time,
        }
    }

    /// Writes and syncs a few bytes on a new thread. Then calls `done` with the time of both, or with `None` after an error.
    pub fn probe(&self, done: Box<dyn FnOnce(Option<Duration>) + Send>) {
        let (disk, path) = (self.logs.disk.clone(), self.probe_file.clone());
        let threads = self.logs.threads.clone();
        if let Threads::Simulated(simulation) = &self.logs.threads {
            let started = threads.now();
            let probe = move || done(timed_probe(&*disk, &path, &threads, started));
            return simulation.flush_later(Duration::ZERO, Box::new(probe));
        }
        // Shared, because a thread that cannot start drops its closure.
        let done = Arc::new(Mutex::new(Some(done)));
        let report = move |time: Option<Duration>| {
            let done = done.lock().take();
            if let Some(done) = done {
                done(time);
            }
        };
        let report_time = report.clone();
        let probe = move || report_time(timed_probe(&*disk, &path, &threads, threads.now()));
        if self.logs.threads.spawn("dlog-probe", probe).is_err() {
            report(None);
        }
    }
}

fn reserve_block(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let file = disk.open(path, OpenMode::ReadWrite)?;
    if file.is_empty()? {
        write_probe(&*file)?;
    }
    Ok(())
}

/// Probes the disk, and returns the time since `started`.
fn timed_probe(
    disk: &dyn Disk,
    path: &Path,
    threads: &Threads,
    started: Duration,
) -> Option<Duration> {
    if let Err(error) = write_and_sync(disk, path) {
        tracing::debug!(%error, "a probe of the disk failed");
        return None;
    }
    Some(threads.now().saturating_sub(started))
}

fn write_and_sync(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let file = match disk.open(path, OpenMode::ReadWrite) {
        // A simulated disk locks a folder without a file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            disk.open(path, OpenMode::Create)?
        }
        opened => opened?,
    };
    write_probe(&*file)?;
    file.sync_data()
}

fn write_probe(file: &dyn DiskFile) -> io::Result<()> {
    file.write_all_at(&mut [IoSlice::new(PROBE_BYTES)], 0)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use dlog_storage::lock_dir;

    use super::*;

    fn probe(watch: &DiskWatch) -> Option<Duration> {
        let (sender, result) = mpsc::channel();
        watch.probe(Box::new(move |time| sender.send(time).unwrap()));
        result.recv().unwrap()
    }

    #[test]
    fn a_probe_takes_no_space_keeps_the_lock_and_is_not_counted() {
        let (dir, logs) = (tempfile::tempdir().unwrap(), LogEnv::real());
        let _lock = lock_dir(&*logs.disk, dir.path()).unwrap();
        let watch = DiskWatch::open(&logs, dir.path());
        let files = logs.disk.list(dir.path()).unwrap();
        assert!(probe(&watch).is_some());
        assert_eq!(logs.disk.list(dir.path()).unwrap(), files);
        assert_eq!(files.len(), 1);
        assert!(lock_dir(&*logs.disk, dir.path()).is_err());
        assert_eq!(watch.reading(), DiskReading::default());
    }

    #[test]
    fn a_failed_probe_has_no_time() {
        let dir = tempfile::tempdir().unwrap();
        let watch = DiskWatch::open(&LogEnv::real(), &dir.path().join("missing"));
        assert_eq!(probe(&watch), None);
    }
}
