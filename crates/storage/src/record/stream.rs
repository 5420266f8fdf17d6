//! The uncompressed record bytes of a batch, as a window that slides over them.
//!
//! The window slides only when its buffer is full. So most batches are decompressed once, however often they are read.

use super::budget::{BUDGET, BUFFER_BYTES, Lease};
use super::codec::{Decoder, Step};
use super::{Compression, RecordError};

/// A reader may hold this much outside its workspace without asking. The workspace's charge includes it.
const FREE_OUTSIDE_BYTES: usize = 64 << 10;

pub(super) struct Stream<'a> {
    /// The record bytes as they are in the batch.
    stored: &'a [u8],
    /// `None` if they are not compressed. The window is then all of `stored`.
    decoder: Option<Decoder<'a>>,
    /// Taken at the first need.
    lease: Option<Lease>,
    /// The unread part of the window is `start..end`.
    start: usize,
    end: usize,
    /// The number of bytes that have left the window.
    discarded: usize,
    is_complete: bool,
    /// The decoder's error. It is repeated, because a decoder that has failed may report a clean end next.
    failure: Option<RecordError>,
}

impl<'a> Stream<'a> {
    /// `max_bytes` limits only compressed records.
    pub(super) fn new(codec: Compression, stored: &'a [u8], max_bytes: usize) -> Self {
        let decoder = Decoder::new(codec, stored, max_bytes);
        Self {
            stored,
            start: 0,
            end: if decoder.is_some() { 0 } else { stored.len() },
            discarded: 0,
            is_complete: decoder.is_none(),
            decoder,
            lease: None,
            failure: None,
        }
    }

    /// The unread bytes that are in memory.
    #[inline]
    pub(super) fn available(&self) -> &[u8] {
        &self.window()[self.start..self.end]
    }

    #[inline]
    fn window(&self) -> &[u8] {
        match (&self.decoder, &self.lease) {
            (Some(_), Some(lease)) => &lease.workspace.buffer,
            _ => self.stored,
        }
    }

    /// Returns the next `count` available bytes, and moves past them.
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> &[u8] {
        let start = self.start;
        self.start += count;
        &self.window()[start..self.start]
    }

    /// The number of bytes that were taken.
    pub(super) fn position(&self) -> usize {
        self.discarded + self.start
    }

    pub(super) fn rewind(&mut self) {
        self.start = 0;
        if let Some(decoder) = self.decoder.as_mut().filter(|_| self.discarded > 0) {
            decoder.restart();
            (self.end, self.discarded, self.is_complete, self.failure) = (0, 0, false, None);
        }
    }

    /// Decompresses until `count` bytes are available, or the data ends. Returns whether they are available.
    #[inline]
    pub(super) fn fill(&mut self, count: usize) -> Result<bool, RecordError> {
        while self.end - self.start < count {
            if self.is_complete {
                return Ok(false);
            }
            self.decode_more(count)?;
        }
        Ok(true)
    }

    /// Takes `count` bytes in pieces. `each` returns how much memory it holds. Returns `false` if the data ends before.
    #[inline]
    pub(super) fn take_pieces(
        &mut self,
        mut count: usize,
        mut each: impl FnMut(&[u8]) -> Result<usize, RecordError>,
    ) -> Result<bool, RecordError> {
        while count > 0 {
            if !self.fill(1)? {
                return Ok(false);
            }
            let piece = count.min(self.end - self.start).min(BUFFER_BYTES);
            let held_bytes = each(self.take(piece))?;
            self.allow_outside(held_bytes);
            count -= piece;
        }
        Ok(true)
    }

    /// Decompresses as much as a new buffer holds, without waiting. Returns whether that was everything.
    pub(super) fn preload(&mut self) -> Result<bool, RecordError> {
        if !self.is_complete && self.lease.is_none() {
            self.lease = BUDGET.try_lease();
        }
        while !self.is_complete && self.lease.is_some() && self.end <= BUFFER_BYTES {
            if !matches!(self.step(BUFFER_BYTES)?, Step::Wrote(_) | Step::End) {
                break;
            }
        }
        Ok(self.is_complete && self.discarded == 0)
    }

    /// Waits until the budget covers this much memory that the caller holds for the batch.
    #[inline]
    pub(super) fn allow_outside(&mut self, size_bytes: usize) {
        if size_bytes > FREE_OUTSIDE_BYTES {
            self.lease().allow_outside(size_bytes);
        }
    }

    fn lease(&mut self) -> &mut Lease {
        self.lease.get_or_insert_with(|| BUDGET.lease())
    }

    /// Makes progress towards `wanted` available bytes.
    fn decode_more(&mut self, wanted: usize) -> Result<(), RecordError> {
        match self.step(usize::MAX)? {
            Step::Wrote(_) | Step::End => {}
            Step::NeedsSpace(space) => self.make_space(space, wanted),
            Step::NeedsWindow(size_bytes) => {
                self.lease().allow_window(size_bytes);
                if let Some(decoder) = &mut self.decoder {
                    decoder.allow_window();
                }
            }
        }
        Ok(())
    }

    /// Decompresses into the buffer, up to the position `limit`.
    fn step(&mut self, limit: usize) -> Result<Step, RecordError> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        let Some(decoder) = &mut self.decoder else {
            return Ok(Step::End);
        };
        let lease = self.lease.get_or_insert_with(|| BUDGET.lease());
        if lease.workspace.buffer.is_empty() {
            lease.grow_buffer(BUFFER_BYTES);
        }
        let workspace = &mut lease.workspace;
        let limit = limit.min(workspace.buffer.len());
        let step = decoder.read(
            &mut workspace.contexts,
            &mut workspace.buffer[self.end..limit],
        );
        match &step {
            Ok(Step::Wrote(count)) => self.end += count,
            Ok(Step::End) => self.is_complete = true,
            Ok(_) => {}
            Err(error) => self.failure = Some(error.clone()),
        }
        step
    }

    /// Slides the window, and enlarges its buffer if that does not free `space` bytes.
    fn make_space(&mut self, space: usize, wanted: usize) {
        let (start, end) = (self.start, self.end);
        let unread = end - start;
        (self.start, self.end, self.discarded) = (0, unread, self.discarded + start);
        let lease = self.lease();
        lease.workspace.buffer.copy_within(start..end, 0);
        if lease.workspace.buffer.len() - unread < space {
            // The buffer follows the bytes that really come. `wanted` is only what a length field claims.
            let size_bytes = (unread + space).max(wanted.min(2 * unread));
            lease.grow_buffer(size_bytes + BUFFER_BYTES / 4);
        }
    }
}
