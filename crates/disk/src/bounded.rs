//! Limits how many files and mappings the logs of a process keep open.
//!
//! A log may have thousands of segments. A segment opens its file and maps its indexes when it is first
//! read, and keeps them open, because it will probably be read again. [`KeptOpen`] limits how many are
//! kept: beyond the limit, or when the process has no file descriptor left, the least recently used ones
//! are closed. A file that someone is using has a handle, and is not closed.
//!
//! It is the clock algorithm (second chance): all open files are in a ring, and each use sets a flag. To
//! close some, the hand goes round the ring; it clears the flags that are set, and closes files whose flag
//! is not set. So using an open file takes no shared lock.
//!
//! A file with unsynced bytes cannot be closed. Once such files exceed the limit, logs that rarely flush have a flusher thread sync
//! and close the excess. If the flusher falls behind by a margin, or the process has no descriptor left, the thread that opens
//! another file does that itself. It then waits for the disk, which is better than failing the write.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::limits::{self, is_shortage};
use crate::{DirEntry, DirHandle, DirLock, Disk, DiskFile, OpenMode, Space};

/// The tracing target of this module. Operators' log filters refer to it, so it differs from the module path.
const LOG_TARGET: &str = "dlog_storage::disk::bounded";

/// How far the hand moves for each file that is opened beyond the limit. If all files on the way are in use
/// or unsynced, the limit is exceeded for a while, so that opening stays quick.
const STEPS_PER_OPEN: usize = 16;

/// How many are closed at once when the process has no file descriptor left.
const CLOSED_IN_NEED: usize = 16;

/// The smallest margin by which files may exceed the limit. Above 64 files, the margin is a quarter of the limit.
const MIN_MARGIN: usize = 16;

/// Something that is kept open for its next use, and can be closed and opened again.
pub trait Reopenable: Send + Sync {
    /// Closes it, unless it was used since the last call or must stay open; true when it is closed. Must
    /// not wait for the disk.
    fn close_if_idle(&self) -> bool;

    /// Makes it closable and closes it, even if it was used recently; true when it is closed. May wait for the disk.
    #[doc(hidden)]
    fn sync_and_close(&self) -> bool {
        false
    }
}

/// A limited number of things that are kept open.
pub struct KeptOpen {
    most: usize,
    ring: Mutex<VecDeque<Weak<dyn Reopenable>>>,
    has_run_short: AtomicBool,
    has_excess: AtomicBool,
}

impl fmt::Debug for KeptOpen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptOpen")
            .field("most", &self.most)
            .field("count", &self.count())
            .finish_non_exhaustive()
    }
}

impl KeptOpen {
    /// Keeps at most `most` open, if enough of them can be closed.
    pub fn new(most: usize) -> Self {
        Self {
            most: most.max(1),
            ring: Mutex::default(),
            has_run_short: AtomicBool::new(false),
            has_excess: AtomicBool::new(false),
        }
    }

    /// The bound.
    pub fn most(&self) -> usize {
        self.most
    }

    /// Number of entries in the ring: the open ones, and some that were closed or dropped recently.
    pub fn count(&self) -> usize {
        self.ring.lock().len()
    }

    /// Adds something that was just opened, and closes others if there are too many. It must not be in the
    /// ring already.
    pub fn add(&self, opened: Weak<dyn Reopenable>) {
        let others = {
            let mut ring = self.ring.lock();
            ring.push_back(opened);
            ring.len() - 1
        };
        // Up to two rounds, because the first may only clear flags.
        for _ in 0..STEPS_PER_OPEN.min(others * 2) {
            if self.count() <= self.most() || self.close_next_if_idle().is_none() {
                return;
            }
        }
        self.has_excess
            .fetch_or(self.count() > self.most, Ordering::Relaxed);
        if self.is_beyond_margin() {
            // Two, so that the count falls again after a burst.
            self.sync_and_close(2, STEPS_PER_OPEN);
        }
    }

    /// Whether the files that cannot be closed, because they are unsynced or in use, exceed the limit by its margin.
    #[doc(hidden)]
    pub fn is_beyond_margin(&self) -> bool {
        self.count().saturating_sub(self.most) > MIN_MARGIN.max(self.most / 4)
    }

