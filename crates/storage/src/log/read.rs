//! Reading: ranges of raw batches for fetches, and single records for programs.
//!
//! Readers take a snapshot of the segment list and of the offset they may read up to; they never wait for
//! the writer.
//!
//! A range is first located, which reads only the index and a few headers, and then [verified](LogCore::verify).

use std::sync::Arc;

use bytes::Bytes;

use super::LogCore;
use super::compacted::Compacted;
use super::context::LogContext;
use super::integrity::Unverified;
use super::notifier::Operation;
use super::offloaded_range::OffloadedRange;
use super::offsets::{BatchPlace, LogEnds, PublishedOffsets};
use super::segments::Segments;
use crate::batch_times::approximate_ms;
use crate::config::Format;
use crate::disk::{DiskFile, read_exact_at};
use crate::error::{IoContext, Result, StorageError};
use crate::planted::{Fault, is_planted};
use crate::position::LogPosition;
use crate::record::{Batch, BatchBuilder, BatchHeader, Record, v1};
use crate::segment::{Segment, SegmentList};
use crate::walk::{Frame, Step};

/// How far a reader may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLimit {
    /// Up to the last stable offset: `read_committed` consumers (KIP-98).
    Stable,
    /// Up to the high watermark: `read_uncommitted` consumers.
    Acknowledged,
    /// Up to the log end offset: followers.
    End,
}

/// Bytes of consecutive batches.
#[derive(Clone, Debug)]
pub enum SliceBytes {
    /// Nothing to read (yet).
    Empty,
    /// A range of a segment file, for `sendfile`. If it ends in a write buffer, see [`DiskFile::split_unwritten`].
    File {
        /// The open file. The bytes stay readable when the segment is deleted meanwhile.
        file: Arc<dyn DiskFile>,
        /// First byte.
        position: u64,
        /// Number of bytes.
        len: usize,
    },
    /// Bytes in memory (v1 messages, converted to batches).
    Memory(Bytes),
}

impl SliceBytes {
    /// Number of bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::File { len, .. } => *len,
            Self::Memory(bytes) => bytes.len(),
        }
    }

    /// Whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The result of a raw read: v2 batches, of which the last may be incomplete, as in Kafka's fetch
/// responses.
#[derive(Clone, Debug)]
pub struct LogSlice {
    /// Where the bytes are.
    pub bytes: SliceBytes,
    /// Base offset of the first batch: at most the offset asked for.
    pub base_offset: i64,
    /// Size of the first batch. It is always complete, even if larger than the requested size, so that a
    /// consumer gets past it (KIP-74).
    pub first_batch_bytes: usize,
    /// Set if the bytes must pass [`LogCore::verify`] before they are used.
    pub unverified: Option<Box<Unverified>>,
}

impl LogSlice {
    fn empty(offset: i64) -> Self {
        Self {
            bytes: SliceBytes::Empty,
            base_offset: offset,
            first_batch_bytes: 0,
            unverified: None,
        }
    }

    /// Number of bytes.
    pub fn len(&self) -> usize {
        match &self.bytes {
            SliceBytes::Empty => 0,
            SliceBytes::File { len, .. } => *len,
            SliceBytes::Memory(bytes) => bytes.len(),
        }
    }

    /// Whether there is nothing to read.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Shortens the slice to at most `len` bytes.
    pub fn truncate(&mut self, max_len: usize) {
        match &mut self.bytes {
            SliceBytes::Empty => {}
            SliceBytes::File { len, .. } => *len = (*len).min(max_len),
            SliceBytes::Memory(bytes) => bytes.truncate(max_len),
        }
    }

