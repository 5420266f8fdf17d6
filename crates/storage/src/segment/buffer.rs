//! A write buffer: the last bytes of a segment, which its file does not have yet. This module does no I/O.
//!
//! The bytes are in pages of one size, so their memory does not fragment. A page ends where a page of the file ends.
//!
//! Invariants: the bytes being drained end where the open ones start, and do not change; the budget counts each page.

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::budget::Share;

pub(crate) const PAGE_BYTES: usize = 4096;

/// The part of a buffer that a drain writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drain {
    /// All bytes.
    All,
    /// All but an incomplete last page, which the next drain would write again.
    FullPages,
}

/// Consecutive bytes of a file.
#[derive(Debug)]
pub(super) struct Pages {
    range: Range<u64>,
    pages: Vec<Vec<u8>>,
}

impl Pages {
    pub(super) fn start(&self) -> u64 {
        self.range.start
    }

    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        self.pages.iter().map(|page| IoSlice::new(page)).collect()
    }

    fn extend(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let used = offset_in_page(self.range.end);
            if used == 0 || self.pages.is_empty() {
                self.pages.push(Vec::with_capacity(PAGE_BYTES));
            }
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES - used));
            let last = self.pages.len() - 1;
            self.pages[last].extend_from_slice(part);
            self.range.end += part.len() as u64;
            bytes = rest;
        }
    }

    /// Copies the bytes that it has of those which `out` wants from `position` on.
    fn copy_to(&self, out: &mut [u8], position: u64) {
        let end = self
            .range
            .end
            .min(position.saturating_add(out.len() as u64));
        let mut at = position.max(self.start());
        while at < end {
            let index = page_count(self.start()..at + 1) - 1;
            let skipped = offset_in_page(at).min((at - self.start()) as usize);
            let part = &self.pages[index][skipped..];
            let len = part.len().min((end - at) as usize);
            out[(at - position) as usize..][..len].copy_from_slice(&part[..len]);
            at += len as u64;
        }
    }

    fn split_front(&mut self, part: Drain) -> Option<Self> {
        let kept = match part {
            Drain::All => 0,
            Drain::FullPages => offset_in_page(self.range.end),
        };
        let range = self.start()..self.range.end - kept as u64;
        if range.is_empty() {
            return None;
        }
        self.range.start = range.end;
        let pages = self.pages.drain(..page_count(range.clone())).collect();
        Some(Self { range, pages })
    }
}

fn offset_in_page(position: u64) -> usize {
    (position % PAGE_BYTES as u64) as usize
}

/// Number of pages that a range touches, which is not empty.
fn page_count(range: Range<u64>) -> usize {
    (range.end.div_ceil(PAGE_BYTES as u64) - range.start / PAGE_BYTES as u64) as usize
}

/// The unwritten bytes of one file.
#[derive(Debug)]
pub(super) struct WriteBuffer {
    /// The bytes of a running or failed drain.
    draining: Option<Arc<Pages>>,
    open: Pages,
    memory: Share,
    /// Whether an append came since [`Self::take_was_used`].
    was_used: bool,
}

impl WriteBuffer {
    pub(super) fn new(memory: Share) -> Self {
        Self {
            draining: None,
            open: Pages {
                range: 0..0,
                pages: Vec::new(),
            },
            memory,
            was_used: true,
        }
    }

    /// The positions of the bytes. The file has all bytes before them.
    pub(super) fn range(&self) -> Range<u64> {
        self.draining.as_deref().unwrap_or(&self.open).start()..self.open.range.end
    }

    pub(super) fn is_empty(&self) -> bool {
        self.range().is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory.amount()
    }

    pub(super) fn take_was_used(&mut self) -> bool {
        std::mem::take(&mut self.was_used)
    }

