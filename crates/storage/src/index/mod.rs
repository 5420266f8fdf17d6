//! The sparse indexes of a segment: from which file position on to search for an offset or a timestamp.
//!
//! An index is only a hint: if it is missing, incomplete or wrong, reads take longer, but return the same
//! records. While a segment is active its entries are kept on the heap (at most `segment.index.bytes`) and
//! written to their file at checkpoints and at the roll; a sealed segment's files are memory-mapped when
//! first used. (A writable mapping of a growing file would raise `SIGBUS` on a full disk.) Each file is replaced as a
//! whole and synced, before the recovery point passes the segment. A truncation removes the files. Both indexes together
//! have less than 0.25 % of the log's size.
//!
//! Layouts, big-endian, as Apache Kafka's:
//! - `.index`, 8 bytes an entry: `u32` offset relative to the base offset (the *last* offset of the
//!   batch), `u32` position of that batch;
//! - `.timeindex`, 12 bytes an entry: `i64` largest timestamp up to here (Unix ms), `u32` relative
//!   offset of the batch that holds it;
//! - `.txnindex`, 34 bytes an entry, one for each aborted transaction: see [`AbortedTransaction`].
//!
//! A time-index entry stores the last offset of the first batch that has its timestamp.

mod aborted;
mod gaps;
mod memory;
mod table;

pub(crate) use aborted::facts_with;
pub use aborted::{ABORTED_ENTRY_BYTES, AbortedTransaction};
pub(crate) use gaps::GapIndex;
pub(crate) use memory::min_interval_bytes;
pub use memory::set_memory_budget;
pub(crate) use table::EntryTable;

use std::path::Path;

use crate::disk::Disk;
use crate::error::{IoContext, Result};

use memory::CountedBytes;

/// Bytes of an offset-index entry.
pub const OFFSET_ENTRY_BYTES: usize = 8;
/// Bytes of a time-index entry.
pub const TIME_ENTRY_BYTES: usize = 12;

/// One time entry is written for this many offset entries. Lookups by timestamp are rare and may read a
/// little more of the log; in return the indexes stay below 0.25 % of its size.
pub(crate) const OFFSETS_PER_TIME: u32 = 8;

/// Largest distance of an offset from the base offset of its segment. Index entries have 32 bits for it, and Kafka reads them as
/// signed.
pub(crate) const MAX_RELATIVE_OFFSET: i64 = i32::MAX as i64;

/// Whether the indexes of a segment can store an offset.
///
/// A log rolls before it appends any other offset. Releases up to 0.3.0 did not always do so: their segments may end with the
/// batches of one append that is out of range. Lookups find those batches by scanning.
pub(crate) fn is_indexable(base_offset: i64, offset: i64) -> bool {
    offset.saturating_sub(base_offset) <= MAX_RELATIVE_OFFSET
}

/// One entry of the offset index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Last offset of the batch at `position`.
    pub offset: i64,
    /// Byte position of the batch in the segment.
    pub position: u64,
}

/// One entry of the time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    /// Largest timestamp of all records up to `offset`, Unix ms.
    pub timestamp_ms: i64,
    /// Last offset of the first batch that holds that timestamp.
    pub offset: i64,
}

/// Both indexes of one segment.
#[derive(Debug)]
pub(crate) struct SegmentIndex {
    base_offset: i64,
    offsets: EntryTable<OFFSET_ENTRY_BYTES>,
    times: EntryTable<TIME_ENTRY_BYTES>,
    on_heap: CountedBytes,
}

impl SegmentIndex {
    /// An empty index on the heap.
    pub(crate) fn empty(base_offset: i64) -> Self {
        Self {
            base_offset,
            offsets: EntryTable::heap(),
            times: EntryTable::heap(),
            on_heap: CountedBytes::default(),
        }
    }

    /// Loads a sealed segment's index files as mappings, or (`growing`) an active one's to the heap.
    pub(crate) fn load(
        disk: &dyn Disk,
        paths: &IndexPaths,
        base_offset: i64,
        growing: bool,
    ) -> Result<Self> {
        let offsets =
            EntryTable::load(disk, &paths.offsets, growing).context("read", &paths.offsets)?;
        let times = EntryTable::load(disk, &paths.times, growing).context("read", &paths.times)?;
        let mut index = Self {
            base_offset,
            offsets,
            times,
            on_heap: CountedBytes::default(),
        };
        if growing {
            index.on_heap.set(index.size_bytes());
        }
        Ok(index)
    }

    /// Writes both files by replacing them. After a power loss either the old or the new file is there,
    /// never a part: a time index that ends early looks valid, and lookups would miss records.
    pub(crate) fn store(&self, disk: &dyn Disk, paths: &IndexPaths) -> Result<()> {
        self.offsets.store(disk, &paths.offsets)?;
        self.times.store(disk, &paths.times)
    }

    /// Whether it is memory-mapped, and so can be unloaded.
    pub(crate) fn is_mapped(&self) -> bool {
        matches!(self.offsets, EntryTable::Mapped(_)) || matches!(self.times, EntryTable::Mapped(_))
    }

