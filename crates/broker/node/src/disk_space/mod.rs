//! The disk guard: watches the free space of the disk, and keeps producers from using the last of it.
//!
//! [`policy`] decides. This module asks the file system, informs the logs, holds the reserve file, and reports the
//! state in logs and metrics. Producers pass [`DiskGuard::admit`] before each append. Requests that free space
//! (deleting topics and records), retention, and the server's own writes (metadata, offsets, transactions) do not: the
//! reserve is there for them. The methods that take a `NodeState` are defined in `state`.
//!
//! Invariants: while there is much free space, an append costs one atomic subtraction; the file system is asked again
//! before an eighth of the free space is written; without a response of the file system nothing is refused.

mod free_space;
pub mod policy;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use dlog_metadata::configs::broker::DiskValues;
use dlog_storage::LogEnv;
use dlog_storage::disk::{Disk, OpenMode, Space, is_hollow, reserve_space};
use parking_lot::Mutex;

pub use free_space::FillLimit;
pub use free_space::Room;
use policy::{Admission, ReserveFile};
pub use policy::{Level, Limits, Refused, used_ratio};

/// Name of the reserve file in the data folder.
pub const RESERVE_FILE: &str = ".reserve";

/// The file system is asked again before one part in this many of the free space is written.
const CHECK_PART: u64 = 8;

/// The guard of one data folder.
#[derive(Debug, Default)]
pub struct DiskGuard {
    admission: Mutex<Admission>,
    /// Bytes that may be appended before the file system is asked again; none when producers are slowed down.
    allowance: AtomicI64,
    level: AtomicU8,
    /// The state for other nodes. This lock is never held during I/O or logging.
    room: Mutex<Option<Room>>,
    /// Size of the last refused batch, until it would fit. A small disk refuses large batches before [`Level::Refuse`].
    refused_bytes: AtomicU64,
    /// Whether the file system gave no answer the last time. This is logged once.
    is_space_unknown: AtomicBool,
    refused_batches: AtomicU64,
    throttled_ms: AtomicU64,
}

/// Values for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    /// How full the disk is.
    pub level: Level,
    /// Batches refused since the start.
    pub refused_batches: u64,
    /// Time that producers had to wait since the start, in ms.
    pub throttled_ms: u64,
}

impl DiskGuard {
    /// The level at the last check.
    pub fn level(&self) -> Level {
        match self.level.load(Ordering::Relaxed) {
            0 => Level::Normal,
            1 => Level::Alert,
            2 => Level::Throttle,
            _ => Level::Refuse,
        }
    }

    /// The state of the disk at the last check; `None` while it is unknown. Never waits for the disk.
    pub fn room(&self) -> Option<Room> {
        *self.room.lock()
    }

    /// The free and the reserved bytes, while producers are refused.
    pub fn refusing(&self) -> Option<Refused> {
        let admission = self.admission.lock();
        (admission.level() == Level::Refuse).then(|| admission.refusal())
    }

    /// For the metrics.
    pub fn figures(&self) -> Figures {
        Figures {
            level: self.level(),
            refused_batches: self.refused_batches.load(Ordering::Relaxed),
            throttled_ms: self.throttled_ms.load(Ordering::Relaxed),
        }
    }

    /// Admits bytes if that needs no look at the file system. `false` is no refusal.
    pub fn try_admit(&self, bytes: usize) -> bool {
        let wanted = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.allowance.load(Ordering::Relaxed) >= wanted
            && self.allowance.fetch_sub(wanted, Ordering::Relaxed) >= wanted
    }

    /// Admits bytes after reading the free space. If the level changes, `level_changed` is told whether it rose.
    pub(crate) fn admit_slowly(
        &self,
        env: &LogEnv,
        dir: &Path,
        bytes: u64,
        level_changed: impl FnOnce(bool),
    ) -> Result<Duration, Refused> {
        let Some(space) = self.read_space(&*env.disk, dir) else {
            return Ok(Duration::ZERO);
        };
        let mut admission = self.admission.lock();
        let before = admission.level();
        if self.update_space(&mut admission, space) {
            level_changed(admission.level() > before);
        }
        match admission.admit((env.clock)(), bytes) {
            Ok(wait_ms) => {
                if let Some(room) = self.room.lock().as_mut() {
                    room.free_bytes = room.free_bytes.saturating_sub(bytes);
                }
                let wait_ms = u64::try_from(wait_ms).unwrap_or(0);
                self.throttled_ms.fetch_add(wait_ms, Ordering::Relaxed);
                Ok(Duration::from_millis(wait_ms))
            }
            Err(refused) => {
                self.publish_refusal(&admission, bytes);
                self.refused_batches.fetch_add(1, Ordering::Relaxed);
                Err(refused)
            }
        }
    }

    /// As [`DiskGuard::check`], with the given limits.
    pub(crate) fn check_with(&self, env: &LogEnv, dir: &Path, limits: Limits) -> bool {
        let disk = &*env.disk;
        let before = self.level();
        self.admission.lock().set_limits(limits);
        let Some(space) = self.read_space(disk, dir) else {
            return false;
        };
        // This comes before the reserve file is removed, or producers would use its space.
        self.update_space(&mut self.admission.lock(), space);
        if update_reserve_file(disk, dir, space, &limits)
            && let Some(space) = self.read_space(disk, dir)
        {
            self.update_space(&mut self.admission.lock(), space);
        }
        let level = self.level();
        // Logs write zeros ahead of appends only while there is enough space.
        let shared = &env.shared;
        let saves_space = level.needs_space();
        shared.saves_space.store(saves_space, Ordering::Relaxed);
        level > before
    }

