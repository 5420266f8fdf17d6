//! Appends that happen only at an expected offset.
//!
//! *A refusal is final only when the records before the log's end are committed.* Until then another replica may have the refused
//! batch from an earlier leader, and may be elected.

use bytes::Bytes;

use super::outgoing::split_batches;
use super::{AppendMode, Appended, CommittedAppend, LogCore};
use crate::error::{Result, StorageError};
use crate::planted::{Fault, is_planted};
use crate::record::RecordError;

/// The result of [`LogCore::append_at`].
#[derive(Debug)]
pub enum Conditional {
    /// The batches are in the log. An idempotent producer's earlier attempt may have appended them.
    Appended(Appended),
    /// The log ends at another offset, and nothing was appended.
    Refused {
        /// The offset that the first record would have got.
        log_end: i64,
        /// Resolves when the records before `log_end` are committed.
        committed: CommittedAppend,
    },
}

impl LogCore {
    /// As [`LogCore::append_batches`], but only if the first record gets the offset `expected`. Duplicates are recognised first.
    ///
    /// # Errors
    /// As [`LogCore::append_batches`].
    pub fn append_at(&self, bytes: Bytes, mode: AppendMode, expected: i64) -> Result<Conditional> {
        let truncations = self.offsets.truncations();
        let early = is_planted(Fault::ConditionOutsideLock).then(|| self.high_watermark());
        let appended = self.append_frames(split_batches(bytes)?, mode, |writer| {
            match early.unwrap_or(writer.next_offset()) {
                log_end if log_end == expected => Ok(()),
                log_end => Err(RecordError::UnexpectedOffset { expected, log_end }.into()),
            }
        });
        if let Err(StorageError::Record(RecordError::UnexpectedOffset { log_end, .. })) = appended {
            let committed = CommittedAppend::after(self.wait_for(log_end - 1, truncations));
            return Ok(Conditional::Refused { log_end, committed });
        }
        let appended = appended?;
        self.flush_if_waited_for();
        Ok(Conditional::Appended(appended))
    }
}
