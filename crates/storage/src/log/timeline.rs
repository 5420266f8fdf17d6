//! Estimates offsets by time, for plots. It reads the time index and batch headers, and unpacks no record.

use super::LogCore;
use crate::error::Result;
use crate::record::TimestampType;
use crate::walk::Frame;

impl LogCore {
    /// About the offset of [`Self::offset_for_timestamp`], or the high watermark if no record is that late. The result lies in the
    /// same batch as the exact one, unless the log starts inside a batch. It never falls when the time rises.
    ///
    /// # Errors
    /// An I/O error or [`crate::StorageError::Damaged`].
    pub fn about_offset_at(&self, timestamp_ms: i64) -> Result<i64> {
        self.retry_if_replaced(|segments| {
            let (start, end) = (self.log_start_offset(), self.high_watermark());
            for (segment, next) in segments.pairs_from(segments.containing(start)) {
                // The largest timestamp of the last segment would cost as much as the search.
                if next.is_some() && segment.max_timestamp()?.timestamp_ms < timestamp_ms {
                    continue;
                }
                if let Some(frame) = segment.find_timestamp_from(start, timestamp_ms)? {
                    return Ok(offset_in(&frame, timestamp_ms).min(end).max(start));
                }
            }
            Ok(end)
        })
    }
}

/// Assumes that the records of a batch are spread evenly between its first and its largest timestamp.
fn offset_in(frame: &Frame, timestamp_ms: i64) -> i64 {
    let header = frame.batch.as_ref();
    let header = header.filter(|it| it.timestamp_type() == TimestampType::CreateTime);
    let first_ms = header.map_or(frame.max_timestamp_ms, |it| it.base_timestamp);
    if timestamp_ms <= first_ms {
        return frame.base_offset;
    }
    let passed = u128::from(timestamp_ms.abs_diff(first_ms));
    let span = u128::from(frame.max_timestamp_ms.abs_diff(first_ms)).max(passed);
    let steps = u128::from(frame.last_offset.abs_diff(frame.base_offset));
    // The quotient is at most `steps`.
    frame.base_offset + (steps * passed).div_ceil(span) as i64
}
