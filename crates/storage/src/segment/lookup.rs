//! Finding batches in a segment by offset and by timestamp: a binary search for the last index entry at or before the
//! target, then a walk over batch headers.
//!
//! Invariants: a lookup checks the index entry where it starts against the log, and reports damage instead
//! of skipping it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{NO_TIMESTAMP, Segment, SegmentTimes};
use crate::config::Format;
use crate::disk::DiskFile;
use crate::error::{IoContext, Result};
use crate::index::{SegmentIndex, TimeEntry};

use crate::walk::{Depth, Frame, Step, Walker};

impl Segment {
    /// The frame that holds `offset`, or the next one if that offset is missing; `None` at the end.
    pub(crate) fn find(&self, offset: i64) -> Result<Option<Frame>> {
        let entry = self.with_index(|index| index.entry_for_offset(offset))?;
        let walker = self.trusted_walker(entry)?;
        self.find_from(walker, |frame| frame.last_offset >= offset)
    }

    /// The frame behind this one; `None` at the end. It needs no index, so its time does not depend on the index interval.
    pub(crate) fn find_after(&self, frame: &Frame) -> Result<Option<Frame>> {
        self.find_from(self.walker_at(frame)?, |it| it.position > frame.position)
    }

    /// Where the frames end that can be found from `offset` on: before the end of the file when there are zeros in
    /// the place of the others.
    pub(crate) fn end_of_frames(&self, offset: i64) -> Result<u64> {
        let entry = self.with_index(|index| index.entry_for_offset(offset))?;
        let mut walker = self.trusted_walker(entry)?;
        while let Step::Frame(_) = walker.step().context("read", &self.path)? {}
        Ok(walker.position())
    }

    /// An offset above all frames that begin before `position`, as close as the sparse index allows; `None`
    /// if the index has no entry from there on.
    pub(crate) fn offset_behind(&self, position: u64) -> Result<Option<i64>> {
        let entry = self.with_index(|index| index.entry_from_position(position))?;
        let Some(entry) = entry else { return Ok(None) };
        let is_true = self.trusted_walker(Some(entry))?.position() == entry.position;
        Ok(is_true.then_some(entry.offset))
    }

    /// The first frame whose largest timestamp is at least `timestamp_ms`.
    pub(crate) fn find_timestamp(&self, timestamp_ms: i64) -> Result<Option<Frame>> {
        let entry = self.with_index(|index| index.entry_before_timestamp(timestamp_ms))?;
        let start = match entry {
            Some(entry) => self.trusted_time(entry)?.map_or(0, |frame| frame.position),
            None => 0,
        };
        self.find_from(self.walker(start)?, |frame| {
            frame.max_timestamp_ms >= timestamp_ms
        })
    }

    /// As [`Self::find_timestamp`], without the frames that end before `offset`.
    pub(crate) fn find_timestamp_from(
        &self,
        offset: i64,
        timestamp_ms: i64,
    ) -> Result<Option<Frame>> {
        match self.find_timestamp(timestamp_ms)? {
            Some(frame) if frame.last_offset < offset => {
                let entry = self.with_index(|index| index.entry_for_offset(offset))?;
                self.find_from(self.trusted_walker(entry)?, |it| {
                    it.last_offset >= offset && it.max_timestamp_ms >= timestamp_ms
                })
            }
            found => Ok(found),
        }
    }

    /// First frame of a walk for which `wanted` holds.
    fn find_from(
        &self,
        mut walker: Walker,
        wanted: impl Fn(&Frame) -> bool,
    ) -> Result<Option<Frame>> {
        // The checksum does not cover base offsets, so check that each follows from the frame before.
        let mut expected = (walker.position() == 0).then_some(self.base_offset);
        let holes = self.holes.load(Ordering::Relaxed);
        loop {
            match walker.step().context("read", &self.path)? {
                Step::Frame(frame)
                    if !holes && expected.is_some_and(|offset| offset != frame.base_offset) =>
                {
                    let reason = format!(
                        "base offset {} where {} was expected",
                        frame.base_offset,
                        expected.unwrap_or_default()
                    );
                    return Err(self.damaged(frame.position, reason));
                }
                Step::Frame(frame) if wanted(&frame) => return Ok(Some(frame)),
                Step::Frame(frame) => expected = Some(frame.last_offset + 1),
                Step::End => return Ok(None),
                Step::Bad { reason } => return Err(self.damaged(walker.position(), reason)),
            }
        }
    }

    /// Walks the frames from `start`, a frame boundary, to the end that readers may see.
    pub(crate) fn walker(&self, start: u64) -> Result<Walker> {
        let size = self.size();
        // v1 messages do not contain their offset, so walking must begin where an index entry has it.
        let next_offset = match self.format {
            Format::V2 => self.base_offset,
            Format::V1 => self.v1_offset_at(start)?,
        };
        let walker = self.walker_over(
            self.file()?,
            Depth::Header,
            start.min(size)..size,
            next_offset,
        );
        Ok(walker.after_skipped_frames())
    }

