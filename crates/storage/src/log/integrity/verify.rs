//! Verifies the batches of a read before they leave the log.
//!
//! A checksum covers neither the base offset, the length nor the leader epoch of its batch. A wrong length makes the checksum
//! fail, and the other two are compared with the neighbouring batches, the gap index and the log's epochs.
//!
//! Invariants:
//! - The scrubber also rejects every segment that fails here. Otherwise reads would keep failing without a repair.
//! - A verification uses [`WINDOW_BYTES`] of memory, whatever the size of the read or of its batches.

use std::sync::Arc;

use dlog_disk::zeros;

use crate::checksum::crc32c_append;
use crate::disk::{DiskFile, read_exact_at};
use crate::error::{IoContext, Result, StorageError};
use crate::log::{LogCore, LogSlice, SliceBytes};
use crate::record::{BATCH_HEADER_BYTES, BatchHeader};
use crate::segment::{GapCheck, Segment};

/// Bytes per read. They stay in the processor's cache until their checksum is computed.
const WINDOW_BYTES: u64 = 64 << 10;

/// The position in a batch from which its checksum covers it.
const CHECKSUM_START: u64 = 21;

const HEADER_BYTES: u64 = BATCH_HEADER_BYTES as u64;

/// The state of the log that [`LogCore::verify`] needs, from the moment at which a slice was located.
#[derive(Clone, Debug)]
pub struct Unverified {
    pub(in crate::log) segment: Arc<Segment>,
    /// The offset that was requested.
    pub(in crate::log) from: i64,
    /// The size of the part of the segment that the reader may see.
    pub(in crate::log) visible_bytes: u64,
    /// An offset above all batches in that part.
    pub(in crate::log) end_offset: i64,
    pub(in crate::log) truncations: u64,
}

impl LogCore {
    /// Verifies a slice from [`Self::locate_range`], unless it was appended recently. Blocks on the disk.
    ///
    /// The slice then ends before the first damaged or incomplete batch, and at the latest with the batch that contains
    /// `last_offset`. It is empty if a truncation has removed its batches.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] or an I/O error, if the first batch is affected. The failure listener is informed.
    pub fn verify(&self, slice: &mut LogSlice, last_offset: i64) -> Result<()> {
        let Some(located) = slice.unverified.take() else {
            return Ok(());
        };
        let bytes = std::mem::replace(&mut slice.bytes, SliceBytes::Empty);
        let SliceBytes::File {
            file,
            position,
            len,
        } = bytes
        else {
            return Ok(());
        };
        let end = position + len as u64;
        let sound_end = self.reader().retry_if_replaced(|_| {
            let mut verifier = Verifier {
                log: self,
                located: &located,
                file: &*file,
                slice,
                start: position,
                end,
                window: Vec::new(),
                window_start: position,
                position,
                next_offset: located.from,
                epoch: None,
                gaps: located.segment.gap_check(),
            };
            match verifier.run(last_offset) {
                // A truncation is counted before it changes a file.
                Err(_) if self.offsets.truncations() != located.truncations => Ok(position),
                Err(error) if verifier.position == position => Err(error),
                // The next read begins with the batch that has failed.
                _ => Ok(verifier.position),
            }
        })?;
        if sound_end > position {
            slice.bytes = SliceBytes::File {
                file,
                position,
                len: (sound_end - position) as usize,
            };
        }
        Ok(())
    }
}

/// A cursor over the batches of a slice. Positions refer to the segment.
struct Verifier<'a> {
    log: &'a LogCore,
    located: &'a Unverified,
    file: &'a dyn DiskFile,
    slice: &'a LogSlice,
    start: u64,
    end: u64,
    window: Vec<u8>,
    window_start: u64,
    /// The end of the sound batches.
    position: u64,
    next_offset: i64,
    /// The leader epoch of the last sound batch.
    epoch: Option<i32>,
    gaps: GapCheck,
}

