//! The steps of an append under the `writer` lock: check it, assign its offsets, store its frames, and publish them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{WriteParts, WriterGuard, WriterState};
use crate::config::{FlushPolicy, LogConfig};
use crate::error::{Result, StorageError};
use crate::index::AbortedTransaction;
use crate::log::notifier::Operation;
use crate::log::offsets::PublishedOffsets;
use crate::log::outgoing::{AppendMode, Outgoing, follower_offset};
use crate::log::segments::Segments;
use crate::position::{LogPosition, position_of};
use crate::producer_state::Completed;

/// The target of this module's log events. Log directives select events by it, so it must not change.
const LOG_TARGET: &str = "dlog_storage::log::append";

impl WriterGuard<'_> {
    /// Assigns offsets to frames that have passed [`WriterState::check_append`], and appends all of them or none.
    pub(crate) fn append(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        frames: &mut [Outgoing],
        mode: AppendMode,
    ) -> Result<()> {
        debug_assert_eq!(self.next_offset, parts.offsets.end());
        debug_assert!(Arc::ptr_eq(&self.active, parts.segments.load().last()));
        let mut next = self.next_offset;
        for frame in frames.iter_mut() {
            let base = match mode {
                AppendMode::Leader { .. } => next,
                AppendMode::Follower { .. } | AppendMode::Mirror { .. } => follower_offset(
                    frame,
                    next,
                    frame.base_offset <= parts.compacted.holes_before(),
                )?,
            };
            frame.assign(base, mode);
            next = frame.last_offset + 1;
        }
        let now_ms = parts.context.now_ms();
        self.write_frames(parts, config, frames, now_ms)
            .inspect_err(|error| parts.context.report_failure(Operation::Write, error))?;
        self.publish(parts, config, frames, now_ms);
        Ok(())
    }

    /// Updates producers, epochs and the log end offset after all frames were written. From here on readers
    /// can see them.
    fn publish(
        &mut self,
        parts: WriteParts<'_>,
        config: &LogConfig,
        frames: &[Outgoing],
        now_ms: i64,
    ) {
        let mut completed = None;
        for frame in frames {
            if let Some(header) = &frame.header {
                if self
                    .epochs
                    .note(header.partition_leader_epoch, frame.base_offset)
                {
                    self.epochs_changed = true;
                    self.publish_leadership();
                }
                if let Some(marker) = frame.marker {
                    if let Some(ended) = self.producers.record_marker(header, marker) {
                        note_aborted(parts.segments, frame, ended.aborted());
                        completed.get_or_insert_with(Vec::new).push(ended);
                    }
                } else {
                    self.producers.record(header, frame.place.get(), now_ms);
                }
            }
            self.next_offset = frame.last_offset + 1;
        }
        let bytes = frames.iter().map(Outgoing::len).sum();
        self.writer
            .appended_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        if config.cleanup.compact {
            let compacted = &parts.context.env().shared.appended_to_compacted;
            compacted.fetch_add(bytes, Ordering::Relaxed);
        }
        let most = config.max_producers as usize;
        if most > 0 && self.producers.evict(most) > 0 {
            tracing::debug!(target: LOG_TARGET, dir = %parts.context.dir().display(), most, "evicted the producers that were idle longest");
        }
        let may_journal = config.flush == FlushPolicy::Always;
        self.publish_end(
            parts.offsets,
            frames,
            &completed.unwrap_or_default(),
            may_journal,
            Some(now_ms),
        );
    }
}

impl WriterState {
    /// Refuses a frame that is larger than a segment, and an append that the role does not allow.
    pub(crate) fn check_append(
        &self,
        config: &LogConfig,
        frames: &[Outgoing],
        mode: AppendMode,
    ) -> Result<()> {
        for frame in frames {
            if frame.len() > config.segment_bytes {
                return Err(StorageError::TooLarge {
                    bytes: frame.len(),
                    limit: config.segment_bytes,
                });
            }
        }
        self.role.check(mode, self.is_mirrored)
    }

    /// Moves the published log end to the writer's position. `appended_ms` is the time of the append, and `None` after a roll.
    pub(super) fn publish_end(
        &mut self,
        offsets: &PublishedOffsets,
        frames: &[Outgoing],
        completed: &[Completed],
        may_journal: bool,
        appended_ms: Option<i64>,
    ) {
        let first_open = self.producers.first_open().map(position_of);
        let end = LogPosition {
            offset: self.next_offset,
            segment: self.active.base_offset(),
            position: self.active.size(),
        };
        let mut ends = offsets.lock();
        if let Some(now_ms) = appended_ms {
            ends.note_append_time(now_ms);
        }
        self.is_journaled = ends.advance_end(end, frames, completed, first_open, may_journal);
    }
}

/// Adds an aborted transaction to the index of the segment that its marker was written to.
fn note_aborted(segments: &Segments, frame: &Outgoing, aborted: Option<AbortedTransaction>) {
    if let Some(transaction) = aborted {
        let segments = segments.load();
        let at = segments.containing(frame.place.get().segment);
        segments[at].note_aborted(&transaction);
    }
}