    /// Walks the frames from this one on.
    pub(crate) fn walker_at(&self, frame: &Frame) -> Result<Walker> {
        let positions = frame.position..self.size();
        Ok(self.walker_over(self.file()?, Depth::Header, positions, frame.base_offset))
    }

    /// Walks a range of this segment's `file`. `next_offset` follows the last frame before that range.
    pub(crate) fn walker_over(
        &self,
        file: Arc<dyn DiskFile>,
        depth: Depth,
        positions: Range<u64>,
        next_offset: i64,
    ) -> Walker {
        Walker::new(
            file,
            self.format,
            depth,
            positions.start,
            positions.end,
            next_offset,
        )
        .with_holes_before(self.holes_before)
        .with_gap_check(self.gap_check())
    }

    fn v1_offset_at(&self, position: u64) -> Result<i64> {
        if position == 0 {
            return Ok(self.base_offset);
        }
        // Every position that callers pass comes from an index entry.
        self.with_index(|index| index.offset_at(position).unwrap_or(self.base_offset))
    }

    /// The timestamps of a sealed segment, if they are known; see [`SegmentTimes`].
    pub(crate) fn times(&self) -> Option<SegmentTimes> {
        let is_sealed = self.sealed.load(Ordering::Acquire);
        (*self.times.lock()).filter(|_| is_sealed)
    }

    /// Looks up the timestamps of a sealed segment for the manifest; false if they were known.
    pub(crate) fn learn_times(&self) -> Result<bool> {
        if self.times().is_some() {
            return Ok(false);
        }
        let times = SegmentTimes {
            youngest: self.max_timestamp()?,
            first_ms: self.first_timestamp()?.unwrap_or(NO_TIMESTAMP),
        };
        *self.times.lock() = Some(times);
        Ok(true)
    }

    /// Largest timestamp in the segment, [`NO_TIMESTAMP`] when empty.
    pub(crate) fn max_timestamp(&self) -> Result<TimeEntry> {
        if let Some(times) = self.times() {
            return Ok(times.youngest);
        }
        let none = TimeEntry {
            timestamp_ms: NO_TIMESTAMP,
            offset: self.base_offset,
        };
        let Some(last) = self.with_index(SegmentIndex::last_time)? else {
            return self.scan_max_timestamp(0, none);
        };
        let Some(frame) = self.trusted_time(last)? else {
            return self.scan_max_timestamp(0, none);
        };
        if self.sealed.load(Ordering::Acquire) && !self.may_have_long_gap() {
            return Ok(last);
        }
        // The newest records of the active segment may not be indexed yet.
        self.scan_max_timestamp(frame.position, last)
    }

    /// Largest timestamp of the frames with a base offset in `start..end`.
    pub(crate) fn youngest_within(&self, start: i64, end: i64) -> Result<i64> {
        let known = self.with_index(|index| index.time_within(start, end))?;
        let known = match known {
            Some(entry) => self.trusted_time(entry)?,
            None => None,
        };
        let Some(first) = known.map_or_else(|| self.find(start), |frame| Ok(Some(frame)))? else {
            return Ok(NO_TIMESTAMP);
        };
        let mut youngest = NO_TIMESTAMP;
        let mut walker = self.walker_at(&first)?;
        while let Step::Frame(frame) = walker.step().context("read", &self.path)? {
            if frame.base_offset >= end {
                break;
            }
            if frame.base_offset >= start {
                youngest = youngest.max(frame.max_timestamp_ms);
            }
        }
        Ok(youngest)
    }

    fn scan_max_timestamp(&self, from: u64, mut best: TimeEntry) -> Result<TimeEntry> {
        let mut walker = self.walker(from)?;
        while let Step::Frame(frame) = walker.step().context("read", &self.path)? {
            if frame.max_timestamp_ms > best.timestamp_ms {
                best = TimeEntry {
                    timestamp_ms: frame.max_timestamp_ms,
                    offset: frame.last_offset,
                };
            }
        }
        Ok(best)
    }

    /// Timestamp of the first frame of the active segment, [`NO_TIMESTAMP`] if it has none. Reads the frame the first
    /// time only.
    pub(crate) fn first_timestamp_of_active(&self) -> i64 {
        let known_ms = self.first_timestamp_ms.load(Ordering::Relaxed);
        if known_ms < i64::MAX {
            return known_ms;
        }
        // A segment that cannot be read rolls by the clock, size and index.
        let first_ms = self.first_timestamp().ok().flatten();
        let first_ms = first_ms.unwrap_or(NO_TIMESTAMP);
        self.first_timestamp_ms.store(first_ms, Ordering::Relaxed);
        first_ms
    }

    /// Timestamp of the first frame, from which the age of the segment is computed after a restart.
    pub(crate) fn first_timestamp(&self) -> Result<Option<i64>> {
        if let Some(times) = self.times() {
            return Ok(Some(times.first_ms).filter(|ms| *ms > NO_TIMESTAMP));
        }
        Ok(match self.walker(0)?.step().context("read", &self.path)? {
            Step::Frame(frame) => Some(frame.max_timestamp_ms),
            _ => None,
        })
    }
}
