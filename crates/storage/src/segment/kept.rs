//! The open file of a segment, with its [write buffer](super::buffer).
//!
//! Reads and the length include the buffer. Syncs, writes and the descriptor do not, so their callers drain first. A drain is a step
//! of its own because it can be repeated after an error, and a sync cannot.
//!
//! Invariants: `synced ≤ written ≤ end`; file and buffer together have every byte; nothing is written when the file is dropped.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::BufferPool;
use super::buffer::{Drain, WriteBuffer};
use crate::disk::{DiskFile, ExpectedUse, Mapping};
use crate::journal_faults::{JournalFault, is_planted};

/// An open file that knows whether it may be closed.
#[derive(Debug)]
pub(crate) struct KeptFile {
    file: Arc<dyn DiskFile>,
    /// The journal lists the file for its sweeps while this is set. The lock is never held during I/O.
    buffer: Mutex<Option<Box<WriteBuffer>>>,
    /// Whether drains may still write. The lock is held during a drain.
    may_drain: Mutex<bool>,
    pub(super) was_used: AtomicBool,
    /// Set when a reader has reported a failure that the log has not seen yet.
    pub(super) has_failed_read: AtomicBool,
    /// Set after each change and cleared before each sync, so it stays set when a change happens during a
    /// sync, which may have missed it.
    has_unsynced: AtomicBool,
    /// The error of [`Self::sync_before_close`], until the log syncs. The lock is held during each sync, because Linux reports a
    /// failed write-back to only one of several concurrent syncs.
    unreported_sync_error: Mutex<Option<io::Error>>,
}

impl KeptFile {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            buffer: Mutex::new(None),
            may_drain: Mutex::new(true),
            has_failed_read: AtomicBool::new(false),
            was_used: AtomicBool::new(true),
            has_unsynced: AtomicBool::new(false),
            unreported_sync_error: Mutex::new(None),
        }
    }

    pub(super) fn is_synced(&mut self) -> bool {
        !*self.has_unsynced.get_mut() && self.unwritten().is_none()
    }

    /// Syncs the file so that it can be closed. After an error, it stays unsynced, and the log's next sync returns that error.
    pub(super) fn sync_before_close(&self) {
        if self.unwritten().is_none()
            && let Some(mut error) = self.unreported_sync_error.try_lock()
            && error.is_none()
            && self.has_unsynced.load(Ordering::Acquire)
        {
            *error = self.sync_file().err();
            if let Some(error) = &*error {
                tracing::warn!(event = "log_upkeep_failed", %error, "a segment cannot be synced: its log goes offline at its next flush");
            }
        }
    }

    fn sync_file(&self) -> io::Result<()> {
        self.has_unsynced.store(false, Ordering::Release);
        let synced = self.file.sync_data();
        if synced.is_err() {
            return self.changed(synced);
        }
        synced
    }

    fn changed<T>(&self, result: io::Result<T>) -> io::Result<T> {
        // Also after an error: part of the bytes may have been written.
        self.has_unsynced.store(true, Ordering::Release);
        result
    }

    /// The positions of the bytes that only the buffer has.
    pub(super) fn unwritten(&self) -> Option<Range<u64>> {
        let range = self.buffer.lock().as_ref()?.range();
        (!range.is_empty()).then_some(range)
    }

    /// As [`WriteBuffer::copy_end_of`].
    pub(super) fn copy_unwritten(&self, range: Range<u64>) -> Option<Bytes> {
        self.with_buffer(|buffer| buffer.copy_end_of(range))
            .unwrap_or(Some(Bytes::new()))
    }

    /// Copies the bytes of `range` into the buffer. Returns `None` without room; otherwise the memory that this took, and whether
    /// the buffer is new.
    pub(super) fn append<'a>(
        &self,
        range: Range<u64>,
        parts: impl Iterator<Item = &'a [u8]>,
        pool: &impl BufferPool,
    ) -> Option<(usize, bool)> {
        let mut slot = self.buffer.lock();
        if let Some(buffer) = &mut *slot {
            return Some((buffer.append(range, parts)?, false));
        }
        let mut buffer = WriteBuffer::new(pool.buffer_share());
        let added = buffer.append(range, parts)?;
        *slot = Some(Box::new(buffer));
        Some((added, true))
    }

    /// Writes buffered bytes to the file. After an error the buffer keeps them.
    pub(crate) fn drain(&self, part: Drain) -> io::Result<()> {
        if self.unwritten().is_none() {
            return Ok(());
        }
        let may_drain = self.may_drain.lock();
        if !*may_drain {
            return Err(io::Error::other("the log is closed"));
        }
        if self.with_buffer(|buffer| buffer.is_draining()) == Some(true) {
            self.write_next(part)?;
        }
        self.write_next(part)
    }

    fn write_next(&self, part: Drain) -> io::Result<()> {
        let Some(pages) = self
            .with_buffer(|buffer| buffer.begin_drain(part))
            .flatten()
        else {
            return Ok(());
        };
        if is_planted(JournalFault::FreedBeforeWrite) {
            self.with_buffer(WriteBuffer::end_drain);
        }
        let written = self.changed(self.file.write_all_at(&mut pages.slices(), pages.start()));
        if written.is_ok() {
            self.with_buffer(WriteBuffer::end_drain);
        } else if is_planted(JournalFault::DroppedOnFullDisk) {
            self.with_buffer(WriteBuffer::clear);
        }
        written
    }

    fn with_buffer<T>(&self, work: impl FnOnce(&mut WriteBuffer) -> T) -> Option<T> {
        self.buffer.lock().as_deref_mut().map(work)
    }

    /// Waits for a running drain, and drops the buffered bytes.
    pub(super) fn discard(&self) {
        let _no_drain = self.may_drain.lock();
        self.with_buffer(WriteBuffer::clear);
    }

    /// Waits for a running drain, and allows no later one. The bytes stay readable.
    pub(super) fn stop_drains(&self) {
        *self.may_drain.lock() = false;
    }

    /// The memory of the buffer. `None` if there is nothing to drain: the journal must stop listing the file.
    pub(crate) fn retain_buffer(&self) -> Option<usize> {
        if self
            .may_drain
            .try_lock()
            .is_some_and(|may_drain| !*may_drain)
        {
            return None;
        }
        let mut slot = self.buffer.lock();
        slot.take_if(|buffer| buffer.is_empty());
        slot.as_ref().map(|buffer| buffer.memory_bytes())
    }

    /// Whether no append came since the last call.
    pub(crate) fn take_is_idle(&self) -> bool {
        self.with_buffer(WriteBuffer::take_was_used) != Some(true)
    }
}