    /// Reads the bytes into memory.
    ///
    /// # Errors
    /// The operating system's error, or `UnexpectedEof` when the file was cut meanwhile.
    pub fn to_bytes(&self) -> std::io::Result<Bytes> {
        match &self.bytes {
            SliceBytes::Empty => Ok(Bytes::new()),
            SliceBytes::Memory(bytes) => Ok(bytes.clone()),
            SliceBytes::File {
                file,
                position,
                len,
            } => {
                let mut buffer = vec![0; *len];
                read_exact_at(&**file, &mut buffer, *position)
                    .inspect_err(|_| file.report_unreadable())?;
                Ok(buffer.into())
            }
        }
    }
}

/// A record found by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// Its timestamp, Unix ms.
    pub timestamp_ms: i64,
    /// Its offset.
    pub offset: i64,
    /// Leader epoch of its batch, -1 when unknown.
    pub leader_epoch: i32,
}

impl LogCore {
    /// Raw batches from the one that holds `from`, at most `max_bytes` unless the first batch alone
    /// is larger. They end before the first damaged one, because all but [recent](Self::is_recent) batches are verified.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`] before the log start or behind the log end, [`crate::record::RecordError::Offloaded`]
    /// between the log start and the local start, an I/O error, or [`StorageError::Damaged`].
    pub fn read_range(&self, from: i64, max_bytes: usize, limit: ReadLimit) -> Result<LogSlice> {
        loop {
            let mut slice = self.locate_range(from, max_bytes, limit)?;
            if self.verify_all(&mut slice)? {
                return Ok(slice);
            }
        }
    }

    /// As [`Self::read_range`], but reads no records. Pass the slice to [`Self::verify`] before you use its bytes.
    ///
    /// # Errors
    /// As [`Self::read_range`].
    pub fn locate_range(&self, from: i64, max_bytes: usize, limit: ReadLimit) -> Result<LogSlice> {
        let reader = self.reader();
        reader.retry_if_replaced(|segments| reader.range_in(segments, from, max_bytes, limit))
    }

    /// Verifies a slice to its end. Returns `false` if it must be located again, because the log was truncated.
    pub(super) fn verify_all(&self, slice: &mut LogSlice) -> Result<bool> {
        let was_empty = slice.is_empty();
        self.verify(slice, i64::MAX)?;
        Ok(was_empty || !slice.is_empty())
    }

    /// Whether the records from `offset` on were appended to the active segment in the last few seconds. Reading them needs
    /// neither a verification nor the disk.
    pub fn is_recent(&self, offset: i64) -> bool {
        let recent = self.offsets.lock().recent_appends();
        offset >= self.segments.load().last().base_offset()
            && recent.contains(offset, self.context.now_ms())
    }

    /// The size of the log from the batch with this offset to its end, in bytes.
    ///
    /// # Errors
    /// An I/O error or [`StorageError::Damaged`].
    pub fn size_from(&self, offset: i64) -> Result<u64> {
        let reader = self.reader();
        reader.retry_if_replaced(|segments| {
            let before = reader.bytes_before(segments, offset)?;
            Ok(before.map_or(0, |before| segments.bytes().saturating_sub(before)))
        })
    }

    /// The size of the log from the batch with the offset `from` up to the batch with the offset `to`, in bytes.
    ///
    /// # Errors
    /// As [`Self::size_from`].
    pub fn size_between(&self, from: i64, to: i64) -> Result<u64> {
        let reader = self.reader();
        reader.retry_if_replaced(|segments| {
            // An append publishes its bytes before its offsets.
            let total = {
                let _writer = self.writer.lock();
                segments.bytes()
            };
            let start = reader.bytes_before(segments, from)?.unwrap_or(total);
            let end = reader.bytes_before(segments, to)?.unwrap_or(total);
            Ok(end.saturating_sub(start))
        })
    }

