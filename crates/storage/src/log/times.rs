//! Finds records by time.
//!
//! The time indexes and the manifest have the timestamps of the batch headers. These are correct from
//! [`LogCore::unchecked_before`] on. A segment that begins before that offset is decoded instead.

use std::ops::{ControlFlow, Range};

use super::LogCore;
use super::read::{TimestampOffset, checked_frame_bytes};
use crate::batch_times::MAX_HIDDEN_LEAD_MS;
use crate::checkpoint::Checkpoint;
use crate::config::Format;
use crate::error::Result;
use crate::segment::{NO_TIMESTAMP, Segment, SegmentList, TimeRules, TimeSpan};
use crate::walk::Frame;

impl LogCore {
    /// The header of a batch before this offset may contain a wrong largest timestamp, because a release up to 0.4.0 has accepted
    /// the batch. The offset may lie beyond the end of the log. A leader must correct the headers that it appends.
    pub fn unchecked_before(&self) -> i64 {
        self.durability.unchecked_before()
    }

    /// Prepares a follower for batches from a log with this [`Self::unchecked_before`]. Waits for the disk only if the offset is
    /// larger than the current one.
    ///
    /// # Errors
    /// An I/O error; nothing has changed then.
    pub fn expect_unchecked_before(&self, offset: i64) -> Result<()> {
        if offset <= self.unchecked_before() {
            self.durability
                .lower_unchecked(offset.max(self.log_end_offset()));
            return Ok(());
        }
        let mut checkpoint = self.durability.lock_checkpoint();
        self.context.check_open()?;
        let before = self.durability.raise_unchecked(offset);
        let next = Checkpoint {
            clean: false,
            ..*checkpoint
        };
        let written = (self.durability).write_checkpoint(&self.context, &mut checkpoint, next);
        let written = written.inspect_err(|_| self.durability.lower_unchecked(before));
        self.context.offline_on_failed_sync(written)
    }

    /// The first record on the disk whose timestamp is at least `timestamp_ms` (Unix ms). As in Kafka, the end marker of a transaction
    /// counts as a record.
    ///
    /// # Errors
    /// An I/O error, [`crate::StorageError::Damaged`], or [`crate::StorageError::Undecodable`] if the record is in a batch that exceeds
    /// [`crate::LogConfig::max_decompressed_bytes`].
    pub fn offset_for_timestamp(&self, timestamp_ms: i64) -> Result<Option<TimestampOffset>> {
        self.reader()
            .retry_if_replaced(|segments| self.search().first_at(segments, timestamp_ms))
    }

    /// The first record with the largest timestamp between the local start and the high watermark. As in Kafka, the end
    /// marker of a transaction counts as a record.
    ///
    /// # Errors
    /// As [`Self::offset_for_timestamp`].
    pub fn max_timestamp(&self) -> Result<Option<TimestampOffset>> {
        self.reader().retry_if_replaced(|segments| {
            let search = self.search();
            match search.youngest_ms(segments)? {
                ..=NO_TIMESTAMP => Ok(None),
                youngest_ms => search.first_at(segments, youngest_ms),
            }
        })
    }

    pub(super) fn time_rules(&self) -> TimeRules {
        TimeRules {
            unchecked_before: self.unchecked_before(),
            max_decompressed_bytes: self.context.config().max_decompressed_bytes,
        }
    }

    fn search(&self) -> Search {
        Search {
            offsets: self.local_start_offset()..self.high_watermark(),
            rules: self.time_rules(),
        }
    }
}

impl TimeRules {
    /// Whether a segment may contain a wrong header. A message of the original format has only one timestamp.
    pub(super) fn is_unchecked(self, segment: &Segment) -> bool {
        segment.base_offset() < self.unchecked_before && segment.format() == Format::V2
    }
}

/// A search among the records with some offsets.
struct Search {
    offsets: Range<i64>,
    rules: TimeRules,
}