    /// Base offset of the segment.
    pub(crate) fn base_offset(&self) -> i64 {
        self.base_offset
    }

    /// Number of entries of both tables.
    pub(crate) fn entries(&self) -> usize {
        self.offsets.len() + self.times.len()
    }

    /// Number of offset entries.
    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Bytes of both files.
    pub(crate) fn size_bytes(&self) -> u64 {
        (self.offsets.len() * OFFSET_ENTRY_BYTES + self.times.len() * TIME_ENTRY_BYTES) as u64
    }

    /// Adds an offset entry; the caller keeps offsets and positions ascending.
    pub(crate) fn push_offset(&mut self, entry: OffsetEntry) {
        if !is_indexable(self.base_offset, entry.offset) {
            return;
        }
        let relative = (entry.offset - self.base_offset) as u32;
        let mut bytes = [0; OFFSET_ENTRY_BYTES];
        bytes[..4].copy_from_slice(&relative.to_be_bytes());
        bytes[4..].copy_from_slice(&(entry.position as u32).to_be_bytes());
        self.offsets.push(bytes);
        self.on_heap.set(self.size_bytes());
    }

    /// Adds a time entry, unless its timestamp is not larger than the last.
    pub(crate) fn push_time(&mut self, mut entry: TimeEntry) {
        if !is_indexable(self.base_offset, entry.offset) {
            // Without an entry, the previous one would pass for the segment's largest timestamp. This one makes lookups scan.
            entry.offset = self.base_offset + MAX_RELATIVE_OFFSET + 1;
        }
        if let Some(last) = self.last_time()
            && (entry.timestamp_ms <= last.timestamp_ms || entry.offset <= last.offset)
        {
            return;
        }
        let mut bytes = [0; TIME_ENTRY_BYTES];
        bytes[..8].copy_from_slice(&entry.timestamp_ms.to_be_bytes());
        bytes[8..].copy_from_slice(&((entry.offset - self.base_offset) as u32).to_be_bytes());
        self.times.push(bytes);
    }

    /// Entry `i` of the offset index; `None` past the end or when the file was cut.
    pub(crate) fn offset_entry(&self, i: usize) -> Option<OffsetEntry> {
        let bytes = self.offsets.get(i)?;
        let (relative, position) = bytes.split_at(4);
        Some(OffsetEntry {
            offset: self.base_offset + i64::from(be_u32(relative)),
            position: u64::from(be_u32(position)),
        })
    }

    /// Entry `i` of the time index.
    pub(crate) fn time_entry(&self, i: usize) -> Option<TimeEntry> {
        let bytes = self.times.get(i)?;
        let (timestamp, relative) = bytes.split_at(8);
        let mut wide = [0; 8];
        wide.copy_from_slice(timestamp);
        Some(TimeEntry {
            timestamp_ms: i64::from_be_bytes(wide),
            offset: self.base_offset + i64::from(be_u32(relative)),
        })
    }

    /// Last time entry.
    pub(crate) fn last_time(&self) -> Option<TimeEntry> {
        self.time_entry(self.times.len().checked_sub(1)?)
    }

    /// Last offset entry.
    pub(crate) fn last_offset(&self) -> Option<OffsetEntry> {
        self.offset_entry(self.offsets.len().checked_sub(1)?)
    }

    /// The last entry whose batch ends at or before `offset`. The search for the offset starts there.
    pub(crate) fn entry_for_offset(&self, offset: i64) -> Option<OffsetEntry> {
        let after = self
            .offsets
            .partition_point(|i| Some(self.offset_entry(i)?.offset <= offset))?;
        self.offset_entry(after.checked_sub(1)?)
    }

    /// The first entry at or behind `position`.
    pub(crate) fn entry_from_position(&self, position: u64) -> Option<OffsetEntry> {
        let first = self
            .offsets
            .partition_point(|i| Some(self.offset_entry(i)?.position < position))?;
        self.offset_entry(first)
    }

    /// Offset of the entry that points exactly at `position`.
    pub(crate) fn offset_at(&self, position: u64) -> Option<i64> {
        self.entry_from_position(position)
            .filter(|entry| entry.position == position)
            .map(|entry| entry.offset)
    }

    /// The last entry up to which all timestamps are below `timestamp_ms`.
    pub(crate) fn entry_before_timestamp(&self, timestamp_ms: i64) -> Option<TimeEntry> {
        let after = self
            .times
            .partition_point(|i| Some(self.time_entry(i)?.timestamp_ms < timestamp_ms))?;
        self.time_entry(after.checked_sub(1)?)
    }

    /// Position from which on time entries may be missing, since there is only one for every eighth offset
    /// entry.
    pub(crate) fn uncovered_from(&self) -> u64 {
        let sure = self.len().checked_sub(OFFSETS_PER_TIME as usize + 1);
        sure.and_then(|i| self.offset_entry(i))
            .map_or(0, |entry| entry.position)
    }

