//! The role of a log among the replicas of its partition, and its leader epochs.

use super::writer::Role;
use super::{LogCore, LogEvent};
use crate::error::Result;
use crate::position::LogPosition;

impl LogCore {
    /// The newest leader epoch in the log.
    pub fn latest_epoch(&self) -> Option<i32> {
        self.writer.latest_epoch()
    }

    /// The largest leader epoch at or below `epoch`, with its end offset, as OffsetForLeaderEpoch answers;
    /// `None` when `epoch` is newer than the log's latest.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<(i32, i64)> {
        self.writer.end_offset_for_epoch(&self.offsets, epoch)
    }

    /// The leader epochs of the log, each with its first offset, in ascending order.
    pub fn leader_epochs(&self) -> Vec<(i32, i64)> {
        self.writer.lock().epochs().all().collect()
    }

    /// The leader epoch of the record at `offset`.
    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        self.writer.epoch_at(offset)
    }

    /// The role of this log among the replicas.
    pub fn role(&self) -> Role {
        self.writer.role()
    }

    /// Marks the log as mirrored. A mirrored leader accepts only [`crate::AppendMode::Mirror`], and any other leader refuses that
    /// mode. A refused append gets [`crate::record::RecordError::FencedLeaderEpoch`]. The mark is not stored.
    pub fn set_mirrored(&self, is_mirrored: bool) {
        self.writer.lock().set_mirrored(is_mirrored);
    }

    /// Makes this log the leader's of an epoch; returns the offset at which the epoch begins. With `is_replicated`
    /// records are committed when [`LogCore::advance_high_watermark`] says so, without it as soon as the flush policy
    /// acknowledges them.
    ///
    /// # Errors
    /// [`crate::record::RecordError::FencedLeaderEpoch`] when a newer epoch has begun, or this log follows in this one.
    pub fn lead(&self, epoch: i32, is_replicated: bool) -> Result<i64> {
        let start = self.writer.lock().lead(epoch, |before| {
            if is_replicated {
                self.replicate(before);
            } else {
                self.offsets.lock().stop_replicating();
            }
        })?;
        self.role_changed();
        Ok(start)
    }

    /// Makes this log a follower's: only batches of the leader of this epoch are appended from here on.
    ///
    /// # Errors
    /// [`crate::record::RecordError::FencedLeaderEpoch`] when a newer epoch has begun, or this log leads in this one.
    pub fn follow(&self, epoch: i32) -> Result<()> {
        self.writer
            .lock()
            .follow(epoch, |before| self.replicate(before))?;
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
