//! Offloading: the oldest records leave the disk, and still belong to the log. The owner keeps them elsewhere, and decides when.
//!
//! The log keeps the leader epochs of the [offloaded range](super::offloaded_range), its largest timestamp, and a producer snapshot
//! at the local start.
//!
//! Invariant: while records are offloaded, the local start is the base offset of the first segment.

use super::offloaded_range::max_ms_in;
use super::{LogCore, RetentionReport, snapshots};
use crate::checkpoint::Offloaded;
use crate::config::{CleanupPolicy, LogConfig};
use crate::disk::replace_file_named;
use crate::error::{Result, StorageError};
use crate::leader_epoch::LeaderEpochs;
use crate::producer_state::{self, Snapshot};
use crate::replay::Replay;
use crate::retention::local_age_from_ms;
use crate::segment::Segment;

/// The limits for the records on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalRetention {
    /// Age of the youngest record from which a segment should leave the disk, in ms. No record counts as younger than the
    /// last write to its segment.
    pub ms: Option<i64>,
    /// Size of the newest segments, which stay.
    pub bytes: Option<u64>,
}

/// The segments that are past the local retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overdue {
    /// The offset after them; 0 if there are none.
    pub end: i64,
    /// Their size.
    pub bytes: u64,
    /// The time at which the next segment is overdue, in Unix ms.
    pub next_ms: Option<i64>,
}

/// All that a log knows of its offloaded records. With it, another replica begins at the same local start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffloadedPrefix {
    /// The log start.
    pub log_start: i64,
    /// The local start.
    pub local_start: i64,
    /// No header of an offloaded batch has a larger timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
    /// Whether the timestamps in these headers are known to be correct; see [`LogCore::unchecked_before`].
    pub is_checked: bool,
    /// The leader epochs, each with its first offset.
    pub epochs: Vec<(i32, i64)>,
    /// The producer snapshot at the local start, as its file has it. Empty if there are no producers.
    pub producers: Vec<u8>,
}

impl LogCore {
    /// First offset on the disk. It is the log start, unless records are offloaded.
    pub fn local_start_offset(&self) -> i64 {
        self.offloaded.local_start()
    }

    /// Whether records lie between the log start and the local start.
    pub fn has_offloaded(&self) -> bool {
        self.offloaded.has_records()
    }

    /// A timestamp that no header of an offloaded batch exceeds, in Unix ms. `None` if there are no such batches.
    pub fn offloaded_max_timestamp(&self) -> Option<i64> {
        self.offloaded.max_timestamp_ms()
    }

    /// The base offset of the active segment.
    pub fn sealed_end(&self) -> i64 {
        self.segments.load().last().base_offset()
    }

    /// The oldest segments that are past the local retention.
    ///
    /// # Errors
    /// An I/O error or [`StorageError::Damaged`].
    pub fn overdue(&self, retention: LocalRetention, now_ms: i64) -> Result<Overdue> {
        let checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        let config = LogConfig {
            retention_ms: retention.ms,
            retention_bytes: retention.bytes,
            cleanup: CleanupPolicy::default(),
            ..LogConfig::default()
        };
        // Taken first: later appends were not checked.
        let (checked_end, segments) = (self.log_end_offset(), self.segments.load_full());
        let age_from_ms = |segment: &Segment, max_timestamp_ms| {
            if segment.size() == 0 || retention.ms.is_none() {
                return Ok(None);
            }
            Ok(Some(local_age_from_ms(
                max_timestamp_ms,
                segment.written_ms()?,
                now_ms,
            )))
        };
        let expired = self.expired(&[], &segments, &checkpoint, &config, now_ms, age_from_ms)?;
        let last = expired.count.checked_sub(1);
        let end = last.map(|last| self.end_of(&segments, last).min(checked_end));
        let end = end.filter(|end| self.offloaded.may_end_at(*end, self.deleted_before()));
        let overdue = segments.iter().take(end.map_or(0, |_| expired.count));
        Ok(Overdue {
            end: end.unwrap_or(0),
            bytes: overdue.map(|segment| segment.size()).sum(),
            next_ms: expired.next_ms,
        })
    }

    /// The local start after [`Self::offload_before`] with this offset.
    pub fn offloadable_end(&self, offset: i64) -> i64 {
        let offset = offset.min(self.high_watermark());
        let segments = self.segments.load();
        let end = if offset == self.log_end_offset() {
            offset
        } else {
            segments[segments.containing(offset)].base_offset()
        };
        if self.offloaded.may_end_at(end, self.deleted_before()) {
            end.max(self.local_start_offset())
        } else {
            self.local_start_offset()
        }
    }

