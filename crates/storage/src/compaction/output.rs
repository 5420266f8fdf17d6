//! Writes the compacted segment.
//!
//! Nothing is written until the output differs from its source, so a segment that loses no record costs no
//! writes. Bytes are synced a few at a time, because a large sync would delay the flushes of other logs,
//! and are dropped from the page cache, because consumers need it more.
//!
//! Invariant: the file is only used after [`Output::finish`] returned it. Before that it is a leftover,
//! which the next open removes.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use super::pass::GoOn;
use crate::disk::{Disk, DiskFile, ExpectedUse, OpenMode};
use crate::error::{IoContext, Result, StorageError};
use crate::index::{GapIndex, OFFSET_ENTRY_BYTES, SegmentIndex};
use crate::record::BatchHeader;
use crate::segment::IndexBuilder;
use crate::walk::Frame;

/// Bytes per write. More is not faster, and another thread on the same processor may have to wait for the
/// whole call.
const WRITE_BYTES: usize = 256 << 10;
/// Bytes that are written between two syncs.
const SYNC_BYTES: u64 = 32 << 20;

/// See the module's documentation.
pub(super) struct Output<'a> {
    disk: &'a dyn Disk,
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    /// The source file, as long as the output is equal to its beginning.
    same_as: Option<Arc<dyn DiskFile>>,
    buffer: Vec<u8>,
    /// Bytes of whole frames, the buffer included.
    size: u64,
    synced: u64,
    index: IndexBuilder,
    gaps: GapIndex,
    /// The offset at which the batches would end without gaps.
    gapless_end: i64,
    /// Is called with the number of bytes written or read again.
    go_on: GoOn<'a>,
}

/// A finished segment.
pub(crate) struct Written {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) size: u64,
    pub(crate) index: SegmentIndex,
}

impl<'a> Output<'a> {
    /// An output. `same_as` is the source, if it has format v2; nothing is written while the output is
    /// equal to it.
    pub(super) fn new(
        disk: &'a dyn Disk,
        path: PathBuf,
        base_offset: i64,
        index_interval_bytes: u32,
        same_as: Option<Arc<dyn DiskFile>>,
        go_on: GoOn<'a>,
    ) -> Self {
        Self {
            disk,
            path,
            file: None,
            same_as,
            buffer: Vec::new(),
            size: 0,
            synced: 0,
            index: IndexBuilder::new(base_offset, index_interval_bytes),
            gaps: GapIndex::empty(base_offset),
            gapless_end: base_offset,
            go_on,
        }
    }

    /// Whether the output is equal to the beginning of its source.
    pub(super) fn is_same(&self) -> bool {
        self.same_as.is_some()
    }

    /// Bytes of whole frames so far.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Bytes of the offset index so far.
    pub(super) fn index_bytes(&self) -> u64 {
        (self.index.entries() * OFFSET_ENTRY_BYTES) as u64
    }

    /// Adds an unchanged batch; returns the number of bytes written.
    pub(super) fn copy(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<u64> {
        self.note(header, bytes.len() as u64)?;
        if self.is_same() {
            return Ok(0);
        }
        self.buffer.extend_from_slice(bytes);
        self.drain(WRITE_BYTES)
    }

    /// Adds the batches that `make` appends, in the place of a batch of the source. Returns the number of
    /// bytes written.
    pub(super) fn put(&mut self, make: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<u64> {
        let mut written = self.differ()?;
        let mut at = self.buffer.len();
        make(&mut self.buffer)?;
        while at < self.buffer.len() {
            let rest = &self.buffer[at..];
            let header = BatchHeader::parse(rest)?;
            let len = header.total_bytes().min(rest.len());
            self.note(&header, len as u64)?;
            at += len;
        }
        written += self.drain(WRITE_BYTES)?;
        Ok(written)
    }

    /// Notes that a batch of the source was removed; returns the number of bytes written.
    pub(super) fn skip(&mut self) -> Result<u64> {
        self.put(|_| Ok(()))
    }

    fn note(&mut self, header: &BatchHeader, len: u64) -> Result<()> {
        let frame = Frame {
            position: self.size,
            len,
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp_ms: header.max_timestamp,
            batch: Some(*header),
        };
        if frame.end() > u64::from(u32::MAX) {
            return Err(StorageError::TooLarge {
                bytes: frame.end(),
                limit: u64::from(u32::MAX),
            });
        }
        self.index.add(&frame);
        self.gaps.add(frame.position, header);
        self.gapless_end += header.next_offset() - header.base_offset;
        self.size += len;
        Ok(())
    }

    /// Called when the output starts to differ from its source: writes the common beginning, which was not
    /// written yet.
    fn differ(&mut self) -> Result<u64> {
        let Some(source) = self.same_as.take() else {
            return Ok(0);
        };
        let (mut position, mut written) = (0, 0);
        while position < self.size {
            let want = (WRITE_BYTES as u64).min(self.size - position) as usize;
            self.buffer.resize(want, 0);
            crate::disk::read_exact_at(&*source, &mut self.buffer, position)
                .context("read again for", &self.path)?;
            (self.go_on)(want as u64)?;
            written += self.write_buffer(position)?;
            position += want as u64;
        }
        Ok(written)
    }

    fn drain(&mut self, at_least: usize) -> Result<u64> {
        if self.buffer.len() < at_least || self.buffer.is_empty() {
            return Ok(0);
        }
        self.write_buffer(self.size - self.buffer.len() as u64)
    }

    fn write_buffer(&mut self, position: u64) -> Result<u64> {
        let file = self.open()?;
        file.write_all_at(&mut [IoSlice::new(&self.buffer)], position)
            .context("write", &self.path)?;
        let written = self.buffer.len() as u64;
        self.buffer.clear();
        let end = position + written;
        // Advise the previous part again: the first call only starts the write-back of dirty pages, the
        // second one drops them from the cache.
        let before = position.saturating_sub(WRITE_BYTES as u64);
        file.advise(ExpectedUse::NotSoon, before, end - before);
        if end - self.synced >= SYNC_BYTES {
            self.sync(&*file, end)?;
        }
        (self.go_on)(written)?;
        Ok(written)
    }

    fn open(&mut self) -> Result<Arc<dyn DiskFile>> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = self
            .disk
            .open(&self.path, OpenMode::Create)
            .context("create", &self.path)?;
        self.file = Some(file.clone());
        Ok(file)
    }

    fn sync(&mut self, file: &dyn DiskFile, end: u64) -> Result<()> {
        file.sync_data().context("sync", &self.path)?;
        file.advise(ExpectedUse::NotSoon, self.synced, end - self.synced);
        self.synced = end;
        Ok(())
    }

    /// Finishes the segment. It is on the disk, under its temporary name, when this returns. `None` when it
    /// is equal to its source, and nothing was written. It has a gap index if any offset before `end` is missing.
    pub(super) fn finish(mut self, end: i64) -> Result<(Option<Written>, Option<GapIndex>)> {
        let mut written = None;
        if !self.is_same() {
            self.drain(1)?;
            let file = self.open()?;
            self.sync(&*file, self.size)?;
            written = Some(Written {
                file,
                size: self.size,
                index: self.index.finish(),
            });
        }
        let has_gaps = self.size > 0 && self.gapless_end < end;
        Ok((written, has_gaps.then_some(self.gaps)))
    }
}
