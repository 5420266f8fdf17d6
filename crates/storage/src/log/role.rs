//! The role of a log in its partition, which determines the appends that it accepts. A leader accepts records in the newest
//! leader epoch, and a follower accepts the batches of that epoch's leader.
//!
//! Invariants:
//! - the role changes under the writer's lock, and every append checks it there. So when [`LogCore::lead`] or
//!   [`LogCore::follow`] returns, no append of an older epoch can reach the log any more, neither a producer's batch nor a
//!   coordinator's record nor an end marker;
//! - the epoch never falls, and within an epoch a log does not change its role.

use std::sync::Arc;

use super::position::LogPosition;
use super::{AppendMode, LogCore, LogEvent, WriterState};
use crate::error::{Result, StorageError};
use crate::leader_epoch::EpochStart;
use crate::planted::{Fault, is_planted};
use crate::record::RecordError;

/// The role of a log among the replicas of its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// A log without replicas, such as an embedded one. It writes the epoch that an append names, without a check.
    #[default]
    Alone,
    /// It gives records their offsets.
    Leader {
        /// Its leader epoch.
        epoch: i32,
    },
    /// It copies the leader of this epoch.
    Follower {
        /// The leader's epoch.
        epoch: i32,
    },
}

impl Role {
    /// The leader epoch.
    pub fn epoch(self) -> Option<i32> {
        match self {
            Self::Alone => None,
            Self::Leader { epoch } | Self::Follower { epoch } => Some(epoch),
        }
    }

    /// Whether an append may happen in this role.
    ///
    /// # Errors
    /// [`RecordError::FencedLeaderEpoch`].
    pub(super) fn check(self, mode: AppendMode, is_mirrored: bool) -> Result<()> {
        let asked = match mode {
            AppendMode::Leader {
                leader_epoch: epoch,
                ..
            }
            | AppendMode::Mirror {
                leader_epoch: epoch,
            } => Self::Leader { epoch },
            AppendMode::Follower {
                leader_epoch: epoch,
            } => Self::Follower { epoch },
        };
        let has_right_writer = match mode {
            AppendMode::Leader { .. } => !is_mirrored,
            AppendMode::Mirror { .. } => is_mirrored || is_planted(Fault::AppendAfterCutover),
            AppendMode::Follower { .. } => true,
        };
        if has_right_writer && (self == Self::Alone || self == asked) {
            return Ok(());
        }
        Err(self.fenced(asked))
    }

    /// The role after a change to `next`.
    fn change(self, next: Self) -> Result<Self> {
        let is_newer = next.epoch() > self.epoch();
        if is_newer || next == self {
            return Ok(next);
        }
        Err(self.fenced(next))
    }

    fn fenced(self, asked: Self) -> StorageError {
        let (got, current) = (asked.epoch(), self.epoch());
        RecordError::FencedLeaderEpoch {
            got: got.unwrap_or(-1),
            current: current.unwrap_or(-1),
        }
        .into()
    }
}

/// The part of the writer's state that each fetch reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    role: Role,
    /// The newest leader epoch. Without it, readers take the writer's lock.
    latest: Option<EpochStart>,
}

impl Leadership {
    pub(super) fn of(writer: &WriterState) -> Self {
        Self {
            role: writer.role,
            latest: writer.epochs.latest(),
        }
    }
}

impl LogCore {
    /// Shows readers a new role or new epochs. A new epoch must be published before the log end passes its start.
    pub(super) fn publish_leadership(&self, writer: &WriterState) {
        let next = Leadership::of(writer);
        if **self.leadership.load() != next {
            self.leadership.store(Arc::new(next));
        }
    }

    /// Makes readers of epochs wait for the writer, while a truncation changes the log end and the epochs.
    pub(super) fn hide_epochs(&self, writer: &WriterState) {
        let role = writer.role;
        self.leadership
            .store(Arc::new(Leadership { role, latest: None }));
    }

    /// The newest leader epoch in the log.
    pub fn latest_epoch(&self) -> Option<i32> {
        let latest = self.leadership.load().latest;
        latest
            .or_else(|| self.writer.lock().epochs.latest())
            .map(|start| start.epoch)
    }

