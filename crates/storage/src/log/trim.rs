//! Shortening a log at its beginning: delete-records, retention.
//!
//! Order of steps, so that a crash between any two of them leaves a log that opens: the checkpoint
//! is written first (log start raised), then the change is published to readers, then files are
//! removed. That happens outside the writer's lock: appends never wait for the file system to free a
//! segment.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::integrity::{is_unreadable, segment_of};
use super::{LogCore, LogEvent, OffloadedSegment, Role};
use crate::checkpoint::{Checkpoint, Offloaded};
use crate::config::LogConfig;
use crate::error::{Result, StorageError};
use crate::retention::{Expired, SegmentFacts, expired};
use crate::segment::{NO_TIMESTAMP, Segment, SegmentList, TimeRules};

/// The size of the unchecked batches that one call of [`LogCore::apply_retention_with`] decodes, in bytes.
const DECODED_BYTES: u64 = 32 << 20;

/// The result of a retention run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionReport {
    /// Segments removed.
    pub segments: usize,
    /// Bytes freed.
    pub bytes: u64,
    /// When the log should be visited again, Unix ms, if nothing is appended or set before; `None` when there
    /// will be nothing to do.
    pub next_ms: Option<i64>,
    /// Whether the run has stopped before it knew the age of an [unchecked](LogCore::unchecked_before) segment. Repeat it soon.
    pub is_unfinished: bool,
}

/// Records that expire later than their retention time says. The size limit of the log still applies to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionHold {
    /// The first of these records. All later ones are included.
    pub from_offset: i64,
    /// How much later they expire, in ms.
    pub extension_ms: i64,
}

/// What a run of retention has learned about the unchecked segments.
struct Ages {
    rules: TimeRules,
    now_ms: i64,
    /// The base offset of a segment that cannot be read to its end.
    damaged: Option<i64>,
    is_unfinished: bool,
}

impl Ages {
    /// The time from which the age of a segment counts. `header_ms` is the largest timestamp in its headers.
    fn youngest_ms(
        &self,
        segment: &Segment,
        header_ms: Option<i64>,
        config: &LogConfig,
    ) -> Option<i64> {
        if !self.rules.is_unchecked(segment) {
            return header_ms;
        }
        let (decoded_ms, is_complete) = segment.decoded_youngest_ms();
        let decoded_ms = Some(decoded_ms).filter(|ms| *ms > NO_TIMESTAMP);
        if is_complete {
            decoded_ms
        } else if self.damaged == Some(segment.base_offset()) {
            // Damage must not stop retention for good, but the headers may hide younger records.
            let written_ms = segment.written_ms().unwrap_or(Some(self.now_ms));
            decoded_ms.max(header_ms).max(written_ms)
        } else {
            // The rest may contain a record that has not expired.
            decoded_ms.max(config.kept_from_ms(self.now_ms))
        }
    }
}

