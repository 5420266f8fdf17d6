//! Searches a range of one log for a key, in small steps.
//!
//! The range shrinks from one end. *Every match in the offsets that have left the range was delivered, and no other record.*
//!
//! Batches can only be read forwards. To scan backwards, the search reads a window at the end of the range, and delivers its matches
//! when it has read all of it. If the window turns out too large, the search abandons it for a smaller one.

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;

use dlog_storage::disk::Disk;
use dlog_storage::record::{Batch, RecordError};
use dlog_storage::{AbortedTransaction, Committed, LogCore};

use crate::error::Error;
use crate::index::Index;
use crate::matches::{Limits, Match, Matches, Query};
use crate::reading::skip_if_malformed;

/// The size of a read of a scan, in bytes.
const READ_BYTES: usize = if cfg!(test) { 200 } else { 256 << 10 };

/// The size limit of the first window, in bytes. It exceeds the tail of an indexed log.
const FIRST_WINDOW_BYTES: usize = 2 * READ_BYTES;

/// The number of offsets in the first window.
const FIRST_WINDOW_OFFSETS: i64 = READ_BYTES as i64 / 128;

/// The limit doubles with each window, up to this size.
const MAX_WINDOW_BYTES: usize = 16 * READ_BYTES;

/// The records of a log, wherever they are stored.
pub trait Source {
    /// The reason why the search fails.
    type Error: From<Error>;

    /// Returns the batches from the first one that ends after `offset`, with their aborted transactions. The first batch must be
    /// complete. The result is empty if no batch follows, and pending while the batches are being downloaded.
    ///
    /// # Errors
    /// If the records cannot be read.
    fn read(&mut self, offset: i64, max_bytes: usize) -> Result<Poll<Committed>, Self::Error>;
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The search can continue.
    Continues,
    /// The source is downloading records.
    Pending,
    /// The range is empty, or the matches have reached their limits.
    Finished,
}

/// The offsets that a backward scan is reading.
#[derive(Debug)]
struct Window {
    offsets: Range<i64>,
    /// The offset of the next read.
    next: i64,
    /// The uncompressed size of the batches before `next`, in bytes.
    bytes: usize,
    first_timestamp_ms: Option<i64>,
    matches: Matches,
}

/// A search for a key in a range of one log, in small steps.
#[derive(Debug)]
pub struct Search {
    query: Arc<Query>,
    /// `None` if everything is scanned.
    index: Option<Arc<Index>>,
    rest: Range<i64>,
    /// The room for further matches.
    room: Limits,
    window: Option<Window>,
    /// The number of offsets and the size limit of the next window.
    next_window: (i64, usize),
    /// No window crosses this offset, because earlier records must be downloaded.
    local_start: i64,
    /// The matches, in the order of the search.
    pub matches: Vec<Match>,
    /// The bytes that were read from the log, uncompressed.
    pub read_bytes: u64,
    /// The timestamp at which the last scan has stopped.
    pub reached_ms: Option<i64>,
}

impl Search {
    /// Begins a search that ends when its matches have `max_bytes`. `offsets` must be readable.
    pub fn new(
        query: Arc<Query>,
        (log, index): (&LogCore, Option<Arc<Index>>),
        offsets: Range<i64>,
        max_bytes: usize,
    ) -> Self {
        Self {
            room: Limits {
                records: query.max_records,
                bytes: max_bytes.max(1),
            },
            query,
            index: index.filter(|index| index.is_valid_for(log)),
            rest: offsets.start.min(offsets.end)..offsets.end,
            window: None,
            next_window: (FIRST_WINDOW_OFFSETS, FIRST_WINDOW_BYTES),
            local_start: log.local_start_offset(),
            matches: Vec::new(),
            read_bytes: 0,
            reached_ms: None,
        }
    }

    /// The offsets that remain to be searched.
    pub fn rest(&self) -> Range<i64> {
        self.rest.clone()
    }

    /// Removes the offsets before `start` from the range, because they were deleted.
    pub fn skip_to(&mut self, start: i64) {
        if start > self.rest.start {
            (self.rest.start, self.window) = (start.min(self.rest.end), None);
        }
    }

    /// Consults one run, or makes one read of a scan. Blocks on the disk.
    ///
    /// # Errors
    /// If records cannot be read. The matches and the range remain valid.
    pub fn step<S: Source>(&mut self, disk: &dyn Disk, source: &mut S) -> Result<Step, S::Error> {
        if self.rest.is_empty() || self.room.records == 0 || self.room.bytes == 0 {
            return Ok(Step::Finished);
        }
        let (index, is_backward) = (self.index.clone(), self.query.is_newest_first);
        let (part, run) = match &index {
            Some(index) => index.part_of(self.rest(), is_backward),
            None => (self.rest(), None),
        };
        let Some(run) = run else {
            return if is_backward {
                self.scan_backward(part, source)
            } else {
                self.read(part, READ_BYTES, source)
            };
        };
        match run.find(
            disk,
            self.query.hash(run.footer.hash_key),
            &part,
            is_backward,
        ) {
            Ok(Some(offset)) => return self.read(offset..offset + 1, 0, source),
            Ok(None) => self.deliver(Matches::default(), part),
            // The run may be sound, but no file descriptor is free.
            Err(_) if !run.is_damaged() => self.index = None,
            Err(_) => {}
        }
        Ok(Step::Continues)
    }