    /// The last time entry whose batch ends in `start..end`.
    pub(crate) fn time_within(&self, start: i64, end: i64) -> Option<TimeEntry> {
        let after = self
            .times
            .partition_point(|i| Some(self.time_entry(i)?.offset < end))?;
        self.time_entry(after.checked_sub(1)?)
            .filter(|entry| entry.offset >= start)
    }

    /// A copy on the heap, truncated as by [`Self::truncate`]; `None` when an entry cannot be read.
    pub(crate) fn up_to(&self, offset: i64, position: u64) -> Option<Self> {
        let mut copy = Self::empty(self.base_offset);
        for i in 0..self.offsets.len() {
            let entry = self.offset_entry(i)?;
            if entry.offset >= offset || entry.position >= position {
                break;
            }
            copy.push_offset(entry);
        }
        for i in 0..self.times.len() {
            let entry = self.time_entry(i)?;
            if entry.offset >= offset {
                break;
            }
            copy.push_time(entry);
        }
        Some(copy)
    }

    /// Drops entries of batches that begin at or after `position` or hold offsets from `offset` on.
    pub(crate) fn truncate(&mut self, offset: i64, position: u64) {
        while let Some(last) = self.last_offset()
            && (last.offset >= offset || last.position >= position)
        {
            self.offsets.pop();
        }
        while self.last_time().is_some_and(|last| last.offset >= offset) {
            self.times.pop();
        }
    }

    /// Whether the entries are in order and within a segment of `log_bytes` bytes; checks a sample.
    pub(crate) fn is_sane(&self, log_bytes: u64) -> bool {
        let ascending = |pair: (Option<OffsetEntry>, Option<OffsetEntry>)| match pair {
            (Some(a), Some(b)) => a.offset < b.offset && a.position < b.position,
            _ => false,
        };
        let last_fits = self
            .last_offset()
            .is_none_or(|last| last.position < log_bytes);
        let offsets = self
            .sampled_pairs()
            .all(|(i, j)| ascending((self.offset_entry(i), self.offset_entry(j))));
        let times = (1..self.times.len())
            .step_by(1 + self.times.len() / 64)
            .all(|j| match (self.time_entry(j - 1), self.time_entry(j)) {
                (Some(a), Some(b)) => a.timestamp_ms < b.timestamp_ms && a.offset < b.offset,
                _ => false,
            });
        last_fits && offsets && times
    }

    fn sampled_pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        let step = 1 + self.offsets.len() / 64;
        (1..self.offsets.len()).step_by(step).map(|j| (j - 1, j))
    }
}

/// Paths of a segment's index files.
#[derive(Clone, Debug)]
pub(crate) struct IndexPaths {
    pub(crate) offsets: std::path::PathBuf,
    pub(crate) times: std::path::PathBuf,
    pub(crate) aborted: std::path::PathBuf,
    pub(crate) gaps: std::path::PathBuf,
}

impl IndexPaths {
    pub(crate) fn of(log: &Path) -> Self {
        Self {
            offsets: log.with_extension("index"),
            times: log.with_extension("timeindex"),
            aborted: log.with_extension("txnindex"),
            gaps: log.with_extension("gapindex"),
        }
    }
}

fn be_u32(bytes: &[u8]) -> u32 {
    bytes
        .iter()
        .fold(0, |value, byte| value << 8 | u32::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> SegmentIndex {
        let mut index = SegmentIndex::empty(100);
        for i in 0..10 {
            index.push_offset(OffsetEntry {
                offset: 100 + i * 10 + 9,
                position: i as u64 * 4096,
            });
            index.push_time(TimeEntry {
                timestamp_ms: 1_000 + i,
                offset: 100 + i * 10 + 9,
            });
        }
        index
    }

    #[test]
    fn finds_the_entry_at_or_before() {
        let index = index();
        let position = |offset| index.entry_for_offset(offset).map(|entry| entry.position);
        assert_eq!(position(100), None);
        assert_eq!(position(109), Some(0));
        assert_eq!(position(118), Some(0));
        assert_eq!(position(119), Some(4096));
        assert_eq!(position(5_000), Some(9 * 4096));
        assert_eq!(index.offset_at(4095), None);
        assert_eq!(index.offset_at(4096), Some(119));
        assert_eq!(index.entry_before_timestamp(1_000), None);
        assert_eq!(
            index
                .entry_before_timestamp(1_001)
                .map(|entry| entry.offset),
            Some(109)
        );
    }

    #[test]
    fn truncation_drops_what_lies_behind() {
        let mut index = index();
        index.truncate(150, 5 * 4096);
        assert_eq!(
            index.last_offset(),
            Some(OffsetEntry {
                offset: 149,
                position: 4 * 4096
            })
        );
        assert_eq!(index.last_time().map(|entry| entry.offset), Some(149));
        assert!(index.is_sane(5 * 4096));
        assert!(!index.is_sane(4096), "points behind the end");
    }
}