    /// The records from offset `from` up to the current high watermark. The checksum of each batch is
    /// verified.
    ///
    /// # Errors
    /// [`StorageError::OffsetOutOfRange`]; the iterator's items carry I/O errors and damage.
    pub fn read(&self, from: i64) -> Result<Records<'_>> {
        self.offloaded.check_range(&self.offsets, from)?;
        Ok(Records {
            log: self,
            next: from,
            end: self.high_watermark(),
            batch: Vec::new().into_iter(),
            failed: false,
        })
    }

    /// The record at `from`, or the next one, and about when it was written: the largest timestamp of its batch. Reads headers,
    /// no record. `None` if only the ends of transactions, and what was aborted, are left before the high watermark.
    ///
    /// # Errors
    /// As [`Self::read_range`].
    pub fn next_record(&self, mut from: i64) -> Result<Option<TimestampOffset>> {
        let reader = self.reader();
        let end = self.high_watermark();
        while from < end {
            self.offloaded.check_range(&self.offsets, from)?;
            let found = reader.retry_if_replaced(|segments| {
                let Some((segment, mut frame)) = reader.frame_at(segments, from)? else {
                    return Ok(None);
                };
                while frame.base_offset < end
                    && !reader.has_records(&frame)?
                    && let Some(next) = segment.find_after(&frame)?
                {
                    frame = next;
                }
                Ok(Some(frame))
            })?;
            let Some(frame) = found.filter(|frame| frame.base_offset < end) else {
                return Ok(None);
            };
            if !reader.has_records(&frame)? {
                from = frame.last_offset + 1;
                continue;
            }
            return Ok(Some(TimestampOffset {
                timestamp_ms: (frame.batch.as_ref()).map_or(frame.max_timestamp_ms, approximate_ms),
                offset: from.max(frame.base_offset),
                leader_epoch: frame.leader_epoch().unwrap_or(-1),
            }));
        }
        Ok(None)
    }
}

/// The parts of a log that a read uses. They exclude the writer, so these methods never take its lock.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) context: &'a LogContext,
    pub(super) segments: &'a Segments,
    pub(super) offsets: &'a PublishedOffsets,
    pub(super) offloaded: &'a OffloadedRange,
    pub(super) compacted: &'a Compacted,
}