    /// Syncs and closes up to `wanted` of the next `steps` entries. Returns the number that it closed.
    fn sync_and_close(&self, wanted: usize, steps: usize) -> usize {
        let results = (0..steps).map_while(|_| self.pass_next(|open| open.sync_and_close()));
        results.filter(|is_closed| *is_closed).take(wanted).count()
    }

    /// As [`Self::make_room`], but waits for the disk if no file is idle and synced.
    fn make_room_with_syncs(&self) -> bool {
        self.make_room() || self.sync_and_close(CLOSED_IN_NEED, self.count()) > 0
    }

    /// Closes some idle ones, because the process has no descriptor left; false when none could be closed.
    pub fn make_room(&self) -> bool {
        let mut closed = 0;
        // Up to two rounds, because the first may only clear flags.
        for _ in 0..self.count() * 2 {
            match self.close_next_if_idle() {
                Some(true) => closed += 1,
                Some(false) => {}
                None => break,
            }
            if closed == CLOSED_IN_NEED {
                break;
            }
        }
        self.has_run_short.fetch_or(closed == 0, Ordering::Relaxed);
        closed > 0
    }

    fn close_next_if_idle(&self) -> Option<bool> {
        self.pass_next(|open| open.close_if_idle())
    }

    /// Moves the hand by one; true when `close` has closed that one, `None` when the ring is empty.
    fn pass_next(&self, close: impl FnOnce(&dyn Reopenable) -> bool) -> Option<bool> {
        let next = self.ring.lock().pop_front()?;
        // The lock is released here, because closing a file may take a while.
        let Some(open) = next.upgrade() else {
            return Some(false);
        };
        let is_closed = close(&*open);
        if !is_closed {
            self.ring.lock().push_back(next);
        }
        Some(is_closed)
    }
}

// The next three functions are not methods, because `dlog-storage` re-exports `KeptOpen` and they are not part of its API.

/// Whether the limit was exceeded since the last call. The caller then schedules [`close_excess`].
#[inline]
pub fn take_has_excess(files: &KeptOpen) -> bool {
    // Load first, because every append calls this.
    files.has_excess.load(Ordering::Relaxed) && files.has_excess.swap(false, Ordering::Relaxed)
}

/// Syncs and closes the files beyond the limit. Waits for the disk.
pub fn close_excess(files: &KeptOpen) {
    for _ in 0..files.count() {
        if files.count() <= files.most {
            return;
        }
        files.sync_and_close(1, 1);
    }
}

/// Whether [`KeptOpen::make_room`] has ever failed.
pub fn has_run_short(files: &KeptOpen) -> bool {
    files.has_run_short.load(Ordering::Relaxed)
}

/// The files and mappings that the logs of a process keep open.
#[derive(Debug)]
pub struct Kept {
    /// Files of segments.
    pub files: KeptOpen,
    /// Mapped indexes of sealed segments, with up to [`Self::MAPPINGS_EACH`] mappings each.
    pub indexes: KeptOpen,
}

impl Kept {
    /// Largest number of mappings for the indexes of one segment.
    pub const MAPPINGS_EACH: u64 = 3;

    /// Takes half of the process's limits. The rest is for connections and other files.
    fn for_limits(open_files: u64, mappings: u64) -> Self {
        let count = |most: u64| usize::try_from(most).unwrap_or(usize::MAX).min(1 << 20);
        Self {
            files: KeptOpen::new(count(open_files / 2)),
            indexes: KeptOpen::new(count(mappings / 2 / Self::MAPPINGS_EACH)),
        }
    }
}

/// A file system that stays within the process's limit of open files. When no descriptor is free, it closes
/// files that are only kept for later.
#[derive(Debug)]
pub struct BoundedDisk {
    disk: Arc<dyn Disk>,
    kept: Kept,
    /// How often an open failed because nothing could be closed.
    shortages: AtomicU64,
}

