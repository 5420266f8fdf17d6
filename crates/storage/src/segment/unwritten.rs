//! A segment's use of its write buffer: appends, drains, and ranges for fetches.
//!
//! Invariant: a range has a descriptor only if the file has all of its bytes. Otherwise `sendfile` could send zeros as records.
//!
//! A range can span the file and the buffer, so a drain never shortens a response. The connection sends the written part from the
//! file, and copies the rest instead of sharing pages, so a slow socket holds only the bytes that it is sending. The copy counts
//! towards the budget until it is sent, except for small ranges that the broker inlines in the response. A fetch copies only
//! when it responds, so a waiting fetch copies nothing.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;

use super::BufferPool;
use super::Segment;
use super::buffer::Drain;
use super::kept::KeptFile;
use crate::disk::{DiskFile, Mapping};
use crate::error::{IoContext, Result};
use crate::journal_faults::{JournalFault, is_planted};

impl Segment {
    /// Copies `len` bytes behind the last frame into the write buffer. Returns `false` if they have to be written instead. Readers
    /// do not see them before [`Self::publish`].
    pub(crate) fn buffer_at_end<'a>(
        &self,
        len: u64,
        parts: impl Iterator<Item = &'a [u8]>,
        pool: &impl BufferPool,
    ) -> bool {
        let range = self.size()..self.size() + len;
        let appended = self.file.with(|file| file.append(range, parts, pool));
        let Some((added, is_new)) = appended.flatten() else {
            return false;
        };
        if is_new {
            pool.list_buffer(Arc::downgrade(&self.file));
        }
        pool.note_buffered(added);
        true
    }

    /// Writes buffered bytes to the file. After an error the buffer keeps them.
    pub(crate) fn drain(&self, part: Drain) -> Result<()> {
        let drained = self.file.kept().map_or(Ok(()), |file| file.drain(part));
        drained.context("append to", &self.path)
    }

    /// Number of bytes that only the buffer has.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let unwritten = self.file.with(|file| file.unwritten()).flatten();
        unwritten.map_or(0, |range| range.end - range.start)
    }

    /// Waits for a running drain, and drops the buffered bytes. Call it before the file is truncated through its name.
    pub(crate) fn discard_buffer(&self) {
        if let Some(file) = self.file.kept() {
            file.discard();
        }
    }

    /// Waits for a running drain, and allows no later one. Call it before another segment can get the file.
    pub(crate) fn stop_drains(&self) {
        if let Some(file) = self.file.kept() {
            file.stop_drains();
        }
    }

    /// The file, for a fetch of published bytes before `end`.
    pub(crate) fn file_up_to(&self, end: u64) -> Result<Arc<dyn DiskFile>> {
        let buffered = self.file.with(|file| {
            let is_beyond =
                end > file.unwritten()?.start && !is_planted(JournalFault::SliceBeyondWritten);
            is_beyond.then(|| file.clone())
        });
        match buffered.flatten() {
            Some(file) => Ok(Arc::new(WithoutDescriptor(file))),
            None => self.file(),
        }
    }
}

/// A file that can only be read, and only through its buffer.
#[derive(Debug)]
struct WithoutDescriptor(Arc<KeptFile>);

impl DiskFile for WithoutDescriptor {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn split_unwritten(&self, position: u64, len: usize) -> Option<(Arc<dyn DiskFile>, Bytes)> {
        let copy = self
            .0
            .copy_unwritten(position..position.checked_add(len as u64)?)?;
        Some((self.0.clone(), copy))
    }

    fn read_unwritten(&self, buffer: &mut [u8], position: u64) -> bool {
        self.0.read_unwritten(buffer, position)
    }

    fn write_all_at(&self, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn map(&self, _: usize) -> io::Result<Mapping> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
