//! A table of fixed-size entries: on the heap in the active segment, memory-mapped in sealed ones.

use std::io;
use std::path::Path;

use crate::disk::{Disk, Mapping, OpenMode, is_shortage, read_file, replace_file_lazily};
use crate::error::Result;

/// Largest index file that is read. No real index is as large.
const MAX_INDEX_BYTES: u64 = 1 << 30;

/// Fixed-size entries of `N` bytes.
#[derive(Debug)]
pub(crate) enum EntryTable<const N: usize> {
    Heap(Vec<[u8; N]>),
    Mapped(Mapping),
}

impl<const N: usize> EntryTable<N> {
    pub(crate) fn heap() -> Self {
        Self::Heap(Vec::new())
    }

    /// Reads a table's file; one whose size is no multiple of the entry size is refused.
    pub(crate) fn load(disk: &dyn Disk, path: &Path, growing: bool) -> io::Result<Self> {
        if growing {
            let bytes = read_file(disk, path, MAX_INDEX_BYTES)?;
            let (entries, rest) = bytes.as_chunks::<N>();
            if !rest.is_empty() {
                return Err(io::ErrorKind::InvalidData.into());
            }
            return Ok(Self::Heap(entries.to_vec()));
        }
        let file = disk.open(path, OpenMode::Read)?;
        let len = file.len()?;
        if len > MAX_INDEX_BYTES || !len.is_multiple_of(N as u64) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut mapped = file.map(len as usize);
        if matches!(&mapped, Err(error) if is_shortage(error))
            && disk.kept().is_some_and(|kept| kept.indexes.make_room())
        {
            mapped = file.map(len as usize);
        }
        Ok(Self::Mapped(mapped?))
    }

    /// Replaces the file atomically: after a crash either the old or the new one is there.
    pub(crate) fn store(&self, disk: &dyn Disk, path: &Path) -> Result<()> {
        match self {
            Self::Heap(entries) => replace_file_lazily(disk, path, entries.as_flattened()),
            Self::Mapped(_) => Ok(()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Heap(entries) => entries.len(),
            Self::Mapped(mapping) => mapping.len() / N,
        }
    }

    pub(crate) fn get(&self, i: usize) -> Option<[u8; N]> {
        match self {
            Self::Heap(entries) => entries.get(i).copied(),
            Self::Mapped(mapping) => mapping.read(i.checked_mul(N)?),
        }
    }

    /// Copies a mapped table, so that it can change. The copy ends at the first entry that cannot be read.
    pub(crate) fn move_to_heap(&mut self) {
        if matches!(self, Self::Mapped(_)) {
            *self = Self::Heap((0..self.len()).map_while(|i| self.get(i)).collect());
        }
    }

    /// Adds an entry. Only a table on the heap can grow.
    pub(crate) fn push(&mut self, entry: [u8; N]) {
        debug_assert!(
            matches!(self, Self::Heap(_)),
            "a sealed index does not grow"
        );
        if let Self::Heap(entries) = self {
            entries.push(entry);
        }
    }

    pub(crate) fn pop(&mut self) {
        if let Self::Heap(entries) = self {
            entries.pop();
        }
    }

    /// First index for which `before` is false, by binary search; `None` when an entry cannot be read
    /// because the mapped file was truncated.
    pub(crate) fn partition_point(&self, before: impl Fn(usize) -> Option<bool>) -> Option<usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low + (high - low) / 2;
            if before(middle)? {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Some(low)
    }
}
