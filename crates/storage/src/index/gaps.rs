//! The gap index of a segment: the base offsets of the batches next to offsets that compaction has removed.
//!
//! A batch's checksum does not cover its base offset. Elsewhere, a wrong one makes the batch overlap a neighbour. Next to a gap,
//! only this index reveals it.
//!
//! ```text
//! `.gapindex`, 12 bytes an entry, big-endian, in the order of the batches:
//!   u32 position of the batch
//!   u32 base offset of the batch, minus that of the segment, modulo 2³²
//!   u32 CRC32C of both fields and the batch's own checksum
//! ```
//!
//! Invariant: an entry applies only if its checksum matches the batch. A damaged entry therefore never rejects a batch, and
//! neither does a file that outlived its segment under release 0.4.0.

use std::io;
use std::path::Path;

use super::{EntryTable, be_u32};
use crate::checksum::crc32c_append;
use crate::disk::Disk;
use crate::error::Result;
use crate::record::{BatchHeader, crc32c};

const ENTRY_BYTES: usize = 12;

/// The batch that was added last. It has the last entry, because a gap may follow it.
#[derive(Clone, Copy, Debug)]
struct Latest {
    end_position: u64,
    next_offset: i64,
    may_follow_gap: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct GapIndex {
    base_offset: i64,
    entries: EntryTable<ENTRY_BYTES>,
    latest: Option<Latest>,
}

impl GapIndex {
    pub(crate) fn empty(base_offset: i64) -> Self {
        Self {
            base_offset,
            entries: EntryTable::heap(),
            latest: None,
        }
    }

    /// Maps the file into memory.
    pub(crate) fn load(disk: &dyn Disk, path: &Path, base_offset: i64) -> io::Result<Self> {
        Ok(Self {
            entries: EntryTable::load(disk, path, false)?,
            ..Self::empty(base_offset)
        })
    }

    pub(crate) fn store(&self, disk: &dyn Disk, path: &Path) -> Result<()> {
        self.entries.store(disk, path)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds a batch, and removes the entry of the previous one if no gap is next to it.
    pub(crate) fn add(&mut self, position: u64, header: &BatchHeader) {
        let previous = (self.latest)
            .filter(|it| it.end_position == position && it.next_offset == header.base_offset);
        match previous {
            Some(previous) if previous.may_follow_gap => {}
            Some(_) => self.entries.pop(),
            None => drop(self.truncate(position)),
        }
        self.entries.move_to_heap();
        let mut entry = [0; ENTRY_BYTES];
        entry[..4].copy_from_slice(&(position as u32).to_be_bytes());
        entry[4..8].copy_from_slice(&self.relative_offset(header).to_be_bytes());
        let checksum = checksum(&entry, header);
        entry[8..].copy_from_slice(&checksum.to_be_bytes());
        self.entries.push(entry);
        self.latest = Some(Latest {
            end_position: position + header.total_bytes() as u64,
            next_offset: header.next_offset(),
            may_follow_gap: previous.is_none(),
        });
    }

    /// Removes the entries of the batches from `position` on. Returns whether there were any.
    pub(crate) fn truncate(&mut self, position: u64) -> bool {
        self.latest = None;
        let (len, kept) = (self.len(), self.count_before(position));
        if kept < len {
            self.entries.move_to_heap();
        }
        (kept..len).for_each(|_| self.entries.pop());
        kept < len
    }

    /// Compares a batch with its entry, if it has one, and returns the reason if they differ.
    ///
    /// `cursor` starts at 0. Passing it again for the next batch saves the search.
    pub(crate) fn mismatch(
        &self,
        position: u64,
        header: &BatchHeader,
        cursor: &mut usize,
    ) -> Option<String> {
        let is_before = |at: usize| self.position(at).is_some_and(|it| it < position);
        if is_before(*cursor) || cursor.checked_sub(1).is_some_and(|at| !is_before(at)) {
            *cursor = self.count_before(position);
        }
        if self.position(*cursor)? != position {
            return None;
        }
        let entry = self.entries.get(*cursor)?;
        *cursor += 1;
        let stored = be_u32(&entry[4..8]);
        let is_wrong = stored != self.relative_offset(header)
            && be_u32(&entry[8..]) == checksum(&entry, header);
        is_wrong.then(|| {
            let expected = self.base_offset.saturating_add(i64::from(stored));
            format!(
                "base offset {} where the gap index has {expected}",
                header.base_offset
            )
        })
    }

    fn relative_offset(&self, header: &BatchHeader) -> u32 {
        header.base_offset.wrapping_sub(self.base_offset) as u32
    }

    fn position(&self, at: usize) -> Option<u64> {
        Some(u64::from(be_u32(&self.entries.get(at)?[..4])))
    }

    fn count_before(&self, position: u64) -> usize {
        let is_before = |at| Some(self.position(at)? < position);
        self.entries.partition_point(is_before).unwrap_or(0)
    }
}

fn checksum(entry: &[u8; ENTRY_BYTES], header: &BatchHeader) -> u32 {
    crc32c_append(crc32c(&entry[..8]), &header.crc.to_be_bytes())
}