    /// The largest leader epoch at or below `epoch`, with its end offset, as OffsetForLeaderEpoch answers;
    /// `None` when `epoch` is newer than the log's latest.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        let leadership = self.leadership.load();
        if leadership
            .latest
            .is_some_and(|latest| latest.epoch == epoch)
        {
            let end = self.log_end_offset();
            if Arc::ptr_eq(&leadership, &self.leadership.load()) {
                return Some((epoch, end));
            }
        }
        let writer = self.writer.lock();
        writer.epochs.end_offset(epoch, writer.next_offset)
    }

    /// The leader epochs of the log, each with its first offset, in ascending order.
    pub fn leader_epochs(&self) -> Vec<(i32, i64)> {
        self.writer.lock().epochs.all().collect()
    }

    /// The leader epoch of the record at `offset`.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        match self.leadership.load().latest {
            Some(latest) if latest.start_offset <= offset => Some(latest.epoch),
            _ => self.writer.lock().epochs.epoch_at(offset),
        }
    }

    /// The role of this log among the replicas.
    pub fn role(&self) -> Role {
        self.leadership.load().role
    }

    /// Marks the log as mirrored. A mirrored leader accepts only [`AppendMode::Mirror`], and any other leader refuses that mode.
    /// A refused append gets [`RecordError::FencedLeaderEpoch`]. The mark is not stored.
    pub fn set_mirrored(&self, is_mirrored: bool) {
        self.writer.lock().is_mirrored = is_mirrored;
    }

    /// Makes this log the leader's of an epoch; returns the offset at which the epoch begins. With `is_replicated`
    /// records are committed when [`LogCore::advance_high_watermark`] says so, without it as soon as the flush policy
    /// acknowledges them.
    ///
    /// # Errors
    /// [`RecordError::FencedLeaderEpoch`] when a newer epoch has begun, or this log follows in this one.
    pub fn lead(&self, epoch: i32, is_replicated: bool) -> Result<i64> {
        let start = {
            let mut writer = self.writer.lock();
            let before = writer.role;
            let role = before.change(Role::Leader { epoch })?;
            if before != role {
                // Note the epoch even if no record is ever written in it: followers ask where the epoch before it ended.
                let next_offset = writer.next_offset;
                writer.epochs_changed |= writer.epochs.note(epoch, next_offset);
                writer.role = role;
            }
            if is_replicated {
                self.replicate(before);
            } else {
                self.offsets.lock().stop_replicating();
            }
            self.publish_leadership(&writer);
            writer.epochs.start_of(epoch).unwrap_or(writer.next_offset)
        };
        self.role_changed();
        Ok(start)
    }

    /// Makes this log a follower's: only batches of the leader of this epoch are appended from here on.
    ///
    /// # Errors
    /// [`RecordError::FencedLeaderEpoch`] when a newer epoch has begun, or this log leads in this one.
    pub fn follow(&self, epoch: i32) -> Result<()> {
        {
            let mut writer = self.writer.lock();
            let before = writer.role;
            writer.role = before.change(Role::Follower { epoch })?;
            // Remove an epoch in which this log led without writing a record: the leader's next records may have an older epoch.
            let next_offset = writer.next_offset;
            writer.epochs_changed |= writer.epochs.truncate_from_end(next_offset);
            self.replicate(before);
            self.publish_leadership(&writer);
        }
        self.role_changed();
        Ok(())
    }

    /// Waits for other replicas from here on. The writer's lock is held.
    fn replicate(&self, before: Role) {
        let always = self.context.flushes_always();
        let start = self.local_start_offset();
        let segments = self.segments.load();
        let start = LogPosition {
            offset: start,
            segment: segments[segments.containing(start)].base_offset(),
            position: 0,
        };
        let mut ends = self.offsets.lock();
        // A log that was just opened may hold what no other replica has.
        let committed = (before != Role::Alone).then(|| ends.acknowledged(always));
        ends.replicate(committed, start);
    }

    /// Wakes all futures that wait for a commit, so that they check the new role.
    fn role_changed(&self) {
        self.context.notifier().commit_waiters().wake_all();
        self.context
            .notifier()
            .notify(LogEvent::HighWatermark(self.high_watermark()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(leader_epoch: i32) -> AppendMode {
        AppendMode::Leader {
            leader_epoch,
            log_append_time: None,
        }
    }

    #[test]
    fn only_the_newest_epoch_appends_and_only_in_its_role() {
        let follower = |leader_epoch| AppendMode::Follower { leader_epoch };
        assert!(
            Role::Alone.check(leader(7), false).is_ok()
                && Role::Alone.check(follower(7), false).is_ok()
        );
        let leads = Role::Alone.change(Role::Leader { epoch: 4 }).unwrap();
        assert!(leads.check(leader(4), false).is_ok());
        for fenced in [leader(3), leader(5), follower(4)] {
            assert!(leads.check(fenced, false).is_err(), "{fenced:?}");
        }
        let follows = leads.change(Role::Follower { epoch: 5 }).unwrap();
        assert!(follows.check(follower(5), false).is_ok());
        for fenced in [leader(4), leader(5), follower(4)] {
            assert!(follows.check(fenced, false).is_err(), "{fenced:?}");
        }
    }

    #[test]
    fn a_mirror_and_producers_exclude_each_other() {
        let (leads, mirror) = (Role::Leader { epoch: 4 }, |leader_epoch| {
            AppendMode::Mirror { leader_epoch }
        });
        assert!(leads.check(mirror(4), true).is_ok());
        for (mode, is_mirrored) in [(mirror(4), false), (mirror(3), true), (leader(4), true)] {
            assert!(leads.check(mode, is_mirrored).is_err(), "{mode:?}");
        }
        assert!(Role::Follower { epoch: 4 }.check(mirror(4), true).is_err());
    }

    #[test]
    fn an_epoch_never_falls_and_has_one_role() {
        let leads = Role::Leader { epoch: 4 };
        assert_eq!(leads.change(leads).unwrap(), leads, "told twice");
        for refused in [
            Role::Follower { epoch: 4 },
            Role::Follower { epoch: 3 },
            Role::Leader { epoch: 3 },
        ] {
            assert!(leads.change(refused).is_err(), "{refused:?}");
        }
    }
}