impl Reader<'_> {
    pub(super) fn range_in(
        &self,
        segments: &SegmentList,
        from: i64,
        max_bytes: usize,
        limit: ReadLimit,
    ) -> Result<LogSlice> {
        if from == self.offloaded.check_range(self.offsets, from)? {
            return Ok(LogSlice::empty(from));
        }
        let active = segments.last();
        let (limit, remembered, recent, truncations) = {
            let ends = self.offsets.lock();
            (
                self.position_of_limit(&ends, limit),
                ends.remembered_batch(active.base_offset(), from),
                ends.recent_appends(),
                ends.truncations(),
            )
        };
        if from >= limit.offset {
            return Ok(LogSlice::empty(from));
        }
        let visible = visible_bytes(active, limit);
        let (segment, first, visible) = match remembered {
            Some(batch) if batch.position + batch.len <= visible => {
                self.context.report_unreadable(active);
                (&**active, batch, visible)
            }
            _ => {
                let Some((segment, frame)) = self.frame_at(segments, from)? else {
                    return Ok(LogSlice::empty(from));
                };
                self.context.report_unreadable(segment);
                let visible = visible_bytes(segment, past_sealed_end(segments, limit));
                if frame.end() > visible {
                    if frame.last_offset < limit.offset {
                        // With a damaged length, the batch might never become visible.
                        check_checksum(segment, &frame)?;
                    }
                    return Ok(LogSlice::empty(from));
                }
                if segment.format() == Format::V1 {
                    return converted_slice(segment, &frame, visible, max_bytes);
                }
                (segment, BatchPlace::from(&frame), visible)
            }
        };
        let mut slice = file_slice(segment, first, visible, max_bytes)?;
        let is_trusted = segment.base_offset() == active.base_offset()
            && !segment.has_damage()
            && recent.contains(from, self.context.now_ms());
        if !is_trusted && !is_planted(Fault::UnverifiedReads) {
            let at = segments.containing(segment.base_offset());
            let sealed_at = segments.get(at + 1).map(|next| next.base_offset());
            slice.unverified = Some(Box::new(Unverified {
                segment: segments[at].clone(),
                from,
                visible_bytes: visible,
                end_offset: limit.offset.min(sealed_at.unwrap_or(i64::MAX)),
                truncations,
            }));
        }
        Ok(slice)
    }

    fn position_of_limit(&self, ends: &LogEnds, limit: ReadLimit) -> LogPosition {
        let is_always = || self.context.flushes_always();
        match limit {
            ReadLimit::Stable => ends.last_stable(is_always()),
            ReadLimit::Acknowledged if is_planted(Fault::ReadBeyondHighWatermark) => ends.end(),
            ReadLimit::Acknowledged => ends.acknowledged(is_always()),
            ReadLimit::End => ends.end(),
        }
    }

    /// The size of the segments up to the batch with this offset. `None` at the end of the log.
    fn bytes_before(&self, segments: &SegmentList, offset: i64) -> Result<Option<u64>> {
        let found = self.frame_at(segments, offset.max(self.offloaded.local_start()))?;
        Ok(found.map(|(segment, frame)| {
            segments.bytes_before(segments.containing(segment.base_offset())) + frame.position
        }))
    }

    /// Runs a read on the current segment list. Tries again when the read failed and the list has changed
    /// since: a trim, truncation or compaction may have removed the files during the read.
    pub(super) fn retry_if_replaced<T>(
        &self,
        mut read: impl FnMut(&SegmentList) -> Result<T>,
    ) -> Result<T> {
        loop {
            let segments = self.segments.load();
            match read(&segments) {
                Err(StorageError::Io { .. } | StorageError::Damaged { .. })
                    if !Arc::ptr_eq(&segments, &self.segments.load()) => {}
                // The files of an abandoned log are closed, which is no failure of the disk.
                Err(error @ StorageError::Io { .. }) if self.context.lifecycle().is_abandoned() => {
                    return self.context.check_open().and(Err(error));
                }
                result => {
                    return result
                        .inspect_err(|it| self.context.report_failure(Operation::Read, it));
                }
            }
        }
    }

    /// The frame that holds `from`, or the next one if compaction removed that offset.
    pub(super) fn frame_at<'a>(
        &self,
        segments: &'a SegmentList,
        from: i64,
    ) -> Result<Option<(&'a Segment, Frame)>> {
        for (segment, next) in segments.pairs_from(segments.containing(from)) {
            let frame = segment.find(from)?;
            let found = match (&frame, next) {
                (Some(frame), _) => frame.base_offset,
                (None, Some(next)) => next.base_offset(),
                (None, None) => {
                    let end = self.offsets.end();
                    if from >= end {
                        return Ok(None);
                    }
                    // Zeros look like the end of a segment. Unless another one was begun meanwhile, which
                    // `retry_if_replaced` notices, there were records.
                    let position = segment.end_of_frames(from)?;
                    // Or compaction removed the last records that a truncation left. It leaves no zeros.
                    if position == segment.size()
                        && self.compacted.may_have_holes(self.context, end - 1)
                    {
                        return Ok(None);
                    }
                    let reason =
                        format!("offset {from} is missing, and all up to the log's end at {end}");
                    return Err(segment.damaged(position, reason));
                }
            };
            if found > from {
                self.check_gap(segment, next.map(Arc::as_ref), frame.as_ref(), from)?;
            }
            if let Some(frame) = frame {
                return Ok(Some((segment, frame)));
            }
        }
        Ok(None)
    }

    /// Fails if the offset `from` is missing from a segment for another reason than compaction. `frame` is the
    /// next one in the segment.
    fn check_gap(
        &self,
        segment: &Segment,
        next: Option<&Segment>,
        frame: Option<&Frame>,
        from: i64,
    ) -> Result<()> {
        let behind = next.map_or_else(|| self.offsets.end(), Segment::base_offset);
        let found = frame.map_or(behind, |frame| frame.base_offset);
        let position = match frame {
            Some(frame) => frame.position,
            None => segment.end_of_frames(from)?,
        };
        let reason = match frame {
            _ if !self.compacted.may_have_holes(self.context, found - 1) => {
                format!("offset {from} is missing, {found} follows")
            }
            // The checksum does not cover base offsets. A reader that used this one would continue far beyond the end
            // of the log.
            Some(frame) if frame.last_offset >= behind => {
                format!("base offset {found}, but offset {behind} follows this segment")
            }
            // Compaction leaves no zeros.
            None if position < segment.size() => "zeros up to the end of the segment".to_owned(),
            _ => return Ok(()),
        };
        Err(segment.damaged(position, reason))
    }

    fn is_aborted(&self, batch: &BatchHeader) -> Result<bool> {
        let first = batch.base_offset;
        let aborted = self.aborted_transactions(first, first + 1)?;
        Ok(aborted.iter().any(|of| of.producer_id == batch.producer_id))
    }

    /// Whether a committed reader gets records from a frame.
    fn has_records(&self, frame: &Frame) -> Result<bool> {
        Ok(match &frame.batch {
            Some(batch) if batch.is_control() || batch.record_count == 0 => false,
            Some(batch) if batch.is_transactional() => !self.is_aborted(batch)?,
            _ => true,
        })
    }
}