impl Verifier<'_> {
    /// Advances over the sound batches.
    fn run(&mut self, last_offset: i64) -> Result<()> {
        while self.position + HEADER_BYTES <= self.end
            && (self.next_offset <= last_offset || self.position == self.start)
        {
            let header = self.header_at(self.position)?;
            let batch_end = self.position + header.total_bytes() as u64;
            self.check_place(&header)?;
            if let Some(reason) = self.gaps.mismatch(self.position, &header) {
                return Err(self.damaged(reason));
            }
            if batch_end > self.end {
                break;
            }
            self.check_checksum(&header, batch_end)?;
            self.check_epoch(&header)?;
            if header.base_offset != self.next_offset {
                self.check_successor(&header, batch_end)?;
            }
            (self.position, self.next_offset) = (batch_end, header.next_offset());
            self.epoch = Some(header.partition_leader_epoch);
        }
        Ok(())
    }

    /// Checks that a batch follows the previous one, or is the one that was located.
    fn check_place(&self, header: &BatchHeader) -> Result<()> {
        let (found, len) = (header.base_offset, header.total_bytes());
        let (is_plausible, expected) = if self.position == self.start {
            let expected = self.slice.first_batch_bytes;
            if len != expected {
                return Err(self.damaged(format!(
                    "batch of {len} bytes where {expected} were expected"
                )));
            }
            (found == self.slice.base_offset, self.slice.base_offset)
        } else {
            let log = self.log;
            let is_plausible = found == self.next_offset
                || (found > self.next_offset
                    && log.compacted.may_have_holes(&log.context, found - 1));
            (is_plausible, self.next_offset)
        };
        if is_plausible {
            return Ok(());
        }
        Err(self.damaged(format!("base offset {found} where {expected} was expected")))
    }

    fn check_checksum(&mut self, header: &BatchHeader, batch_end: u64) -> Result<()> {
        let (mut position, mut computed) = (self.position + CHECKSUM_START, 0);
        while position < batch_end {
            let bytes = self.bytes_at(position, 1)?;
            let len = bytes.len().min((batch_end - position) as usize);
            computed = crc32c_append(computed, &bytes[..len]);
            position += len as u64;
        }
        let stored = header.crc;
        if stored == computed {
            return Ok(());
        }
        Err(self.damaged(format!(
            "checksum {stored:08x} is stored, {computed:08x} was computed"
        )))
    }

    /// Epochs matter only between replicas. Looking one up may take a lock, so only a change of the epoch is checked.
    fn check_epoch(&self, header: &BatchHeader) -> Result<()> {
        let found = header.partition_leader_epoch;
        if self.epoch == Some(found) || found == -1 || !self.log.is_replicated() {
            return Ok(());
        }
        match self.log.epoch_at(header.base_offset) {
            Some(expected) if expected != found => Err(self.damaged(format!(
                "leader epoch {found} where {expected} was expected"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that a batch ends before the next one. Without a gap index, only that can reveal a base offset which is too high.
    fn check_successor(&mut self, header: &BatchHeader, batch_end: u64) -> Result<()> {
        let mut following = self.located.end_offset;
        if batch_end + HEADER_BYTES <= self.located.visible_bytes {
            match self.header_at(batch_end) {
                Ok(next) => following = following.min(next.base_offset),
                // That says nothing about this batch.
                Err(StorageError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if header.next_offset() <= following {
            return Ok(());
        }
        let found = header.base_offset;
        Err(self.damaged(format!(
            "base offset {found}, but offset {following} follows this batch"
        )))
    }

    fn header_at(&mut self, position: u64) -> Result<BatchHeader> {
        let parsed = BatchHeader::parse(self.bytes_at(position, HEADER_BYTES)?);
        parsed.map_err(|error| self.damaged(error.to_string()))
    }

    /// At least `min_len` bytes from `position` on. They lie within the slice, or are the header after it.
    fn bytes_at(&mut self, position: u64, min_len: u64) -> Result<&[u8]> {
        let window_end = self.window_start + self.window.len() as u64;
        if position < self.window_start || position + min_len > window_end {
            let limit = (self.end + HEADER_BYTES).min(self.located.visible_bytes);
            let len = (limit - position).min(WINDOW_BYTES);
            zeros::resize(&mut self.window, len as usize);
            self.window_start = position;
            read_exact_at(self.file, &mut self.window, position)
                .context("read", self.located.segment.path())?;
        }
        Ok(&self.window[(position - self.window_start) as usize..])
    }

    fn damaged(&self, reason: String) -> StorageError {
        self.located.segment.damaged(self.position, reason)
    }
}