impl BoundedDisk {
    /// Uses up to half of the files and mappings that this process may have.
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self::with_limits(disk, limits::max_open_files(), limits::max_mappings())
    }

    /// As [`Self::new`], with given limits of the process.
    pub fn with_limits(disk: Arc<dyn Disk>, open_files: u64, mappings: u64) -> Self {
        Self {
            disk,
            kept: Kept::for_limits(open_files, mappings),
            shortages: AtomicU64::new(0),
        }
    }

    /// Opens something. If no descriptor is free, closes kept files and tries again.
    fn open_with<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut result = open();
        if matches!(&result, Err(error) if is_shortage(error))
            && self.kept.files.make_room_with_syncs()
        {
            result = open();
        }
        if let Err(error) = &result
            && is_shortage(error)
        {
            let times = self.shortages.fetch_add(1, Ordering::Relaxed) + 1;
            if times.is_power_of_two() {
                let reason = limits::explain_shortage(error).unwrap_or_default();
                let kept_open = self.kept.files.count();
                tracing::warn!(target: LOG_TARGET, event = "files_short", times, kept_open, %reason, "a file cannot be opened, and none can be closed for it");
            }
        }
        result
    }
}

impl Disk for BoundedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.open_with(|| self.disk.open(path, mode))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.open_with(|| self.disk.create_dir_all(path))
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        self.disk.make_private(dir)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.open_with(|| self.disk.remove_dir_all(path))
    }

    fn remove_empty_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_empty_dir(path)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<Option<i64>> {
        self.disk.modified_ms(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.open_with(|| self.disk.list(dir))
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        self.open_with(|| self.disk.open_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.open_with(|| self.disk.sync_dir(dir))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.open_with(|| self.disk.try_lock(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn ignores_case(&self, dir: &Path) -> bool {
        self.disk.ignores_case(dir)
    }

    fn kept(&self) -> Option<&Kept> {
        Some(&self.kept)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[derive(Default)]
    struct Thing {
        is_open: AtomicBool,
        was_used: AtomicBool,
        must_stay: AtomicBool,
    }

    impl Reopenable for Thing {
        fn close_if_idle(&self) -> bool {
            if self.was_used.swap(false, Ordering::Relaxed)
                || self.must_stay.load(Ordering::Relaxed)
            {
                return false;
            }
            self.is_open.store(false, Ordering::Relaxed);
            true
        }
    }

    fn open(kept: &KeptOpen) -> Arc<Thing> {
        let thing = Arc::new(Thing::default());
        thing.is_open.store(true, Ordering::Relaxed);
        thing.was_used.store(true, Ordering::Relaxed);
        kept.add(Arc::downgrade(&thing) as Weak<dyn Reopenable>);
        thing
    }

    fn which(things: &[Arc<Thing>]) -> Vec<bool> {
        let is_open = |thing: &Arc<Thing>| thing.is_open.load(Ordering::Relaxed);
        things.iter().map(is_open).collect()
    }

    #[test]
    fn what_was_not_used_for_longest_goes_first() {
        let kept = KeptOpen::new(3);
        let mut things: Vec<_> = (0..3).map(|_| open(&kept)).collect();
        assert_eq!(which(&things), [true; 3]);
        things.push(open(&kept));
        assert_eq!(which(&things), [false, true, true, true]);
        things[1].was_used.store(true, Ordering::Relaxed);
        things.push(open(&kept));
        assert_eq!(which(&things), [false, true, false, true, true]);
    }

    #[test]
    fn what_must_stay_is_kept_beyond_the_bound() {
        let kept = KeptOpen::new(2);
        let things: Vec<_> = (0..100)
            .map(|_| {
                let thing = open(&kept);
                thing.must_stay.store(true, Ordering::Relaxed);
                thing
            })
            .collect();
        assert_eq!(which(&things), [true; 100]);
        assert!(!kept.make_room());
        things[70].must_stay.store(false, Ordering::Relaxed);
        assert!(kept.make_room());
        assert!(!things[70].is_open.load(Ordering::Relaxed));
        drop(things);
        assert!(!kept.make_room());
        assert_eq!(kept.count(), 0, "what is gone takes no place");
    }
}