/// Moves a limit from the end of a sealed segment to the start of the next one. Compaction may have enlarged the sealed segment
/// since the position was taken.
fn past_sealed_end(segments: &SegmentList, limit: LogPosition) -> LogPosition {
    if limit.segment == segments.last().base_offset() {
        return limit;
    }
    let segment = segments[segments.containing(limit.offset)].base_offset();
    if (0..segment).contains(&limit.segment) && segment <= limit.offset {
        return LogPosition {
            segment,
            position: 0,
            ..limit
        };
    }
    limit
}

fn visible_bytes(segment: &Segment, limit: LogPosition) -> u64 {
    match segment.base_offset().cmp(&limit.segment) {
        std::cmp::Ordering::Less => segment.size(),
        std::cmp::Ordering::Equal => limit.position.min(segment.size()),
        std::cmp::Ordering::Greater => 0,
    }
}

fn file_slice(
    segment: &Segment,
    first: BatchPlace,
    visible: u64,
    max_bytes: usize,
) -> Result<LogSlice> {
    let first_batch_bytes = first.len as usize;
    let len = (visible - first.position).min(max_bytes.max(first_batch_bytes) as u64) as usize;
    let bytes = SliceBytes::File {
        file: segment.file_up_to(first.position + len as u64)?,
        position: first.position,
        len,
    };
    Ok(LogSlice {
        bytes,
        base_offset: first.base_offset,
        first_batch_bytes,
        unverified: None,
    })
}

#[cold]
fn check_checksum(segment: &Segment, frame: &Frame) -> Result<()> {
    if frame.checksum_holds(&frame_bytes(segment, frame)?) {
        return Ok(());
    }
    let reason = "the length or the checksum of the batch is wrong".to_owned();
    Err(segment.damaged(frame.position, reason))
}

/// How many messages of a v1 segment are converted into one batch at most.
const V1_MESSAGES_PER_BATCH: usize = 1000;

