//! Closing and abandoning a log.
//!
//! Invariant: the directory is unlocked only after the last write.

use super::LogCore;
use crate::error::Result;

impl LogCore {
    /// Why the log is offline, if it is.
    pub fn offline_reason(&self) -> Option<&str> {
        self.context.offline_reason()
    }

    /// Ends the log as a crash would: nothing more is flushed or written, and the folder can be opened
    /// again when this returns.
    pub fn abandon(&self) {
        if !self.context.lifecycle().begin_abandon() {
            return;
        }
        self.durability.withdraw_stream(&self.offsets);
        let _compacting = self.compacted.lock();
        // Wait for all work on the folder by taking its locks. Work that takes them later sees that the log
        // is closed.
        let _checkpoint = self.durability.lock_checkpoint();
        let _flushing = self.durability.lock_flushing();
        let writer = self.writer.lock();
        writer.active().stop_drains();
        // Another log may have these names soon. A reader that still has this one must not open its files.
        for segment in self.segments.load().iter() {
            segment.abandon();
        }
        self.durability.leave_journal();
        self.context.notifier().wake_all();
        self.context.lifecycle().unlock_dir();
    }

    /// Closes the log: flushes, removes zeros behind the last record, writes the indexes and a clean
    /// checkpoint, and unlocks the folder. Calling it again does nothing; other operations then answer
    /// [`crate::StorageError::Closed`].
    ///
    /// # Errors
    /// An I/O error. The folder is unlocked all the same, and the next open recovers the log.
    pub fn close(&self) -> Result<()> {
        if !self.context.lifecycle().begin_close() {
            return Ok(());
        }
        // Wait for a running compaction, which ends soon because `closed` is set.
        let _compacting = self.compacted.lock();
        self.durability.withdraw_stream(&self.offsets);
        let result = match self.context.offline_reason() {
            Some(_) => Ok(()),
            None => self.close_in_order(),
        };
        // After an error the journal has the acknowledged records, and another log may open the folder.
        self.writer.lock().active().stop_drains();
        self.durability.leave_journal();
        self.context.notifier().wake_all();
        self.context.lifecycle().unlock_dir();
        result
    }

    fn close_in_order(&self) -> Result<()> {
        if self.durability.is_first_flush_pending() && self.log_end_offset() == 0 {
            // Nothing was ever written or flushed. The next open creates such a log again if it is missing.
            return Ok(());
        }
        // Taking the lock waits for a running append; later ones see that the log is closed.
        self.writer.lock().trim_zeros(&self.context)?;
        self.checkpoint_as(true)
    }
}
