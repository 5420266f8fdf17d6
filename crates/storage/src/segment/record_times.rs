//! The timestamps of a segment whose headers are [unchecked](crate::LogCore::unchecked_before), as its records have them.
//!
//! The time index and the manifest repeat the headers, so they are of no use here. The segment is decoded from its start, only as far
//! as a search or retention needs it, and the result stays in memory.
//!
//! Invariant: the spans are consecutive, and begin with the first batch.

use std::ops::{ControlFlow, Range};

use super::{NO_TIMESTAMP, Segment};
use crate::batch_times::StoredBatch;
use crate::error::{IoContext, Result};
use crate::walk::{Depth, Frame, Step};

/// The size from which a span is full. A search decodes at most one span again.
const SPAN_BYTES: u64 = if cfg!(test) { 500 } else { 1 << 20 };

/// Consecutive batches.
#[derive(Clone, Debug)]
pub(crate) struct TimeSpan {
    pub(crate) positions: Range<u64>,
    pub(crate) offsets: Range<i64>,
    /// The largest timestamp of their records, in Unix ms.
    pub(crate) youngest_ms: i64,
}

/// The part of a segment that was decoded.
#[derive(Debug, Default)]
pub(super) struct RecordTimes {
    spans: Vec<TimeSpan>,
    /// Tells a scan that its result is outdated.
    truncations: u32,
}

impl RecordTimes {
    pub(super) fn truncate(&mut self) {
        self.spans = Vec::new();
        self.truncations = self.truncations.wrapping_add(1);
    }

    fn end(&self) -> u64 {
        self.spans.last().map_or(0, |last| last.positions.end)
    }

    fn youngest_ms(&self) -> i64 {
        let times = self.spans.iter().map(|span| span.youngest_ms);
        times.max().unwrap_or(NO_TIMESTAMP)
    }

    fn push(&mut self, span: TimeSpan) {
        assert_eq!(span.positions.start, self.end(), "spans are consecutive");
        match self.spans.last_mut() {
            Some(last) if last.positions.end - last.positions.start < SPAN_BYTES => {
                (last.positions.end, last.offsets.end) = (span.positions.end, span.offsets.end);
                last.youngest_ms = last.youngest_ms.max(span.youngest_ms);
            }
            _ => self.spans.push(span),
        }
    }
}

/// What a log must know to read the timestamps of its batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeRules {
    /// The headers of batches from this offset on are correct.
    pub(crate) unchecked_before: i64,
    pub(crate) max_decompressed_bytes: usize,
}

impl TimeRules {
    /// The batch of a frame in a segment of the current format.
    pub(crate) fn batch<'a>(self, frame: &Frame, bytes: &'a [u8]) -> Option<StoredBatch<'a>> {
        frame.batch.map(|header| StoredBatch {
            header,
            bytes,
            max_decompressed_bytes: self.max_decompressed_bytes,
        })
    }

    /// The largest timestamp of the records of a frame that have these offsets.
    pub(crate) fn youngest_ms(self, frame: &Frame, bytes: &[u8], offsets: &Range<i64>) -> i64 {
        if frame.last_offset < offsets.start || frame.base_offset >= offsets.end {
            return NO_TIMESTAMP;
        }
        let is_whole = offsets.start <= frame.base_offset && frame.last_offset < offsets.end;
        match self.batch(frame, bytes) {
            Some(batch) if !is_whole || frame.base_offset < self.unchecked_before => {
                batch.youngest_ms(offsets)
            }
            _ => frame.max_timestamp_ms,
        }
    }
}

impl Segment {
    /// The largest timestamp that was decoded so far, and whether the whole segment was.
    pub(crate) fn decoded_youngest_ms(&self) -> (i64, bool) {
        let times = self.record_times.lock();
        (times.youngest_ms(), times.end() >= self.size())
    }

    /// The spans that were decoded so far.
    pub(crate) fn time_spans(&self) -> Vec<TimeSpan> {
        self.record_times.lock().spans.clone()
    }

    /// Decodes the segment until it has found a timestamp of at least `time_ms`, or has used up `budget_bytes`. Returns whether it
    /// has found one. Holds no lock while it reads, so concurrent scans share their progress.
    pub(crate) fn decode_until(
        &self,
        time_ms: i64,
        rules: TimeRules,
        budget_bytes: &mut u64,
    ) -> Result<bool> {
        let size = self.size();
        loop {
            let (start, truncations) = {
                let times = self.record_times.lock();
                if !times.spans.is_empty() && times.youngest_ms() >= time_ms {
                    return Ok(true);
                }
                (times.end(), times.truncations)
            };
            let end = size.min(self.size());
            if start >= end || *budget_bytes == 0 {
                return Ok(false);
            }
            let span = self.decode_span(start..end, time_ms, rules)?;
            *budget_bytes = budget_bytes.saturating_sub(span.positions.end - start);
            let mut times = self.record_times.lock();
            if (times.end(), times.truncations) == (start, truncations) {
                times.push(span);
            }
        }
    }

    /// Decodes the first batches at these positions, until they fill a span or reach `time_ms`.
    fn decode_span(
        &self,
        positions: Range<u64>,
        time_ms: i64,
        rules: TimeRules,
    ) -> Result<TimeSpan> {
        let (mut youngest_ms, mut offsets) = (NO_TIMESTAMP, None::<Range<i64>>);
        let start = positions.start;
        let end = self.visit_frames(positions.clone(), |frame, bytes| {
            youngest_ms = youngest_ms.max(rules.youngest_ms(frame, bytes, &(i64::MIN..i64::MAX)));
            offsets.get_or_insert(frame.base_offset..0).end = frame.last_offset + 1;
            if youngest_ms >= time_ms || frame.end() - start >= SPAN_BYTES {
                ControlFlow::Break(frame.end())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(TimeSpan {
            positions: start..end.unwrap_or(positions.end),
            offsets: offsets.unwrap_or(self.base_offset..i64::MAX),
            youngest_ms,
        })
    }

    /// Passes the batches at these positions to `visit`, after it has verified their checksums.
    pub(crate) fn visit_frames<T>(
        &self,
        positions: Range<u64>,
        mut visit: impl FnMut(&Frame, &[u8]) -> ControlFlow<T>,
    ) -> Result<Option<T>> {
        let walker = self.walker_over(self.file()?, Depth::Checksum, positions, self.base_offset);
        let mut walker = walker.after_skipped_frames();
        loop {
            match walker.step().context("read", &self.path)? {
                Step::Frame(frame) => {
                    let bytes = walker.frame_bytes(&frame).context("read", &self.path)?;
                    if let ControlFlow::Break(result) = visit(&frame, bytes) {
                        return Ok(Some(result));
                    }
                }
                Step::End => return Ok(None),
                Step::Bad { reason } => return Err(self.damaged(walker.position(), reason)),
            }
        }
    }
}