    /// The space that the file system reports; `None`, with a warning, when it fails.
    fn read_space(&self, disk: &dyn Disk, dir: &Path) -> Option<Space> {
        match disk.space(dir) {
            Ok(space) => {
                self.is_space_unknown.store(false, Ordering::Relaxed);
                Some(space)
            }
            Err(error) => {
                if !self.is_space_unknown.swap(true, Ordering::Relaxed) {
                    tracing::warn!(event = "disk_unknown", dir = %dir.display(), %error, "the free space of the disk is unknown: producers are not refused before the disk is full");
                }
                self.allowance.store(i64::MAX, Ordering::Relaxed);
                *self.room.lock() = None;
                self.level.store(Level::Normal as u8, Ordering::Relaxed);
                None
            }
        }
    }

    /// Takes over the reported space. Returns whether the level changed.
    fn update_space(&self, admission: &mut Admission, space: Space) -> bool {
        let before = admission.level();
        let changed = admission.update(space);
        let level = admission.level();
        let allowance = match level {
            Level::Normal | Level::Alert => admission.room_bytes() / CHECK_PART,
            Level::Throttle | Level::Refuse => 0,
        };
        let allowance = i64::try_from(allowance).unwrap_or(i64::MAX);
        self.allowance.store(allowance, Ordering::Relaxed);
        self.level.store(level as u8, Ordering::Relaxed);
        self.publish(admission);
        if changed {
            log_level_change(before, level, space, &admission.limits());
        }
        changed
    }

    fn publish_refusal(&self, admission: &Admission, bytes: u64) {
        self.refused_bytes.store(bytes, Ordering::Relaxed);
        self.publish(admission);
    }

    /// Updates the state for other nodes.
    fn publish(&self, admission: &Admission) {
        let mut room = Room::new(admission.space(), &admission.limits(), admission.level());
        if self.refused_bytes.load(Ordering::Relaxed) <= admission.room_bytes() {
            self.refused_bytes.store(0, Ordering::Relaxed);
        } else if admission.level() >= Level::Alert {
            room.refuses = true;
        }
        *self.room.lock() = Some(room);
    }
}

fn log_level_change(before: Level, level: Level, space: Space, limits: &Limits) {
    let used_percent = policy::used_percent(space);
    let free_bytes = space.free_bytes;
    let reserve_bytes = limits.reserve(space.total_bytes);
    if level > before {
        let meaning = match level {
            Level::Normal | Level::Alert => {
                "the disk is filling up: free up space or lower retention"
            }
            Level::Throttle => "the disk is nearly full: producers are throttled",
            Level::Refuse => {
                "only the reserve is left on the disk: producers are refused until space is freed"
            }
        };
        tracing::warn!(
            event = "disk_fills_up",
            disk = level.name(),
            used_percent,
            free_bytes,
            reserve_bytes,
            "{meaning}"
        );
    } else {
        tracing::info!(
            event = "disk_room",
            disk = level.name(),
            used_percent,
            free_bytes,
            reserve_bytes,
            "the disk has more free space"
        );
    }
}

/// Removes the reserve file before anything is opened, if the disk is too full for that. Also removes one that occupies no space,
/// as releases up to 0.4.0 created it on ZFS, so that the guard creates it again.
pub fn make_room_to_open(disk: &dyn Disk, dir: &Path, settings: &DiskValues) {
    let path = dir.join(RESERVE_FILE);
    let file = disk.open(&path, OpenMode::Read);
    if file.and_then(|file| is_hollow(&*file)).unwrap_or(false) {
        // If the file stays, the next start tries again.
        drop(disk.remove_file(&path));
    }
    let limits = Limits::from(settings);
    if let Ok(space) = disk.space(dir) {
        let needed = limits.file_bytes(space.total_bytes);
        if space.free_bytes < needed {
            release(disk, &path);
        }
    }
}

/// Creates or removes the reserve file. Returns whether something changed.
fn update_reserve_file(disk: &dyn Disk, dir: &Path, space: Space, limits: &Limits) -> bool {
    let path = dir.join(RESERVE_FILE);
    let wanted = limits.file_bytes(space.total_bytes);
    let held = disk
        .open(&path, OpenMode::Read)
        .and_then(|file| file.len())
        .ok();
    match policy::reserve_file(space, limits) {
        ReserveFile::Release if held.is_some() => release(disk, &path),
        ReserveFile::Hold if wanted == 0 && held.is_some() => release(disk, &path),
        ReserveFile::Hold if wanted > 0 && held != Some(wanted) => hold(disk, &path, wanted),
        ReserveFile::Hold | ReserveFile::Release | ReserveFile::Keep => false,
    }
}

fn hold(disk: &dyn Disk, path: &Path, bytes: u64) -> bool {
    let held = disk
        .open(path, OpenMode::Create)
        .and_then(|file| reserve_space(&*file, bytes));
    match held {
        Ok(()) => {
            tracing::debug!(path = %path.display(), bytes, "reserve file created");
            true
        }
        Err(error) => {
            tracing::warn!(event = "disk_reserve", path = %path.display(), %error, "the reserve file cannot be created: the server tries again");
            // Part of a reserve helps as little as none, and takes room.
            drop(disk.remove_file(path));
            false
        }
    }
}

fn release(disk: &dyn Disk, path: &Path) -> bool {
    match disk.remove_file(path) {
        Ok(()) => {
            tracing::warn!(event = "disk_reserve", path = %path.display(), "the reserve file was removed to free its space: the disk is full");
            true
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
        Err(error) => {
            tracing::warn!(event = "disk_reserve", path = %path.display(), %error, "the reserve file cannot be removed");
            false
        }
    }
}