impl LogCore {
    /// Makes `offset` the first that can be read (Kafka's DeleteRecords) and removes the segments
    /// that lie wholly before it. Returns the log start that results.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] behind the high watermark, or an I/O error.
    pub fn delete_records_before(&self, offset: i64) -> Result<i64> {
        let mut checkpoint = self.durability.lock_checkpoint();
        // Only now: the folder may have been given up while this waited for the lock.
        self.context.check_open()?;
        let (start, end) = (self.log_start_offset(), self.high_watermark());
        if offset > end || offset < 0 {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start,
                end,
            });
        }
        if offset > start {
            self.context
                .offline_on_failed_sync(self.raise_log_start(offset, &mut checkpoint))?;
        }
        Ok(self.log_start_offset())
    }

    /// Deletes segments that retention by time or size no longer keeps. Call it from a background
    /// thread, every few minutes. A follower deletes what its leader deletes, and nothing by itself.
    ///
    /// # Errors
    /// An I/O error; what was not removed is tried again by the next run.
    pub fn apply_retention(&self, now_ms: i64) -> Result<RetentionReport> {
        let mut report = self.apply_retention_with(&[], None, now_ms)?;
        while report.is_unfinished {
            let next = self.apply_retention_with(&[], None, now_ms)?;
            report = RetentionReport {
                segments: report.segments + next.segments,
                bytes: report.bytes + next.bytes,
                ..next
            };
        }
        Ok(report)
    }

    /// As [`Self::apply_retention`], with the segments in which the owner keeps the offloaded records. If they do not reach the
    /// local start, the rest counts as one segment. The run may be [unfinished](RetentionReport::is_unfinished).
    ///
    /// # Errors
    /// As [`Self::apply_retention`].
    pub fn apply_retention_with(
        &self,
        offloaded: &[OffloadedSegment],
        hold: Option<RetentionHold>,
        now_ms: i64,
    ) -> Result<RetentionReport> {
        let is_settled = match self.checkpoint_if_idle() {
            // The deletion may free the space that the write buffer waits for.
            Err(error)
                if error.is_disk_full() && self.segments.load().last().unwritten_bytes() > 0 =>
            {
                false
            }
            checkpointed => checkpointed?,
        };
        let mut report = match self.role() {
            Role::Follower { .. } => RetentionReport::default(),
            Role::Alone | Role::Leader { .. } => {
                let ages = self.decode_ages(offloaded, now_ms)?;
                RetentionReport {
                    is_unfinished: ages.is_unfinished,
                    ..self.delete_expired(offloaded, &ages, hold, now_ms)?
                }
            }
        };
        if !is_settled {
            report.next_ms = Some(now_ms);
        }
        Ok(report)
    }

    /// Decodes the unchecked segments up to the first record that has not expired. Holds no lock.
    fn decode_ages(&self, offloaded: &[OffloadedSegment], now_ms: i64) -> Result<Ages> {
        let mut ages = Ages {
            rules: self.time_rules(),
            now_ms,
            damaged: None,
            is_unfinished: false,
        };
        let Some(kept_from_ms) = self.context.config().kept_from_ms(now_ms) else {
            return Ok(ages);
        };
        if offloaded
            .iter()
            .any(|it| it.max_timestamp_ms >= kept_from_ms)
        {
            return Ok(ages);
        }
        let mut budget_bytes = DECODED_BYTES;
        let decoded = self.reader().retry_if_replaced(|segments| {
            let earlier = segments
                .iter()
                .take(segments.count_before(ages.rules.unchecked_before));
            for segment in earlier.filter(|it| ages.rules.is_unchecked(it)) {
                if segment.decode_until(kept_from_ms, ages.rules, &mut budget_bytes)? {
                    return Ok(false);
                }
            }
            Ok(budget_bytes == 0)
        });
        match decoded {
            Ok(is_unfinished) => ages.is_unfinished = is_unfinished,
            Err(error) if error.is_damage() || is_unreadable(&error) => {
                ages.damaged = segment_of(&error);
            }
            Err(error) => return Err(error),
        }
        Ok(ages)
    }

    fn delete_expired(
        &self,
        offloaded: &[OffloadedSegment],
        ages: &Ages,
        hold: Option<RetentionHold>,
        now_ms: i64,
    ) -> Result<RetentionReport> {
        let mut checkpoint = self.durability.lock_checkpoint();
        // Only now: the folder may have been given up while this waited for the lock.
        self.context.check_open()?;
        let config = self.context.config_full();
        // Taken first: what is appended from here on is not checked, so it must stay.
        let checked_end = self.log_end_offset();
        let segments = self.segments.load_full();
        if !config.cleanup.delete {
            return Ok(RetentionReport::default());
        }
        let mut offloaded =
            (self.offloaded).retention_segments(offloaded, ages.rules.unchecked_before);
        let extended = |youngest_ms: i64, end_offset: i64| {
            let hold = hold.filter(|it| it.from_offset < end_offset);
            youngest_ms.saturating_add(hold.map_or(0, |it| it.extension_ms))
        };
        for segment in &mut offloaded {
            if segment.max_timestamp_ms > NO_TIMESTAMP {
                segment.max_timestamp_ms = extended(segment.max_timestamp_ms, segment.end_offset);
            }
        }
        let Expired { count, next_ms } = self.expired(
            &offloaded,
            &segments,
            &checkpoint,
            &config,
            now_ms,
            |segment, header_ms| {
                let next = segments.get(segments.count_before(segment.base_offset() + 1));
                let end_offset = next.map_or(checked_end, |it| it.base_offset());
                let youngest_ms = ages.youngest_ms(segment, header_ms, &config);
                Ok(youngest_ms.map(|ms| extended(ms, end_offset)))
            },
        )?;
        if let Some(last) = offloaded[..count.min(offloaded.len())].last() {
            self.context
                .offline_on_failed_sync(self.raise_log_start(last.end_offset, &mut checkpoint))?;
        }
        let mut count = count.saturating_sub(offloaded.len());
        // Nothing that is not acknowledged goes.
        let acknowledged = self.high_watermark();
        while count > 0 && self.end_of(&segments, count - 1) > acknowledged {
            count -= 1;
        }
        if count == 0 {
            return Ok(RetentionReport {
                next_ms,
                ..RetentionReport::default()
            });
        }
        let sealed_end = segments.get(count).map(|kept| kept.base_offset());
        let mut new_start = sealed_end.unwrap_or(i64::MAX);
        if checkpoint.segment < new_start {
            let truncations = self.offsets.truncations();
            drop(checkpoint);
            if sealed_end.is_none() {
                new_start = self.roll_if_end(&config, &segments, checked_end)?;
            }
            // The recovery point must leave the old segments before they go.
            self.checkpoint()?;
            checkpoint = self.durability.lock_checkpoint();
            self.context.check_open()?;
            if self.offsets.truncations() != truncations {
                // Young records may have the offsets now of those that were checked.
                return Ok(RetentionReport {
                    next_ms: Some(now_ms),
                    ..RetentionReport::default()
                });
            }
        }
        let deleted = self
            .context
            .offline_on_failed_sync(self.raise_log_start(new_start, &mut checkpoint))?;
        Ok(RetentionReport { next_ms, ..deleted })
    }

    /// Moves the recovery point to the end once nothing was appended since the last run. After a crash such a log
    /// opens without being read, and damage in it is refused instead of cut. It also flushes what the policy leaves
    /// to the operating system: a file with bytes that no sync covers can never be closed for others. False when the
    /// next run has to see to it.
    fn checkpoint_if_idle(&self) -> Result<bool> {
        self.context.check_open()?;
        let appended = self.appended_bytes();
        let before = self.appended_before.swap(appended, Ordering::Relaxed);
        let recovery_point = self.durability.lock_checkpoint().recovery_point;
        if recovery_point >= self.log_end_offset() {
            return Ok(true);
        }
        if before == appended {
            self.checkpoint()?;
        }
        Ok(before == appended)
    }

    /// First offset behind segment `i`.
    pub(super) fn end_of(&self, segments: &SegmentList, i: usize) -> i64 {
        segments
            .get(i + 1)
            .map_or_else(|| self.log_end_offset(), |next| next.base_offset())
    }

    /// Rolls the active segment over if it is the last of `segments` and still ends at `checked_end`;
    /// returns the offset before which all records are in sealed segments of those.
    pub(super) fn roll_if_end(
        &self,
        config: &LogConfig,
        segments: &SegmentList,
        checked_end: i64,
    ) -> Result<i64> {
        let mut writer = self.writer.lock();
        self.context.check_open()?;
        let last = segments.last();
        let same = writer.next_offset() == checked_end && Arc::ptr_eq(last, writer.active());
        if same && writer.active().size() > 0 {
            writer.roll_at_end(self.write_parts(), config, config.format)?;
        }
        let end = if same { writer.active() } else { last };
        Ok(end.base_offset())
    }

    fn raise_log_start(
        &self,
        offset: i64,
        checkpoint: &mut MutexGuard<'_, Checkpoint>,
    ) -> Result<RetentionReport> {
        let offset = offset.max(self.log_start_offset());
        let is_synced = self.offsets.lock().is_synced(offset);
        if !is_synced {
            // Or a power loss could leave an end that lies before the start.
            self.flush()?;
        }
        let local_start = self.local_start_offset().max(offset);
        let offloaded = checkpoint.offloaded.filter(|_| offset < local_start);
        let offloaded = offloaded.map(|it| Offloaded {
            start: offset,
            ..it
        });
        self.move_starts(local_start, offloaded, checkpoint)
    }

    /// Raises the local start, the log start or both, and removes the segments before the local start.
    pub(super) fn move_starts(
        &self,
        offset: i64,
        offloaded: Option<Offloaded>,
        checkpoint: &mut Checkpoint,
    ) -> Result<RetentionReport> {
        let recovery_segment = checkpoint.segment;
        let next = Checkpoint {
            log_start: offset,
            offloaded,
            clean: false,
            ..*checkpoint
        };
        self.durability
            .write_checkpoint(&self.context, checkpoint, next)?;
        self.offloaded.publish(&next);
        // A transaction that began below the log start holds readers back no longer than here.
        self.context
            .notifier()
            .notify(LogEvent::HighWatermark(self.high_watermark()));
        let gone: Vec<Arc<Segment>> = {
            // The writer's lock keeps the list from being replaced by a roll meanwhile.
            let mut writer = self.writer.lock();
            writer.remove_epochs_before(next.first_offset());
            self.segments.remove_before(offset, recovery_segment)
        };
        let report = RetentionReport {
            segments: gone.len(),
            bytes: gone.iter().map(|segment| segment.size()).sum(),
            ..RetentionReport::default()
        };
        // Try every segment, even after an error: only the next start would remove the files that are left.
        let removed: Vec<_> = gone.iter().map(|segment| segment.remove()).collect();
        self.snapshots
            .prune(&self.context, &self.segments, checkpoint);
        self.segments
            .tidy_manifest(&self.context, checkpoint, false);
        removed.into_iter().collect::<Result<Vec<()>>>()?;
        Ok(report)
    }

    /// The bytes that the limit of the size ignores. They are copies from a compacted log, and this log has not compacted them yet.
    /// A copy can be much larger than its original, whose live keys were within the limit.
    fn uncounted_bytes(&self, config: &LogConfig) -> Result<u64> {
        let (from, to) = (
            self.compacted_before(),
            self.holes_before().min(self.log_end_offset()),
        );
        if config.cleanup.compact && config.retention_bytes.is_some() && from < to {
            return self.size_between(from, to);
        }
        Ok(0)
    }

    /// The segments that retention deletes. This opens no segment: the manifest has the facts about sealed segments, and
    /// the writer those about the active one. The offloaded segments come first. `age_from_ms` gets a local segment with its
    /// largest timestamp, and returns the time from which its age counts.
    pub(super) fn expired(
        &self,
        offloaded: &[OffloadedSegment],
        segments: &SegmentList,
        checkpoint: &Checkpoint,
        config: &LogConfig,
        now_ms: i64,
        age_from_ms: impl Fn(&Segment, Option<i64>) -> Result<Option<i64>>,
    ) -> Result<Expired> {
        let (active, youngest) = {
            let writer = self.writer.lock();
            (writer.active().clone(), writer.youngest())
        };
        let mut was_learned = false;
        let facts = segments.iter().map(|segment| {
            let is_active = Arc::ptr_eq(segment, &active);
            let youngest = if is_active {
                youngest
            } else {
                // Of folders of earlier versions it is not known yet.
                was_learned |= segment.learn_times()?;
                Some(segment.max_timestamp()?)
            };
            let youngest = youngest.map(|youngest| youngest.timestamp_ms);
            Ok::<_, StorageError>(SegmentFacts {
                size_bytes: segment.size(),
                max_timestamp_ms: age_from_ms(segment, youngest.filter(|ms| *ms > NO_TIMESTAMP))?,
                is_active,
            })
        });
        let earlier = offloaded.iter().map(|segment| {
            Ok(SegmentFacts {
                size_bytes: segment.size_bytes,
                max_timestamp_ms: Some(segment.max_timestamp_ms).filter(|ms| *ms > NO_TIMESTAMP),
                is_active: false,
            })
        });
        let earlier_bytes: u64 = offloaded.iter().map(|it| it.size_bytes).sum();
        let total_bytes = earlier_bytes
            + segments
                .bytes()
                .saturating_sub(self.uncounted_bytes(config)?);
        let found = expired(earlier.chain(facts), total_bytes, config, now_ms)?;
        self.segments
            .tidy_manifest(&self.context, checkpoint, was_learned);
        Ok(found)
    }
}
