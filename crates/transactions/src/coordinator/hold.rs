//! Holds commits back while a backup notes the ends of all partitions.
//!
//! While no commit is decided or unfinished, each transaction has its commit marker in all its partitions or in none. Aborts go
//! on, because a restore aborts all open transactions.

use dlog_coordination::Time;

use super::TransactionCoordinator;
use crate::metadata::TransactionState;
use crate::step::OpenWrite;

/// Time after which a hold ends by itself, in ms.
const HOLD_MS: i64 = 2_000;

impl TransactionCoordinator {
    /// Refuses commits for the backup with this id, for two seconds at most. A repeated call does not prolong that.
    pub fn hold_commits(&mut self, time: Time, backup: u128) {
        self.holds
            .retain(|_, until_ms| time.monotonic_ms < *until_ms);
        self.holds
            .entry(backup)
            .or_insert(time.monotonic_ms.saturating_add(HOLD_MS));
    }

    /// Ends a hold. Returns whether it has lasted until now.
    pub fn release_commits(&mut self, time: Time, backup: u128) -> bool {
        let until_ms = self.holds.remove(&backup);
        self.check_active().is_ok() && until_ms.is_some_and(|until_ms| time.monotonic_ms < until_ms)
    }

    /// Whether commits are refused.
    pub fn holds_commits(&self, time: Time) -> bool {
        self.holds
            .values()
            .any(|until_ms| time.monotonic_ms < *until_ms)
    }

    /// Whether the coordinator serves, and all commits that it has decided have their markers.
    pub fn has_finished_commits(&self) -> bool {
        let is_commit = |state| state == TransactionState::PrepareCommit;
        let mut writes = self.writes.open.values();
        let mut ending = self.markers.values().filter_map(|id| self.entries.get(id));
        self.check_active().is_ok()
            && !writes.any(
                |write| matches!(write, OpenWrite::Change { next, .. } if is_commit(next.state)),
            )
            && !ending.any(|entry| is_commit(entry.now.state))
    }
}