    /// Removes the segments that end at or before an offset from the disk, and keeps the log start. That includes the active
    /// segment. *The caller must have their records elsewhere, with the outcomes of their transactions.*
    ///
    /// # Errors
    /// An I/O error or [`StorageError::Damaged`]; the segments stay then.
    pub fn offload_before(&self, offset: i64) -> Result<RetentionReport> {
        let (truncations, end) = (self.offsets.truncations(), self.offloadable_end(offset));
        if end <= self.local_start_offset() {
            return Ok(RetentionReport::default());
        }
        if end > self.sealed_end() {
            self.roll_if_end(&self.context.config_full(), &self.segments.load_full(), end)?;
        }
        if self.durability.lock_checkpoint().segment < end {
            // Neither a recovery nor the replay of the journal may need the segments.
            self.checkpoint()?;
        }
        let mut checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        let segments = self.segments.load_full();
        let kept = segments.containing(end.min(checkpoint.segment));
        let local_start = segments[kept].base_offset();
        if self.offsets.truncations() != truncations
            || local_start <= self.local_start_offset()
            || !self
                .offloaded
                .may_end_at(local_start, self.deleted_before())
        {
            return Ok(RetentionReport::default());
        }
        let mut max_timestamp_ms = max_ms_in(&checkpoint);
        for segment in segments.iter().take(kept) {
            max_timestamp_ms = max_timestamp_ms.max(segment.max_timestamp()?.timestamp_ms);
        }
        if !self.snapshots.has(local_start) {
            let snapshot =
                self.snapshots
                    .at_segment_base(&self.context, &segments, kept, &checkpoint)?;
            self.context.offline_on_failed_sync(self.snapshots.store(
                &self.context,
                local_start,
                &snapshot,
            ))?;
        }
        let offloaded = Offloaded {
            start: self.log_start_offset(),
            max_timestamp_ms,
        };
        let moved = self.move_starts(local_start, Some(offloaded), &mut checkpoint);
        self.context.offline_on_failed_sync(moved)
    }

    /// The state of the offloaded records; `None` if there are none.
    ///
    /// # Errors
    /// An I/O error or [`StorageError::Damaged`].
    pub fn offloaded_prefix(&self) -> Result<Option<OffloadedPrefix>> {
        let checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        let Some(offloaded) = checkpoint.offloaded else {
            return Ok(None);
        };
        let snapshot = self.snapshots.at_segment_base(
            &self.context,
            &self.segments.load_full(),
            0,
            &checkpoint,
        )?;
        let mut epochs = self.leader_epochs();
        epochs.retain(|(_, offset)| *offset < checkpoint.log_start);
        Ok(Some(OffloadedPrefix {
            log_start: offloaded.start,
            local_start: checkpoint.log_start,
            max_timestamp_ms: offloaded.max_timestamp_ms,
            is_checked: self.unchecked_before() <= offloaded.start,
            epochs,
            producers: snapshot.encode(),
        }))
    }

    /// Removes all records, and begins the log again after offloaded ones. A crash leaves the old log, an empty one at the log
    /// start, or the new one.
    ///
    /// # Errors
    /// [`StorageError::InvalidConfig`] if the prefix is not valid, and as [`Self::reset_to`].
    pub fn reset_after(&self, prefix: &OffloadedPrefix) -> Result<()> {
        let state = prefix.state()?;
        let mut checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        if !prefix.is_checked {
            self.durability.raise_unchecked(prefix.local_start);
        }
        // An empty log ignores epochs and snapshots behind its end. So the two files count only with the last checkpoint.
        self.reset(prefix.log_start, None, &mut checkpoint)?;
        let snapshot = Snapshot {
            states: state.producers.clone(),
            ..Snapshot::default()
        };
        let path = snapshots::path(self.context.dir(), prefix.local_start);
        let stored = (state.epochs.store(self.context.disk(), self.context.dir()))
            .and_then(|()| replace_file_named(self.context.disk(), &path, &snapshot.encode()));
        self.context.offline_on_failed_sync(stored)?;
        let offloaded = Offloaded {
            start: prefix.log_start,
            max_timestamp_ms: prefix.max_timestamp_ms,
        };
        self.reset(
            prefix.local_start,
            Some((offloaded, state)),
            &mut checkpoint,
        )?;
        self.snapshots.note(prefix.local_start);
        Ok(())
    }
}

impl OffloadedPrefix {
    /// The leader epochs and the producers at the local start.
    fn state(&self) -> Result<Replay> {
        let invalid = |reason: &str| StorageError::InvalidConfig {
            name: "offloaded records",
            reason: reason.to_owned(),
        };
        if !(0..self.local_start).contains(&self.log_start) {
            return Err(invalid("the log start is not before the local start"));
        }
        let snapshot = match &self.producers[..] {
            [] => Some(Snapshot::default()),
            bytes => producer_state::decode(bytes),
        };
        let snapshot = snapshot.ok_or_else(|| invalid("the producer snapshot is damaged"))?;
        let mut epochs = LeaderEpochs::default();
        for (epoch, offset) in &self.epochs {
            epochs.note(*epoch, *offset);
        }
        epochs.truncate_from_start(self.log_start);
        epochs.truncate_from_end(self.local_start);
        Ok(Replay {
            producers: snapshot.states,
            epochs,
        })
    }
}
