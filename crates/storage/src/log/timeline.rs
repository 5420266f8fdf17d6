//! Estimates offsets by time, for plots. It reads the time index and batch headers, and unpacks only the batches that its caller
//! chooses.

use std::ops::ControlFlow;

use super::LogCore;
use super::read::checked_frame_bytes;
use crate::error::Result;
use crate::record::TimestampType;
use crate::segment::{Segment, TimeRules};
use crate::walk::Frame;

impl LogCore {
    /// About the offset of [`Self::offset_for_timestamp`], or the high watermark if no record is that late. The result lies in the
    /// same batch as the exact one, unless the log starts inside a batch. It never falls when the time rises.
    ///
    /// # Errors
    /// An I/O error or [`crate::StorageError::Damaged`].
    pub fn about_offset_at(&self, timestamp_ms: i64) -> Result<i64> {
        self.offset_at_with(timestamp_ms, &mut UnpackedTimes::default(), |_, _| false)
    }

    /// As [`Self::about_offset_at`], but exact in a batch that `should_unpack` chooses. That function gets the time that the batch
    /// spans in ms, and its size in bytes. `last` serves the next lookups in the same log.
    ///
    /// # Errors
    /// As [`Self::about_offset_at`].
    pub fn offset_at_with(
        &self,
        timestamp_ms: i64,
        last: &mut UnpackedTimes,
        should_unpack: impl Fn(u64, u64) -> bool,
    ) -> Result<i64> {
        self.reader().retry_if_replaced(|segments| {
            let (start, end) = (self.local_start_offset(), self.high_watermark());
            for (segment, next) in segments.pairs_from(segments.containing(start)) {
                // The largest timestamp of the last segment would cost as much as the search.
                if next.is_some() && segment.max_timestamp()?.timestamp_ms < timestamp_ms {
                    continue;
                }
                let Some(frame) = segment.find_timestamp_from(start, timestamp_ms)? else {
                    continue;
                };
                let first_ms = first_timestamp(&frame);
                let span_ms = frame.max_timestamp_ms.abs_diff(first_ms);
                let offset = if timestamp_ms <= first_ms {
                    frame.base_offset
                } else if last.base_offset == Some(frame.base_offset)
                    || should_unpack(span_ms, frame.len)
                {
                    last.offset_in(segment, &frame, self.time_rules(), timestamp_ms)?
                } else {
                    estimate(&frame, timestamp_ms.abs_diff(first_ms), span_ms)
                };
                return Ok(offset.min(end).max(start));
            }
            Ok(end)
        })
    }
}

/// The times of the batch that [`LogCore::offset_at_with`] has unpacked last.
#[derive(Debug, Default)]
pub struct UnpackedTimes {
    base_offset: Option<i64>,
    /// The offset and the timestamp of each record that is later than all before it.
    records: Vec<(i64, i64)>,
}

impl UnpackedTimes {
    fn offset_in(
        &mut self,
        segment: &Segment,
        frame: &Frame,
        rules: TimeRules,
        timestamp_ms: i64,
    ) -> Result<i64> {
        if self.base_offset != Some(frame.base_offset) {
            let bytes = checked_frame_bytes(segment, frame)?;
            self.records.clear();
            if let Some(batch) = rules.batch(frame, &bytes) {
                // The records before a malformed one are enough for an estimate.
                let _ = batch.visit(&(i64::MIN..i64::MAX), |offset, record_ms| {
                    if self.records.last().is_none_or(|last| last.1 < record_ms) {
                        self.records.push((offset, record_ms));
                    }
                    ControlFlow::<()>::Continue(())
                });
            }
            self.base_offset = Some(frame.base_offset);
        }
        let at = self.records.partition_point(|it| it.1 < timestamp_ms);
        Ok(self.records.get(at).map_or(frame.last_offset, |it| it.0))
    }
}

fn first_timestamp(frame: &Frame) -> i64 {
    let header = frame.batch.as_ref();
    let header = header.filter(|it| it.timestamp_type() == TimestampType::CreateTime);
    header.map_or(frame.max_timestamp_ms, |it| it.base_timestamp)
}

/// Assumes that the records of a batch are spread evenly over its span. `passed_ms` is above 0.
fn estimate(frame: &Frame, passed_ms: u64, span_ms: u64) -> i64 {
    let (passed, span) = (u128::from(passed_ms), u128::from(span_ms.max(passed_ms)));
    let steps = u128::from(frame.last_offset.abs_diff(frame.base_offset));
    // The quotient is at most `steps`.
    frame.base_offset + (steps * passed).div_ceil(span) as i64
}
