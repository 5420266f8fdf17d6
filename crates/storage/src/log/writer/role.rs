//! The role of a log in its partition, which determines the appends that it accepts. A leader accepts records in the newest
//! leader epoch, and a follower accepts the batches of that epoch's leader.
//!
//! Invariants:
//! - the role changes under the writer's lock, and every append checks it there. So when [`crate::LogCore::lead`] or
//!   [`crate::LogCore::follow`] returns, no append of an older epoch can reach the log any more, neither a producer's batch nor a
//!   coordinator's record nor an end marker;
//! - the epoch never falls, and within an epoch a log does not change its role.

use std::sync::Arc;

use super::{Writer, WriterGuard, WriterState};
use crate::error::{Result, StorageError};
use crate::leader_epoch::EpochStart;
use crate::log::offsets::PublishedOffsets;
use crate::log::outgoing::AppendMode;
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

impl Writer {
    pub(crate) fn role(&self) -> Role {
        self.leadership.load().role
    }

    /// The newest leader epoch in the log.
    pub(crate) fn latest_epoch(&self) -> Option<i32> {
        let latest = self.leadership.load().latest;
        latest
            .or_else(|| self.lock().epochs.latest())
            .map(|start| start.epoch)
    }

    /// See [`crate::LogCore::end_offset_for_epoch`]. It takes no lock for the newest epoch.
    pub(crate) fn end_offset_for_epoch(
        &self,
        offsets: &PublishedOffsets,
        epoch: i32,
    ) -> Option<(i32, i64)> {
        let leadership = self.leadership.load();
        if leadership
            .latest
            .is_some_and(|latest| latest.epoch == epoch)
        {
            let end = offsets.end();
            if Arc::ptr_eq(&leadership, &self.leadership.load()) {
                return Some((epoch, end));
            }
        }
        let state = self.lock();
        state.epochs.end_offset(epoch, state.next_offset)
    }

    /// The leader epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        match self.leadership.load().latest {
            Some(latest) if latest.start_offset <= offset => Some(latest.epoch),
            _ => self.lock().epochs.epoch_at(offset),
        }
    }
}

impl WriterGuard<'_> {
    pub(crate) fn set_mirrored(&mut self, is_mirrored: bool) {
        self.is_mirrored = is_mirrored;
    }

    /// Becomes the leader of an epoch, and returns the offset at which the epoch begins. `before_publishing` receives the previous
    /// role, and runs before readers see the new one.
    pub(crate) fn lead(&mut self, epoch: i32, before_publishing: impl FnOnce(Role)) -> Result<i64> {
        let state = &mut *self.state;
        let before = state.role;
        let role = before.change(Role::Leader { epoch })?;
        if before != role {
            // Note the epoch even if no record is ever written in it: followers ask where the epoch before it ended.
            state.epochs_changed |= state.epochs.note(epoch, state.next_offset);
            state.role = role;
        }
        before_publishing(before);
        self.publish_leadership();
        Ok(self.epochs.start_of(epoch).unwrap_or(self.next_offset))
    }

    /// Becomes a follower in an epoch. `before_publishing` is called as in [`Self::lead`].
    pub(crate) fn follow(
        &mut self,
        epoch: i32,
        before_publishing: impl FnOnce(Role),
    ) -> Result<()> {
        let state = &mut *self.state;
        let before = state.role;
        state.role = before.change(Role::Follower { epoch })?;
        // Remove an epoch in which this log led without writing a record: the leader's next records may have an older epoch.
        state.epochs_changed |= state.epochs.truncate_from_end(state.next_offset);
        before_publishing(before);
        self.publish_leadership();
        Ok(())
    }

    /// Removes the epochs that ended before a new log start.
    pub(crate) fn remove_epochs_before(&mut self, log_start: i64) {
        self.epochs.truncate_from_start(log_start);
        self.epochs_changed = true;
        self.publish_leadership();
    }

    /// Makes readers of epochs wait for the lock, while a truncation changes the log end and the epochs.
    /// [`Self::resume_after_truncation`] or [`Self::resume_after_reset`] must follow.
    pub(crate) fn hide_epochs(&self) {
        let role = self.role;
        self.writer
            .leadership
            .store(Arc::new(Leadership { role, latest: None }));
    }

    /// Shows readers a new role or new epochs. A new epoch must be published before the log end passes its start.
    pub(super) fn publish_leadership(&self) {
        let next = Leadership::of(self);
        if **self.writer.leadership.load() != next {
            self.writer.leadership.store(Arc::new(next));
        }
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
