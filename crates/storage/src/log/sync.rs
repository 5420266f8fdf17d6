//! Flushing and checkpointing a log, and the work that the flusher threads do for it.

use super::LogCore;
use super::durability::{SHORTAGE_PAUSE, may_repeat};
use super::notifier::Operation;
use crate::error::Result;
use crate::flush::{Flushable, Work};

impl LogCore {
    /// Makes all that was appended durable. It syncs the segments, also in a log that uses a journal.
    ///
    /// # Errors
    /// [`crate::StorageError::Io`] when the flush fails, after which the log is offline for good. The
    /// exception is a [shortage](crate::StorageError::is_shortage), say of file descriptors, or a full disk
    /// that cannot take a write buffer: nothing was synced then, and a later flush does it.
    pub fn flush(&self) -> Result<()> {
        self.durability.flush(self.flush_parts())
    }

    /// Has a background thread make all appends durable soon. One flush serves all requests made before it starts.
    pub fn request_flush(&self) {
        self.durability.request_flush(&self.context, &self.offsets);
    }

    /// Flushes, then moves the recovery point to the log end offset. After a crash, recovery reads the log
    /// from the recovery point on.
    ///
    /// # Errors
    /// An I/O error; the log goes on with its old recovery point (a failed sync takes it offline).
    pub fn checkpoint(&self) -> Result<()> {
        self.context
            .offline_on_failed_sync(self.checkpoint_as(false))
    }

    /// Writes a checkpoint. `clean` marks the last one of a log that is being closed.
    pub(super) fn checkpoint_as(&self, clean: bool) -> Result<()> {
        self.durability
            .checkpoint(self.flush_parts(), &self.offloaded, &self.snapshots, clean)
    }
}

impl Flushable for LogCore {
    fn work(&self, work: Work) -> Option<Work> {
        if self.context.check_open().is_err() {
            return None;
        }
        let (result, next) = match work {
            Work::Flush => self.durability.run_queued_flush(self.flush_parts())?,
            Work::Acknowledge => (
                Ok(()),
                self.durability.second_half(&self.context, &self.offsets),
            ),
            Work::Checkpoint => (self.checkpoint(), None),
            Work::Enroll => (
                self.durability
                    .enroll(self.flush_parts(), self.this.clone()),
                None,
            ),
            Work::CloseFiles => {
                dlog_disk::close_excess(&self.context.disk().kept()?.files);
                return None;
            }
        };
        match result {
            // Appends go on waiting for the flush. The disk layer logs the shortage, at a limited rate.
            Err(error)
                if may_repeat(&error)
                    && self.context.offline_reason().is_none()
                    && work == Work::Flush =>
            {
                tracing::debug!(dir = %self.context.dir().display(), %error, "a flush is postponed");
                self.context.report_failure(Operation::Write, &error);
                self.durability
                    .request_flush_after(&self.context, SHORTAGE_PAUSE);
            }
            Err(error) => {
                tracing::warn!(event = "log_upkeep_failed", dir = %self.context.dir().display(), %error, ?work, "background work on a log failed");
            }
            Ok(()) => {}
        }
        next
    }

    fn is_awaited(&self) -> bool {
        self.context.awaits_flushes()
    }
}
