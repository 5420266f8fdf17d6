//! Appending: one short critical section that assigns offsets, writes once, and publishes.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::notifier::Operation;
use super::outgoing::{Outgoing, follower_offset, split_batches};
use super::position::{LogPosition, position_of};
use super::{LogCore, LogEvent, WriterState};
use crate::config::{FlushPolicy, LogConfig};
use crate::error::{Result, StorageError};
use crate::index::AbortedTransaction;
use crate::producer_state::{Completed, Verdict};
use crate::record::RecordError;

/// Whether this log assigns offsets or keeps those of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendMode {
    /// This replica leads: it assigns the next offsets and checks producers' sequence numbers.
    Leader {
        /// The current leader epoch.
        leader_epoch: i32,
        /// When set (Unix ms), records get this timestamp (`LogAppendTime`).
        log_append_time: Option<i64>,
    },
    /// The leader that the batches come from: offsets and epochs are kept. Offsets must follow each
    /// other, or ascend where compaction took some; see [`LogCore::allow_holes_before`].
    Follower {
        /// Epoch of the leader that sent them.
        leader_epoch: i32,
    },
    /// This replica leads, and copies another cluster: see [`LogCore::set_mirrored`]. Offsets are kept as by a follower, and the
    /// batches get the leader epoch. Sequence numbers are recorded, and not checked.
    Mirror {
        /// The current leader epoch.
        leader_epoch: i32,
    },
}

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
        for frame in &frames {
            if frame.len() > config.segment_bytes {
                return Err(StorageError::TooLarge {
                    bytes: frame.len(),
                    limit: config.segment_bytes,
                });
            }
        }
        writer.role.check(mode, writer.is_mirrored)?;
        if matches!(mode, AppendMode::Leader { .. })
            && let Some(duplicate) = self.check_producers(&writer, &frames)?
        {
            return Ok(duplicate);
        }
        allowed(&writer)?;
        let mut next = writer.next_offset;
        for frame in &mut frames {
            let base = match mode {
                AppendMode::Leader { .. } => next,
                AppendMode::Follower { .. } | AppendMode::Mirror { .. } => {
                    follower_offset(frame, next, frame.base_offset <= self.holes_before())?
                }
            };
            frame.assign(base, mode);
            next = frame.last_offset + 1;
        }
        let now_ms = self.context.now_ms();
        self.write_frames(&mut writer, &config, &frames, now_ms)
            .inspect_err(|error| self.context.report_failure(Operation::Write, error))?;
        self.publish(&mut writer, &config, &frames, now_ms);
        let appended = self.summary(&frames, mode);
        self.after_append(writer, &config, appended.last_offset);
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
            match writer.producers.check(header)? {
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

    /// Updates producers, epochs and the log end offset after all frames were written. From here on readers
    /// can see them.
    fn publish(
        &self,
        writer: &mut WriterState,
        config: &LogConfig,
        frames: &[Outgoing],
        now_ms: i64,
    ) {
        let mut completed = None;
        for frame in frames {
            if let Some(header) = &frame.header {
                if writer
                    .epochs
                    .note(header.partition_leader_epoch, frame.base_offset)
                {
                    writer.epochs_changed = true;
                    self.publish_leadership(writer);
                }
                if let Some(marker) = frame.marker {
                    if let Some(ended) = writer.producers.record_marker(header, marker) {
                        self.note_aborted(frame, ended.aborted());
                        completed.get_or_insert_with(Vec::new).push(ended);
                    }
                } else {
                    writer.producers.record(header, frame.place.get(), now_ms);
                }
            }
            writer.next_offset = frame.last_offset + 1;
        }
        let bytes = frames.iter().map(Outgoing::len).sum();
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        if config.cleanup.compact {
            let compacted = &self.context.env().shared.appended_to_compacted;
            compacted.fetch_add(bytes, Ordering::Relaxed);
        }
        let most = config.max_producers as usize;
        if most > 0 && writer.producers.evict(most) > 0 {
            tracing::debug!(dir = %self.context.dir().display(), most, "evicted the producers that were idle longest");
        }
        let is_buffered = config.flush == FlushPolicy::Always;
        self.move_end_past(writer, &completed.unwrap_or_default(), frames, is_buffered);
    }

    /// Adds an aborted transaction to the index of the segment that its marker was written to.
    fn note_aborted(&self, frame: &Outgoing, aborted: Option<AbortedTransaction>) {
        if let Some(transaction) = aborted {
            let segments = self.segments.load();
            let at = segments.containing(frame.place.get().segment);
            segments[at].note_aborted(&transaction);
        }
    }

    /// Moves the log end offset to where the writer is.
    pub(super) fn move_end(&self, writer: &mut WriterState) {
        self.move_end_past(writer, &[], &[], false);
    }

    fn move_end_past(
        &self,
        writer: &mut WriterState,
        completed: &[Completed],
        frames: &[Outgoing],
        is_buffered: bool,
    ) {
        let first_open = writer.producers.first_open().map(position_of);
        let end = LogPosition {
            offset: writer.next_offset,
            segment: writer.active.base_offset(),
            position: writer.active.size(),
        };
        writer.is_journaled =
            self.offsets
                .lock()
                .advance_end(end, frames, completed, first_open, is_buffered);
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

    /// Requests the flush that the policy wants, and reports the new high watermark.
    fn after_append(
        &self,
        writer: MutexGuard<'_, WriterState>,
        config: &LogConfig,
        last_offset: i64,
    ) {
        drop(writer);
        match config.flush {
            FlushPolicy::Always => {}
            FlushPolicy::Messages(n) => {
                let unflushed = (last_offset + 1).saturating_sub(self.durable_end());
                if unflushed >= i64::try_from(n).unwrap_or(i64::MAX) {
                    self.request_flush();
                }
            }
            FlushPolicy::Interval(after) => self.request_flush_after(after),
            FlushPolicy::Os => {}
        }
        if config.flush != FlushPolicy::Always {
            self.close_excess_files();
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
