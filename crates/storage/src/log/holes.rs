//! The offsets that may be missing from a log because compaction removed them, here or on its leader.

use super::LogCore;
use crate::checkpoint::Checkpoint;
use crate::error::Result;

impl LogCore {
    /// Offsets before this may be missing because compaction removed them, even if `cleanup.policy` is no
    /// longer `compact`. While it is `compact`, any offset may be missing.
    pub fn holes_before(&self) -> i64 {
        self.compacted.holes_before()
    }

    /// Lets a follower append batches with gaps before `offset`, where compaction removed records from its
    /// leader's log. Without this a gap is refused as damage, even if this log is compacted itself. A truncation
    /// or a restart lowers the value to the log end offset, so compare [`Self::holes_before`] with the leader's
    /// before each append.
    ///
    /// # Errors
    /// An I/O error; nothing has changed then.
    pub fn allow_holes_before(&self, offset: i64) -> Result<()> {
        self.copy_compacted(offset, 0)
    }

    /// As [`Self::allow_holes_before`], and takes over which tombstones and end markers its leader has removed.
    ///
    /// # Errors
    /// An I/O error; nothing has changed then.
    pub fn copy_compacted(&self, holes_before: i64, deleted_before: i64) -> Result<()> {
        if holes_before > self.holes_before() || deleted_before > self.deleted_before() {
            self.note_holes(holes_before, deleted_before)?;
            self.allow_holes_in_segments();
            if let Err(error) = self.index_last_batch(holes_before) {
                tracing::warn!(event = "log_upkeep_failed", %error, "the gap index of a segment cannot be written");
            }
        }
        Ok(())
    }

    /// Adds the last batch to the gap index, if a gap before `holes_before` may follow it. Recovery does not scan that batch again,
    /// so the entry is written at once.
    fn index_last_batch(&self, holes_before: i64) -> Result<()> {
        let _unchanged = self.durability.lock_checkpoint();
        let (active, end) = {
            let writer = self.writer.lock();
            (writer.active().clone(), writer.next_offset())
        };
        if !(active.base_offset() + 1..holes_before).contains(&end) {
            return Ok(());
        }
        if let Some(frame) = active.find(end - 1)?
            && let Some(header) = &frame.batch
        {
            active.index_gap(frame.position, header);
        }
        active.store_gaps()
    }

    /// Compaction removed tombstones or end markers before this offset. A replica that has records and ends before this offset
    /// must be reset: otherwise it would keep deleted keys, and transactions that never end.
    pub fn deleted_before(&self) -> i64 {
        self.compacted.deleted_before()
    }

    pub(super) fn allow_holes_in_segments(&self) {
        // The lock keeps a roll from adding a segment that this loop misses.
        let _writer = self.writer.lock();
        let segments = self.segments.load();
        for segment in segments.iter() {
            segment.allow_holes(
                self.compacted
                    .may_have_holes(&self.context, segment.base_offset()),
            );
        }
    }

    /// Notes durably that offsets before `holes_before` may be missing, and tombstones and markers before `deleted_before`.
    pub(super) fn note_holes(&self, holes_before: i64, deleted_before: i64) -> Result<()> {
        let mut checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        if holes_before > checkpoint.holes_before {
            // Otherwise recovery would take the lost end of a sealed segment for a gap of compaction.
            self.flush()?;
        }
        let next = Checkpoint {
            holes_before: holes_before.max(checkpoint.holes_before),
            deleted_before: deleted_before.max(checkpoint.deleted_before),
            clean: false,
            ..*checkpoint
        };
        self.durability
            .write_checkpoint(&self.context, &mut checkpoint, next)?;
        self.compacted.publish_holes(&next);
        Ok(())
    }
}