/// Converts v1 messages into one uncompressed v2 batch.
fn converted_slice(
    segment: &Segment,
    first: &Frame,
    visible: u64,
    max_bytes: usize,
) -> Result<LogSlice> {
    let mut walker = segment.walker_at(first)?;
    let mut builder = BatchBuilder::new().base_offset(first.base_offset);
    let context = |result: std::io::Result<Step>| result.context("read", segment.path());
    while let Step::Frame(frame) = context(walker.step())? {
        let full = builder.len() >= V1_MESSAGES_PER_BATCH
            || builder.estimated_bytes() + frame.len as usize > max_bytes;
        if frame.end() > visible || (!builder.is_empty() && full) {
            break;
        }
        let record = read_v1(segment, &frame)?;
        builder.push(
            record.timestamp_ms,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        )?;
    }
    let bytes = builder.build()?;
    let first_batch_bytes = bytes.len();
    Ok(LogSlice {
        bytes: SliceBytes::Memory(bytes),
        base_offset: first.base_offset,
        first_batch_bytes,
        unverified: None,
    })
}

fn read_v1(segment: &Segment, frame: &Frame) -> Result<Record> {
    let bytes = frame_bytes(segment, frame)?;
    let damaged = |reason: String| segment.damaged(frame.position, reason);
    let message = v1::decode(&bytes).map_err(|error| damaged(error.to_string()))?;
    Ok(Record {
        offset: frame.base_offset,
        timestamp_ms: message.timestamp_ms,
        key: message.key,
        value: message.value,
        headers: Vec::new(),
    })
}

fn frame_bytes(segment: &Segment, frame: &Frame) -> Result<Bytes> {
    let mut bytes = vec![0; frame.len as usize];
    read_exact_at(&*segment.file()?, &mut bytes, frame.position).context("read", segment.path())?;
    Ok(bytes.into())
}

/// The bytes of a frame whose checksum is correct.
pub(super) fn checked_frame_bytes(segment: &Segment, frame: &Frame) -> Result<Bytes> {
    let bytes = frame_bytes(segment, frame)?;
    if !frame.checksum_holds(&bytes) {
        let reason = "the checksum of the batch is wrong".to_owned();
        return Err(segment.damaged(frame.position, reason));
    }
    Ok(bytes)
}

/// The records of a frame for consumers, without control records.
fn frame_records(segment: &Segment, frame: &Frame) -> Result<Vec<Record>> {
    let Some(header) = &frame.batch else {
        return Ok(vec![read_v1(segment, frame)?]);
    };
    let bytes = checked_frame_bytes(segment, frame)?;
    if header.is_control() {
        return Ok(Vec::new());
    }
    let records = Batch::from_bytes(bytes).and_then(|batch| batch.records()?.collect());
    records.map_err(|source| segment.undecodable(frame, source))
}

/// Iterator over records; see [`crate::LogCore::read`].
#[derive(Debug)]
pub struct Records<'a> {
    log: &'a LogCore,
    next: i64,
    end: i64,
    batch: std::vec::IntoIter<Record>,
    failed: bool,
}

impl Records<'_> {
    /// Reads the batch that holds `self.next`, or the one after it if that offset is missing; false at the
    /// end.
    fn refill(&mut self) -> Result<bool> {
        let (log, wanted, end) = (self.log, self.next, self.end);
        let reader = log.reader();
        let found = reader.retry_if_replaced(|segments| {
            log.offloaded.check_range(&log.offsets, wanted)?;
            let Some((segment, frame)) = reader.frame_at(segments, wanted)? else {
                return Ok(None);
            };
            if frame.base_offset >= end {
                return Ok(None);
            }
            Ok(Some((frame_records(segment, &frame)?, frame.last_offset)))
        })?;
        let Some((records, last_offset)) = found else {
            return Ok(false);
        };
        // No records may be left: of a control batch, or if compaction removed the last ones of the batch.
        let skip = records.partition_point(|record| record.offset < wanted);
        self.batch = records.into_iter();
        self.batch.by_ref().take(skip).for_each(drop);
        self.next = last_offset + 1;
        Ok(true)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.batch.next() {
                return (record.offset < self.end).then_some(Ok(record));
            }
            if self.failed || self.next >= self.end {
                return None;
            }
            match self.refill() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => {
                    self.failed = true;
                    return Some(Err(error));
                }
            }
        }
    }
}
