//! Decides when a disk is too full, without I/O: levels, the speed of producers, and whether the reserve file
//! is held.
//!
//! Invariants: with no more free than the reserve nothing is admitted; admitted batches never take the free bytes below
//! the reserve, as far as the last check shows; a level ends only when there is clearly more free space than where it
//! began, so that it does not flicker.

use dlog_metadata::configs::broker::{BrokerValues, DiskValues};
use dlog_storage::disk::Space;

/// Hysteresis: a level that began at 80 % of the disk ends at 78 %.
const HYSTERESIS_PERCENT: u64 = 2;

/// The reserve is at most one part in this many of the disk.
const RESERVE_PART: u64 = 50;

/// Producers are refused when the free space is below the reserve plus a sixteenth of it. Most batches would not fit any
/// more.
const REFUSE_PART: u64 = 16;

/// Producers are admitted again when more than one part in this many of the reserve is free above it.
const RESUME_PART: u64 = 4;

/// The reserve file is one part in this many of the reserve.
const FILE_PART: u64 = 16;

/// The smallest reserve file: room for a checkpoint and what belongs to it.
const MIN_FILE_BYTES: u64 = 64 << 10;

/// Longest time that a producer has to wait. Five requests that a client has in flight wait one after the other and
/// must not reach its request timeout of 30 s.
pub const MAX_THROTTLE_MS: i64 = 5_000;

/// The settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Used percent of the disk from which on there is a warning.
    pub alert_percent: u64,
    /// Used percent of the disk from which on producers are slowed down.
    pub throttle_percent: u64,
    /// Free bytes that producers do not get.
    pub reserve_bytes: u64,
    /// Time in which producers may write the space above the reserve, in ms, once they are slowed down.
    pub drain_ms: u64,
}

impl From<&DiskValues> for Limits {
    fn from(settings: &DiskValues) -> Self {
        Self {
            alert_percent: settings.dlog_disk_alert_percent,
            throttle_percent: settings.dlog_disk_throttle_percent,
            reserve_bytes: settings.dlog_disk_reserve_bytes,
            drain_ms: settings.dlog_disk_drain_ms,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::from(&BrokerValues::default().disk)
    }
}

impl Limits {
    /// The reserve on a disk of this size, in bytes.
    pub fn reserve(&self, total_bytes: u64) -> u64 {
        self.reserve_bytes.min(total_bytes / RESERVE_PART)
    }

    /// Size of the reserve file on a disk of this size, in bytes; 0 for none.
    pub fn file_bytes(&self, total_bytes: u64) -> u64 {
        match self.reserve(total_bytes) {
            0 => 0,
            reserve => (reserve / FILE_PART).max(MIN_FILE_BYTES.min(reserve)),
        }
    }
}

/// How full the disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    /// There is room.
    #[default]
    Normal = 0,
    /// An operator should free space.
    Alert = 1,
    /// Producers are slowed down.
    Throttle = 2,
    /// Producers are refused.
    Refuse = 3,
}

impl Level {
    /// Whether the disk is so full that freeing space comes before other concerns.
    pub fn needs_space(self) -> bool {
        self >= Self::Throttle
    }

    /// The name for logs and people.
    pub fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Alert => "alert",
            Self::Throttle => "throttle",
            Self::Refuse => "refuse",
        }
    }
}

/// The decision on the reserve file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveFile {
    /// There is room for it.
    Hold,
    /// Its room is needed.
    Release,
    /// It stays as it is.
    Keep,
}

/// Used percent of the space that this process could use.
pub fn used_percent(space: Space) -> u64 {
    let usable = space.used_bytes.saturating_add(space.free_bytes);
    // A disk without any room is full.
    (u128::from(space.used_bytes) * 100)
        .checked_div(u128::from(usable))
        .map_or(100, |percent| u64::try_from(percent).unwrap_or(100))
}

/// Used share of the space that this process could use, from 0 to 1.
pub fn used_ratio(space: Space) -> f64 {
    let usable = space.used_bytes.saturating_add(space.free_bytes);
    match usable {
        0 => 1.0,
        usable => space.used_bytes as f64 / usable as f64,
    }
}