impl DiskFile for KeptFile {
    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        debug_assert_eq!(self.unwritten(), None, "a write overtakes the buffer");
        self.changed(self.file.write_all_at(parts, position))
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let unwritten = self.buffer.lock().as_ref().map_or(0..0, |held| {
            held.copy_to(buffer, position);
            held.range()
        });
        if unwritten.is_empty() {
            return self.file.read_at(buffer, position);
        }
        let up_to = |end: u64| end.saturating_sub(position).min(buffer.len() as u64) as usize;
        let (in_file, in_both) = (up_to(unwritten.start), up_to(unwritten.end));
        if in_file == 0 {
            return Ok(in_both);
        }
        let read = self.file.read_at(&mut buffer[..in_file], position)?;
        Ok(if read < in_file { read } else { in_both })
    }

    fn read_unwritten(&self, buffer: &mut [u8], position: u64) -> bool {
        let end = position.saturating_add(buffer.len() as u64);
        self.buffer.lock().as_ref().is_some_and(|held| {
            let range = held.range();
            let has_all = range.start <= position && end <= range.end;
            if has_all {
                held.copy_to(buffer, position);
            }
            has_all
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut error = self.unreported_sync_error.lock();
        error.take().map_or_else(|| self.sync_file(), Err)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        debug_assert_eq!(self.unwritten(), None, "a new length overtakes the buffer");
        self.changed(self.file.set_len(len))
    }

    fn free_tail(&self) -> io::Result<Option<u64>> {
        self.file.free_tail()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.changed(self.file.allocate(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.unwritten()
            .map_or_else(|| self.file.len(), |range| Ok(range.end))
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        self.file.map(len)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }

    fn advise(&self, expected: ExpectedUse, position: u64, len: u64) {
        self.file.advise(expected, position, len);
    }

    fn report_unreadable(&self) {
        self.has_failed_read.store(true, Ordering::Relaxed);
    }

    fn start_write_back(&self, position: u64, len: u64) {
        self.file.start_write_back(position, len);
    }
}