    /// Reads the first batches of `wanted`, and delivers their matches. No match lies between these batches and the edge of the range.
    fn read<S: Source>(
        &mut self,
        wanted: Range<i64>,
        max_bytes: usize,
        source: &mut S,
    ) -> Result<Step, S::Error> {
        let Poll::Ready(read) = source.read(wanted.start, max_bytes)? else {
            return Ok(Step::Pending);
        };
        let (batches, mut matches) = (split(&read, &wanted)?, Matches::default());
        let mut covered = wanted;
        let mut bytes = 0;
        for batch in &batches {
            bytes += match self.add(&mut matches, batch, &read.aborted, &self.rest()) {
                // The next step begins with this batch.
                Err(Error::Malformed { .. }) if bytes > 0 => break,
                added => added?,
            };
            covered.start = covered.start.min(batch.header().base_offset);
            covered.end = batch.header().next_offset();
            if max_bytes > 0 {
                self.reached_ms = Some(batch.header().max_timestamp);
            }
            if matches.is_cut || bytes > MAX_WINDOW_BYTES {
                break;
            }
        }
        self.deliver(matches, covered);
        Ok(Step::Continues)
    }

    fn scan_backward<S: Source>(
        &mut self,
        part: Range<i64>,
        source: &mut S,
    ) -> Result<Step, S::Error> {
        let (length, max_bytes) = self.next_window;
        let mut start = part.start.max(part.end.saturating_sub(length));
        if self.local_start < part.end {
            start = start.max(self.local_start);
        }
        let mut window = self.window.take().unwrap_or(Window {
            offsets: start..part.end,
            next: start,
            bytes: 0,
            first_timestamp_ms: None,
            matches: Matches::default(),
        });
        let Poll::Ready(read) = source.read(window.next, READ_BYTES)? else {
            self.window = Some(window);
            return Ok(Step::Pending);
        };
        let end = window.offsets.end;
        let batches = split(&read, &(window.next..end))?;
        if batches.is_empty() {
            window.next = end;
        }
        for batch in &batches {
            window.next = batch.header().next_offset();
            window.bytes +=
                match self.add(&mut window.matches, batch, &read.aborted, &window.offsets) {
                    // The later batches come first, and may be enough.
                    Err(Error::Malformed { .. }) if window.next < end => {
                        self.next_window.0 = end - window.next;
                        return Ok(Step::Continues);
                    }
                    added => added?,
                };
            window
                .first_timestamp_ms
                .get_or_insert(batch.header().max_timestamp);
            if window.bytes > max_bytes {
                break;
            }
        }
        let offsets_per_byte =
            (window.next.min(end) - window.offsets.start) as f64 / window.bytes.max(1) as f64;
        let fitting = |bytes: usize| ((offsets_per_byte * bytes as f64 * 0.75) as i64).max(1);
        if window.next >= end {
            let max_bytes = (2 * max_bytes).min(MAX_WINDOW_BYTES);
            self.next_window = (fitting(max_bytes), max_bytes);
            self.reached_ms = window.first_timestamp_ms.or(self.reached_ms);
            self.deliver(window.matches, window.offsets);
        } else if window.bytes > max_bytes {
            self.next_window = (fitting(max_bytes).min(end - window.next), max_bytes);
        } else {
            self.window = Some(window);
        }
        Ok(Step::Continues)
    }

    /// Verifies a batch, adds its matches, and returns its uncompressed size.
    fn add(
        &mut self,
        matches: &mut Matches,
        batch: &Batch,
        aborted: &[AbortedTransaction],
        offsets: &Range<i64>,
    ) -> Result<usize, Error> {
        let offset = batch.header().base_offset;
        batch.verify_crc().map_err(Error::in_batch(offset))?;
        let added = matches.add((batch, aborted), offsets, &self.query, self.room);
        let bytes = skip_if_malformed(batch, added)
            .map_err(|source| Error::Malformed { offset, source })?;
        self.read_bytes += bytes as u64;
        Ok(bytes)
    }

    /// Takes the matches of some offsets, and moves the edge of the range past the offsets whose matches it has.
    fn deliver(&mut self, matches: Matches, mut covered: Range<i64>) {
        let mut found = Vec::from(matches.found);
        if matches.is_cut
            && let (Some(first), Some(last)) = (found.first(), found.last())
        {
            covered = first.offset..last.offset + 1;
        }
        let Range { start, end } = self.rest;
        if self.query.is_newest_first {
            found.reverse();
            self.rest.end = covered.start.clamp(start, end);
        } else {
            self.rest.start = covered.end.clamp(start, end);
        }
        let bytes = found.iter().map(|it| it.batch.len()).sum();
        self.room.records -= found.len();
        self.room.bytes = self.room.bytes.saturating_sub(bytes);
        self.matches.append(&mut found);
    }
}

/// The whole batches of a read that begin before the end of `wanted`.
fn split(read: &Committed, wanted: &Range<i64>) -> Result<Vec<Batch>, Error> {
    let (mut batches, mut next) = (Vec::new(), wanted.start);
    if read.records.base_offset >= wanted.end {
        return Ok(batches);
    }
    let mut bytes = read.records.to_bytes()?;
    while next < wanted.end
        && let Some(batch) = Batch::split_first(&mut bytes).map_err(Error::in_batch(next))?
    {
        let header = batch.header();
        // The checksum does not cover the base offset.
        if header.next_offset() <= next || (header.base_offset < next && !batches.is_empty()) {
            let reason = format!("its base offset is {}", header.base_offset);
            return Err(Error::in_batch(next)(RecordError::Inconsistent(reason)));
        }
        if header.base_offset >= wanted.end {
            break;
        }
        next = header.next_offset();
        batches.push(batch);
    }
    Ok(batches)
}