impl Search {
    fn first_at(&self, segments: &SegmentList, time_ms: i64) -> Result<Option<TimestampOffset>> {
        for segment in segments.iter_from(segments.containing(self.offsets.start)) {
            if segment.base_offset() >= self.offsets.end {
                break;
            }
            if self.bound_ms(segment)? < time_ms {
                continue;
            }
            let found = if self.rules.is_unchecked(segment) {
                self.first_by_records(segment, time_ms)?
            } else {
                self.first_by_headers(segment, time_ms)?
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// A timestamp that no record of the segment exceeds.
    fn bound_ms(&self, segment: &Segment) -> Result<i64> {
        if !self.rules.is_unchecked(segment) {
            return Ok(segment.max_timestamp()?.timestamp_ms);
        }
        let (decoded_ms, is_complete) = segment.decoded_youngest_ms();
        if is_complete {
            return Ok(decoded_ms);
        }
        let written_ms = segment.written_ms()?.unwrap_or(i64::MAX);
        let hidden_ms = written_ms.saturating_add(MAX_HIDDEN_LEAD_MS);
        Ok(decoded_ms
            .max(hidden_ms)
            .max(segment.max_timestamp()?.timestamp_ms))
    }

    fn first_by_headers(&self, segment: &Segment, time_ms: i64) -> Result<Option<TimestampOffset>> {
        let mut next = segment.find_timestamp_from(self.offsets.start, time_ms)?;
        // The record that makes a batch match may lie before the log start.
        while let Some(frame) = next.filter(|frame| frame.base_offset < self.offsets.end) {
            if frame.max_timestamp_ms >= time_ms {
                let bytes = checked_frame_bytes(segment, &frame)?;
                if let Some(found) = self.first_in(segment, &frame, &bytes, time_ms)? {
                    return Ok(Some(found));
                }
            }
            next = segment.find_after(&frame)?;
        }
        Ok(None)
    }

    fn first_by_records(&self, segment: &Segment, time_ms: i64) -> Result<Option<TimestampOffset>> {
        if !segment.decode_until(time_ms, self.rules, &mut { u64::MAX })? {
            return Ok(None);
        }
        let spans = segment.time_spans();
        let is_candidate = |span: &&TimeSpan| self.may_contain(span, time_ms);
        // If the decoded part matches only before the log start, the search continues after it.
        let start = match spans.iter().find(is_candidate) {
            Some(span) => span.positions.start,
            None => spans.last().map_or(0, |last| last.positions.end),
        };
        let found = segment.visit_frames(start..segment.size().max(start), |frame, bytes| {
            if frame.base_offset >= self.offsets.end {
                return ControlFlow::Break(Ok(None));
            }
            match self.first_in(segment, frame, bytes, time_ms) {
                Ok(None) => ControlFlow::Continue(()),
                result => ControlFlow::Break(result),
            }
        })?;
        found.unwrap_or(Ok(None))
    }

    fn may_contain(&self, span: &TimeSpan, time_ms: i64) -> bool {
        span.youngest_ms >= time_ms && span.offsets.end > self.offsets.start
    }

    fn first_in(
        &self,
        segment: &Segment,
        frame: &Frame,
        bytes: &[u8],
        time_ms: i64,
    ) -> Result<Option<TimestampOffset>> {
        let Some(batch) = self.rules.batch(frame, bytes) else {
            return Ok(Some(TimestampOffset {
                timestamp_ms: frame.max_timestamp_ms,
                offset: frame.base_offset,
                leader_epoch: -1,
            }));
        };
        let found = batch.first_at(&self.offsets, time_ms);
        found.map_err(|source| segment.undecodable(frame, source))
    }

    /// The largest timestamp. The newest segments come first, because they usually rule out the others.
    fn youngest_ms(&self, segments: &SegmentList) -> Result<i64> {
        let Range { start, end } = self.offsets;
        let mut youngest_ms = NO_TIMESTAMP;
        for at in (segments.containing(start)..segments.len()).rev() {
            let segment = &*segments[at];
            let is_whole = segment.base_offset() >= start
                && (segments.get(at + 1)).is_some_and(|next| next.base_offset() <= end);
            let own_ms = if self.rules.is_unchecked(segment) {
                self.youngest_by_records(segment, youngest_ms)?
            } else if is_whole {
                segment.max_timestamp()?.timestamp_ms
            } else {
                self.youngest_by_headers(segment)?
            };
            youngest_ms = youngest_ms.max(own_ms);
        }
        Ok(youngest_ms)
    }

    fn youngest_by_headers(&self, segment: &Segment) -> Result<i64> {
        let Range { start, end } = self.offsets;
        // The log start may be inside a batch.
        let Some(first) = segment.find(start)?.filter(|it| it.base_offset < start) else {
            return segment.youngest_within(start, end);
        };
        let bytes = checked_frame_bytes(segment, &first)?;
        let first_ms = self.rules.youngest_ms(&first, &bytes, &self.offsets);
        Ok(first_ms.max(segment.youngest_within(first.last_offset + 1, end)?))
    }

    /// The largest timestamp of the segment, or `youngest_ms` if that is larger.
    fn youngest_by_records(&self, segment: &Segment, mut youngest_ms: i64) -> Result<i64> {
        if self.bound_ms(segment)? <= youngest_ms {
            return Ok(youngest_ms);
        }
        segment.decode_until(i64::MAX, self.rules, &mut { u64::MAX })?;
        for span in segment.time_spans().into_iter().rev() {
            if !self.may_contain(&span, youngest_ms.saturating_add(1)) {
                continue;
            }
            if self.offsets.start <= span.offsets.start && span.offsets.end <= self.offsets.end {
                youngest_ms = span.youngest_ms;
            } else if span.offsets.start < self.offsets.end {
                segment.visit_frames(span.positions, |frame, bytes| {
                    let own_ms = self.rules.youngest_ms(frame, bytes, &self.offsets);
                    youngest_ms = youngest_ms.max(own_ms);
                    ControlFlow::<()>::Continue(())
                })?;
            }
        }
        Ok(youngest_ms)
    }
}
