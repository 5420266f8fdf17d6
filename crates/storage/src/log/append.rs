//! Appending: one short critical section that assigns offsets, writes once, and publishes.

use bytes::Bytes;

use super::outgoing::{AppendMode, Outgoing, split_batches};
use super::writer::WriterState;
use super::{LogCore, LogEvent};
use crate::config::{FlushPolicy, LogConfig};
use crate::error::{Result, StorageError};
use crate::producer_state::Verdict;
use crate::record::RecordError;

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// Largest timestamp, Unix ms.
    pub max_timestamp_ms: i64,
    /// The timestamp that the log assigned under `LogAppendTime`; for a duplicate, the largest timestamp of
    /// the stored batch.
    pub log_append_time_ms: Option<i64>,
    /// The batch is in the log already: an idempotent producer sent it again.
    pub duplicate: bool,
    /// First offset that can be read.
    pub log_start_offset: i64,
    /// Number of truncations before this append. A later one may have removed the records.
    pub(super) truncations: u64,
}

impl LogCore {
    /// Appends whole v2 batches, whose checksums the caller verified, without waiting for a flush:
    /// see [`crate::LogCore::acknowledged_append`]. All batches are appended, or none.
    ///
    /// # Errors
    /// [`StorageError::Record`] for bytes that are no whole batches, [`StorageError::TooLarge`],
    /// [`StorageError::OutOfOrderSequence`], [`RecordError::DuplicateSequence`], [`StorageError::ProducerFenced`],
    /// [`StorageError::InvalidTxnState`], an I/O error (after which nothing was appended),
    /// [`StorageError::Offline`] or [`StorageError::Closed`].
    pub fn append_batches(&self, bytes: Bytes, mode: AppendMode) -> Result<Appended> {
        let appended = self.append_frames(split_batches(bytes)?, mode, |_| Ok(()))?;
        self.flush_if_waited_for();
        Ok(appended)
    }

    /// Requests a flush if the policy is `always`, where each append waits for one.
    pub(super) fn flush_if_waited_for(&self) {
        if self.context.flushes_always() {
            self.request_flush();
        }
    }

    /// Appends frames if `allowed` agrees. It is called under the writer's lock, so that no other append
    /// comes between the check and the write.
    pub(super) fn append_frames(
        &self,
        mut frames: Vec<Outgoing>,
        mode: AppendMode,
        allowed: impl FnOnce(&WriterState) -> Result<()>,
    ) -> Result<Appended> {
        self.context.check_open()?;
        let mut writer = self.writer.lock();
        // The log may have been closed or failed while we waited for the lock, or have got another leader.
        self.context.check_open()?;
        // Read under the lock: no append may be buffered after a change of the policy has drained the buffer.
        let config = self.context.config();
        writer.check_append(&config, &frames, mode)?;
        if matches!(mode, AppendMode::Leader { .. })
            && let Some(duplicate) = self.check_producers(&writer, &frames)?
        {
            return Ok(duplicate);
        }
        allowed(&writer)?;
        if !matches!(mode, AppendMode::Follower { .. }) {
            self.durability.lower_unchecked(writer.next_offset());
        }
        writer.append(self.write_parts(), &config, &mut frames, mode)?;
        let appended = self.summary(&frames, mode);
        drop(writer);
        self.after_append(&config, appended.last_offset);
        Ok(appended)
    }

    /// Refuses sequence numbers that are out of order. For a batch that is in the log already, returns its
    /// offsets.
    fn check_producers(
        &self,
        writer: &WriterState,
        frames: &[Outgoing],
    ) -> Result<Option<Appended>> {
        for header in frames.iter().filter_map(|frame| frame.header.as_ref()) {
            match writer.producers().check(header)? {
                Verdict::Append => {}
                Verdict::Duplicate {
                    base_offset,
                    last_offset,
                    timestamp_ms,
                } => {
                    return Ok(Some(Appended {
                        base_offset,
                        last_offset,
                        max_timestamp_ms: timestamp_ms,
                        // Kafka answers this for duplicates with `CreateTime`, too.
                        log_append_time_ms: Some(timestamp_ms),
                        duplicate: true,
                        log_start_offset: self.log_start_offset(),
                        truncations: self.offsets.truncations(),
                    }));
                }
                Verdict::Forgotten { before } => {
                    return Err(StorageError::Record(RecordError::DuplicateSequence {
                        producer_id: header.producer_id,
                        got: header.base_sequence,
                        is_committed: self.high_watermark() >= before,
                    }));
                }
            }
        }
        Ok(None)
    }

    fn summary(&self, frames: &[Outgoing], mode: AppendMode) -> Appended {
        let log_append_time_ms = match mode {
            AppendMode::Leader {
                log_append_time, ..
            } => log_append_time,
            AppendMode::Follower { .. } | AppendMode::Mirror { .. } => None,
        };
        Appended {
            base_offset: frames.first().map_or(-1, |frame| frame.base_offset),
            last_offset: frames.last().map_or(-1, |frame| frame.last_offset),
            max_timestamp_ms: frames
                .iter()
                .map(|frame| frame.max_timestamp_ms)
                .max()
                .unwrap_or(-1),
            log_append_time_ms,
            duplicate: false,
            log_start_offset: self.log_start_offset(),
            truncations: self.offsets.truncations(),
        }
    }

    /// Requests the flush that the policy requires, and reports the new end. The caller has released the `writer` lock.
    fn after_append(&self, config: &LogConfig, last_offset: i64) {
        match config.flush {
            FlushPolicy::Always => {}
            FlushPolicy::Messages(n) => {
                let unflushed = (last_offset + 1).saturating_sub(self.durable_end());
                if unflushed >= i64::try_from(n).unwrap_or(i64::MAX) {
                    self.request_flush();
                }
            }
            FlushPolicy::Interval(after) => {
                self.durability.request_flush_after(&self.context, after);
            }
            FlushPolicy::Os => {}
        }
        if config.flush != FlushPolicy::Always {
            self.context.close_excess_files();
        }
        if self.is_replicated() {
            self.context
                .notifier()
                .notify(LogEvent::End(last_offset + 1));
        } else if config.flush != FlushPolicy::Always {
            self.context
                .notifier()
                .notify(LogEvent::HighWatermark(last_offset + 1));
        }
    }
}
