//! Finds the gaps of a log: long ranges of offsets without a record. A recovery from object storage leaves one of 1,000,000,000.
//!
//! A gap is stored as empty batches, or as missing offsets after compaction. The log keeps no list of gaps. The search looks at
//! offsets that are [`PROBE_DISTANCE`] apart, so a short range of the log costs no read.

use std::ops::Range;

use super::LogCore;
use super::read::Reader;
use crate::error::Result;

/// Distance between two probes. A gap of twice this length is always found, and a shorter range than this is never a gap.
const PROBE_DISTANCE: i64 = 400_000_000;

/// Limit of probes in one search. Later gaps are not counted.
const MAX_PROBES: usize = 256;

impl LogCore {
    /// Number of offsets from `from` up to the high watermark that lie in gaps. Reads a few headers for each gap.
    ///
    /// # Errors
    /// As [`Self::read_range`].
    pub fn offsets_in_gaps(&self, from: i64) -> Result<i64> {
        let reader = self.reader();
        let end = self.high_watermark();
        let (mut probe, mut searched_until, mut sum) = (from, from, 0);
        for _ in 0..MAX_PROBES {
            if end.saturating_sub(probe) < PROBE_DISTANCE {
                break;
            }
            let empty = reader.empty_range(probe, end)?;
            if empty.end - probe < PROBE_DISTANCE {
                probe += PROBE_DISTANCE;
                continue;
            }
            sum += empty.end - reader.start_of_gap(&empty, searched_until, end)?;
            (probe, searched_until) = (empty.end, empty.end);
        }
        Ok(sum)
    }
}

impl Reader<'_> {
    /// The offsets without a record from `offset` on. The range starts earlier if `offset` is inside an empty batch.
    fn empty_range(&self, offset: i64, end: i64) -> Result<Range<i64>> {
        let mut empty = offset..offset;
        while empty.end < end {
            self.offloaded.check_range(self.offsets, empty.end)?;
            let frame = self.retry_if_replaced(|segments| {
                Ok(self.frame_at(segments, empty.end)?.map(|(_, frame)| frame))
            })?;
            let Some(frame) = frame else {
                return Ok(empty.start..end);
            };
            if frame.batch.is_none_or(|batch| batch.record_count > 0) {
                empty.end = empty.end.max(frame.base_offset);
                break;
            }
            empty = empty.start.min(frame.base_offset)..frame.last_offset + 1;
        }
        Ok(empty.start..empty.end.min(end))
    }

    /// The first offset, at least `lowest`, of the gap that ends with `known`.
    fn start_of_gap(&self, known: &Range<i64>, lowest: i64, end: i64) -> Result<i64> {
        let (mut low, mut high) = (lowest, known.start);
        // Most gaps are one empty batch, and the first look ends the bisection.
        let mut middle = high - 1;
        while low < high {
            let empty = self.empty_range(middle, end)?;
            if empty.end >= known.end {
                high = empty.start;
            } else {
                low = middle + 1;
            }
            middle = low + (high - low) / 2;
        }
        Ok(high.max(lowest))
    }
}
