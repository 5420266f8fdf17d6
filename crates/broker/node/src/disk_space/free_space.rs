//! The free space of a disk as a node reports it to others, and the part of it that moves of replicas may use.
//!
//! Invariant: `spare(Rebalance) <= spare(Plan) <= spare(Copy)`. So a planned move has some slack for indexes and new records.

use dlog_storage::disk::Space;
use serde::{Deserialize, Serialize};

use super::policy::{Level, Limits};

/// A plan stays so many percent of the disk below a level of the guard.
const PLAN_MARGIN_PERCENT: u64 = 2;

/// The same for a running move.
const COPY_MARGIN_PERCENT: u64 = 1;

/// Moves leave at least so many times the reserve free.
const KEPT_RESERVES: u64 = 2;

/// The logs of a node may always grow to one part in this many of the free space. So small clusters work on a large file system that
/// other programs have nearly filled.
const SMALL_NODE_PART: u64 = 16;

/// The limit up to which moves fill a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillLimit {
    /// For the plan of a rebalance, which is optional: below the alert.
    Rebalance,
    /// For other plans: below the throttle.
    Plan,
    /// For a running move: just below the throttle.
    Copy,
}

/// The state of a disk, with the limits of its guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Room {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// The used and the free bytes.
    pub usable_bytes: u64,
    pub reserve_bytes: u64,
    pub alert_percent: u64,
    pub throttle_percent: u64,
    pub throttles: bool,
    pub refuses: bool,
}

impl Room {
    /// The state of a disk whose guard has this level.
    pub fn new(space: Space, limits: &Limits, level: Level) -> Self {
        Self {
            free_bytes: space.free_bytes,
            usable_bytes: space.used_bytes.saturating_add(space.free_bytes),
            reserve_bytes: limits.reserve(space.total_bytes),
            alert_percent: limits.alert_percent,
            throttle_percent: limits.throttle_percent,
            throttles: level >= Level::Throttle,
            refuses: level == Level::Refuse,
        }
    }

    /// Whether the guard refuses records.
    pub fn is_full(&self) -> bool {
        self.refuses
    }

    /// Whether the guard neither refuses nor throttles.
    pub fn has_room(&self) -> bool {
        !self.is_full() && !self.throttles
    }

    /// Whether new partitions should go to other nodes.
    pub fn is_nearly_full(&self) -> bool {
        !self.has_room() || self.bytes_below(FillLimit::Plan) == 0
    }

    /// The bytes that a limit leaves free.
    pub fn kept_bytes(&self, limit: FillLimit) -> u64 {
        let throttle = self.throttle_percent;
        let (level, margin) = match limit {
            FillLimit::Rebalance => (self.alert_percent.min(throttle), PLAN_MARGIN_PERCENT),
            FillLimit::Plan => (throttle, PLAN_MARGIN_PERCENT),
            FillLimit::Copy => (throttle, COPY_MARGIN_PERCENT),
        };
        let percent = 100 - level.saturating_sub(margin).min(100);
        (self.usable_bytes / 100 * percent).max(self.kept_reserves())
    }

    /// The free bytes below a limit.
    pub fn bytes_below(&self, limit: FillLimit) -> u64 {
        self.free_bytes.saturating_sub(self.kept_bytes(limit))
    }

    /// The bytes that moves may add to a node whose logs have `log_bytes`.
    pub fn spare_bytes(&self, limit: FillLimit, log_bytes: u64) -> u64 {
        let small = self.free_bytes.saturating_sub(self.kept_reserves()) / SMALL_NODE_PART;
        self.bytes_below(limit).max(small.saturating_sub(log_bytes))
    }

    fn kept_reserves(&self) -> u64 {
        self.reserve_bytes.saturating_mul(KEPT_RESERVES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk_space::{DiskGuard, policy};

    const GIB: u64 = 1 << 30;

    fn space(total_bytes: u64, free_bytes: u64) -> Space {
        Space {
            total_bytes,
            used_bytes: total_bytes - free_bytes,
            free_bytes,
        }
    }

    fn room(free_percent: u64) -> Room {
        let (space, limits) = (space(100 * GIB, free_percent * GIB), Limits::default());
        Room::new(space, &limits, policy::level(Level::Normal, space, &limits))
    }

    #[test]
    fn moves_end_below_the_levels_of_the_guard() {
        let limits = [FillLimit::Rebalance, FillLimit::Plan, FillLimit::Copy];
        for (free, expected) in [(25, [3, 18, 19]), (7, [0, 0, 1]), (0, [0; 3])] {
            let spare = limits.map(|limit| room(free).spare_bytes(limit, 50 * GIB));
            assert_eq!(spare, expected.map(|gib| gib * GIB), "{free}");
        }
        let rooms = [8, 7, 5, 0].map(room);
        assert_eq!(
            rooms.map(|it| it.is_nearly_full()),
            [false, true, true, true]
        );
        assert_eq!(rooms.map(|it| it.has_room()), [true, true, false, false]);
        assert_eq!(rooms.map(|it| it.is_full()), [false, false, false, true]);
    }

    #[test]
    fn a_small_node_has_room_on_a_file_system_that_others_have_nearly_filled() {
        let spare = |log_bytes| room(3).spare_bytes(FillLimit::Rebalance, log_bytes);
        assert_eq!([0, 100 << 20, GIB].map(spare), [160 << 20, 60 << 20, 0]);
    }

    #[test]
    fn a_disk_is_full_until_the_refused_batch_fits() {
        let guard = DiskGuard::default();
        assert_eq!(guard.room(), None);
        let is_full_at = |free_bytes| {
            guard.update_space(&mut guard.admission.lock(), space(100_000, free_bytes));
            guard.room().unwrap().is_full()
        };
        assert!(!is_full_at(3_000));
        guard.publish_refusal(&guard.admission.lock(), 1_500);
        assert_eq!([3_000, 3_500, 3_000].map(is_full_at), [true, false, false]);
    }
}