/// The level after a check, given the one before it.
pub fn level(before: Level, space: Space, limits: &Limits) -> Level {
    let reserve = limits.reserve(space.total_bytes);
    let margin = if before == Level::Refuse {
        reserve / RESUME_PART
    } else {
        reserve / REFUSE_PART
    };
    // Without a reserve, producers are refused when no byte is free.
    if space.free_bytes <= reserve.saturating_add(margin) {
        return Level::Refuse;
    }
    let used = used_percent(space);
    let reached = |level: Level, percent: u64| {
        let from = if before >= level {
            percent.saturating_sub(HYSTERESIS_PERCENT)
        } else {
            percent
        };
        used >= from
    };
    // 100 percent turns a level off. A disk without free space is refused above.
    if limits.throttle_percent < 100 && reached(Level::Throttle, limits.throttle_percent) {
        Level::Throttle
    } else if limits.alert_percent < 100 && reached(Level::Alert, limits.alert_percent) {
        Level::Alert
    } else {
        Level::Normal
    }
}

/// Decides on the reserve file after a check.
pub fn reserve_file(space: Space, limits: &Limits) -> ReserveFile {
    let file = limits.file_bytes(space.total_bytes);
    let reserve = limits.reserve(space.total_bytes);
    if space.free_bytes < file {
        ReserveFile::Release
    } else if space.free_bytes >= reserve.saturating_add(file) {
        ReserveFile::Hold
    } else {
        ReserveFile::Keep
    }
}

/// The refusal of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Bytes that stay free.
    pub reserve_bytes: u64,
}

/// The state since the last check, and the space that producers may still use.
#[derive(Clone, Copy, Debug, Default)]
pub struct Admission {
    limits: Limits,
    space: Space,
    level: Level,
    /// Bytes that producers may still write.
    room_bytes: u64,
    /// The time when all admitted batches have waited as long as the allowed speed asks for, in ms.
    paid_at_ms: i64,
}

impl Admission {
    /// Replaces the settings.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// The settings.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// The level at the last check.
    pub fn level(&self) -> Level {
        self.level
    }

    /// The space at the last check.
    pub fn space(&self) -> Space {
        self.space
    }

    /// Bytes above the reserve.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Takes over the space that the file system reports. Returns whether the level changed.
    pub fn update(&mut self, space: Space) -> bool {
        let before = self.level;
        self.level = level(before, space, &self.limits);
        self.space = space;
        self.room_bytes = match self.level {
            Level::Refuse => 0,
            _ => {
                let reserve = self.limits.reserve(space.total_bytes);
                space.free_bytes.saturating_sub(reserve)
            }
        };
        self.level != before
    }

    /// The error message for a producer that is refused now.
    pub fn refusal(&self) -> Refused {
        Refused {
            free_bytes: self.space.free_bytes,
            reserve_bytes: self.limits.reserve(self.space.total_bytes),
        }
    }

    /// Admits a batch. Returns how long its sender has to wait before the next one, in ms.
    ///
    /// # Errors
    /// [`Refused`] when the batch would use the reserve.
    pub fn admit(&mut self, now_ms: i64, bytes: u64) -> Result<i64, Refused> {
        if bytes > self.room_bytes {
            return Err(self.refusal());
        }
        // The next check sees the batch on the disk. Until then it is counted only here.
        self.room_bytes -= bytes;
        if self.level < Level::Throttle {
            return Ok(0);
        }
        // To fill all free space takes drain_ms. A batch waits for its share of that time, so producers get slower as the
        // space shrinks.
        let room = self.room_bytes.saturating_add(bytes).max(1);
        let cost_ms = u128::from(bytes) * u128::from(self.limits.drain_ms) / u128::from(room);
        let cost_ms = i64::try_from(cost_ms).unwrap_or(i64::MAX);
        let latest = now_ms.saturating_add(MAX_THROTTLE_MS);
        self.paid_at_ms = self
            .paid_at_ms
            .max(now_ms)
            .saturating_add(cost_ms)
            .min(latest);
        Ok(self.paid_at_ms.saturating_sub(now_ms))
    }
}

#[cfg(test)]
mod tests;
