//! The blocks of a run: up to [`BLOCK_ENTRIES`] entries, the number of the block, and a checksum that includes the id of the run.

use std::io;

use bytes::BufMut as _;
use dlog_storage::disk::{DiskFile, read_exact_at};
use dlog_storage::planted::{Fault, is_planted};

use super::footer::Footer;

const ENTRY_BYTES: usize = size_of::<u64>();
const TRAILER_BYTES: usize = 2 * size_of::<u32>();

/// The size of each block but the last, in bytes.
const BLOCK_BYTES: usize = 4096;

/// The number of entries in each block but the last.
pub(super) const BLOCK_ENTRIES: usize = (BLOCK_BYTES - TRAILER_BYTES) / ENTRY_BYTES;

/// The number of blocks for so many entries.
pub(super) fn count(entries: u64) -> u64 {
    entries.div_ceil(BLOCK_ENTRIES as u64)
}

/// The size of the blocks for so many entries, in bytes.
pub(super) fn total_bytes(entries: u64) -> u64 {
    entries * ENTRY_BYTES as u64 + count(entries) * TRAILER_BYTES as u64
}

fn trailer(run_id: u64, number: u64, entries: &[u8]) -> [u8; TRAILER_BYTES] {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&run_id.to_be_bytes()), entries);
    (number << 32 | u64::from(crc)).to_be_bytes()
}

/// Appends a block to `out`.
pub(super) fn encode(run_id: u64, number: u64, entries: &[u64], out: &mut Vec<u8>) {
    let start = out.len();
    entries.iter().for_each(|entry| out.put_u64(*entry));
    out.put_slice(&trailer(run_id, number, &out[start..]));
}

/// A verified block. It has at least one entry.
pub(super) struct Block(Vec<u8>);

impl Block {
    /// Reads a block that the run has.
    pub(super) fn read(file: &dyn DiskFile, run: &Footer, number: u64) -> io::Result<Self> {
        let entries = (run.entries - number * BLOCK_ENTRIES as u64).min(BLOCK_ENTRIES as u64);
        let len = entries as usize * ENTRY_BYTES;
        let mut bytes = vec![0; len + TRAILER_BYTES];
        read_exact_at(file, &mut bytes, number * BLOCK_BYTES as u64)?;
        let is_sound = bytes[len..] == trailer(run.id, number, &bytes[..len]);
        if !is_sound && !is_planted(Fault::UncheckedKeyIndex) {
            let message = format!("block {number} of a key index file has a wrong checksum");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        bytes.truncate(len);
        Ok(Self(bytes))
    }

    fn encoded(&self) -> &[[u8; ENTRY_BYTES]] {
        self.0.as_chunks().0
    }

    pub(super) fn get(&self, at: usize) -> Option<u64> {
        self.encoded().get(at).copied().map(u64::from_be_bytes)
    }

    /// The last entry below `target`, and the entry after it.
    pub(super) fn around(&self, target: u64) -> (Option<u64>, Option<u64>) {
        let entries = self.encoded();
        let at = entries.partition_point(|it| u64::from_be_bytes(*it) < target);
        (at.checked_sub(1).and_then(|at| self.get(at)), self.get(at))
    }
}