    /// Adds the bytes of `range`, which continues the buffer. Returns the memory that this took; `None` if the budget has too little.
    pub(super) fn append<'a>(
        &mut self,
        range: Range<u64>,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> Option<usize> {
        if self.is_empty() {
            self.open.range = range.start..range.start;
        }
        assert_eq!(
            self.open.range.end, range.start,
            "an append leaves a gap in the write buffer"
        );
        let added = (page_count(self.open.start()..range.end) - self.open.pages.len()) * PAGE_BYTES;
        if !self.memory.resize(self.memory.amount() + added) {
            return None;
        }
        parts.for_each(|part| self.open.extend(part));
        debug_assert_eq!(self.open.range.end, range.end);
        self.was_used = true;
        Some(added)
    }

    /// Copies the bytes that it has of those which `out` wants from `position` on.
    pub(super) fn copy_to(&self, out: &mut [u8], position: u64) {
        for pages in self.draining.as_deref().into_iter().chain([&self.open]) {
            pages.copy_to(out, position);
        }
    }

    /// A copy of the part of a range that the file lacks. `None` if the budget has too little, or the range was truncated.
    pub(super) fn copy_end_of(&self, wanted: Range<u64>) -> Option<Bytes> {
        let held = self.range();
        let start = wanted.start.max(held.start);
        if held.is_empty() || start >= wanted.end {
            return Some(Bytes::new());
        }
        if wanted.end > held.end {
            return None;
        }
        let memory = self.memory.another((wanted.end - start) as usize)?;
        let mut bytes = vec![0; memory.amount()];
        self.copy_to(&mut bytes, start);
        Some(Bytes::from_owner(CountedCopy {
            bytes,
            _memory: memory,
        }))
    }

    /// Whether a drain has begun, and has not succeeded.
    pub(super) fn is_draining(&self) -> bool {
        self.draining.is_some()
    }

    /// The next bytes to write: those of a failed drain, or else a part of the open ones. They stay readable.
    pub(super) fn begin_drain(&mut self, part: Drain) -> Option<Arc<Pages>> {
        if self.draining.is_none() {
            self.draining = self.open.split_front(part).map(Arc::new);
        }
        self.draining.clone()
    }

    /// Frees the bytes of [`Self::begin_drain`], which the file has now.
    pub(super) fn end_drain(&mut self) {
        self.draining = None;
        self.memory.resize(self.open.pages.len() * PAGE_BYTES);
    }

    /// Drops all bytes.
    pub(super) fn clear(&mut self) {
        self.open.split_front(Drain::All);
        self.end_drain();
    }
}

/// Bytes that count towards the budget until a socket has sent them.
struct CountedCopy {
    bytes: Vec<u8>,
    _memory: Share,
}

impl AsRef<[u8]> for CountedCopy {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;
    use crate::disk::{SplitMix, each_seed};

    #[test]
    fn file_and_buffer_together_have_every_byte() {
        each_seed(0..20, |seed| {
            let (mut random, budget) = (SplitMix(seed), Budget::new(6 * PAGE_BYTES));
            let mut buffer = WriteBuffer::new(budget.share());
            let mut file = vec![7; random.index(9_000)];
            let mut all = file.clone();
            for _ in 0..100 {
                let len = if random.chance(20) {
                    PAGE_BYTES - all.len() % PAGE_BYTES
                } else {
                    1 + random.index(6_000)
                };
                let bytes: Vec<_> = (0..len).map(|_| random.next() as u8).collect();
                let range = all.len() as u64..(all.len() + len) as u64;
                if buffer.append(range, bytes.chunks(1_000)).is_some() {
                    all.extend(bytes);
                }
                let part = [Drain::All, Drain::FullPages][random.index(2)];
                // Half of the drains fail.
                if random.chance(40)
                    && let Some(pages) = buffer.begin_drain(part)
                    && random.chance(50)
                {
                    assert_eq!(pages.start(), file.len() as u64);
                    file.extend(pages.pages.concat());
                    buffer.end_drain();
                }
                assert!(budget.used() >= all.len() - file.len());
                let from = all.len().saturating_sub(random.index(30_000));
                let mut read = file.get(from..).unwrap_or_default().to_vec();
                read.resize(random.index(all.len() - from + 1), 0);
                buffer.copy_to(&mut read, from as u64);
                assert!(read == all[from..][..read.len()]);
            }
            buffer.clear();
            assert_eq!(budget.used(), 0);
        });
    }
}
