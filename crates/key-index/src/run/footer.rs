//! The description of a run, which is stored at the end of its file.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use dlog_storage::HashKey;

/// The first bytes of the footer. They include the version of the format.
const MAGIC: [u8; 4] = *b"DKI1";

/// The size of the footer, in bytes.
pub(super) const FOOTER_BYTES: usize = 104;

/// Identifies the last batch of a run. The log is unchanged up to that batch if it still has it in the same place: compaction moves
/// it, and a batch that replaces it after a truncation has another leader epoch or checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastBatch {
    pub(crate) base_offset: i64,
    /// Its position in the segment.
    pub(crate) position: u64,
    pub(crate) leader_epoch: i32,
    pub(crate) crc: u32,
}

/// The part of a log that a run covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Coverage {
    /// The base offset of the segment.
    pub(crate) segment: i64,
    pub(crate) offsets: Range<i64>,
    /// The positions of these offsets in the segment.
    pub(crate) positions: Range<u64>,
    /// `None` if compaction had removed all batches of these offsets.
    pub(crate) last_batch: Option<LastBatch>,
}

/// The description of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Footer {
    /// Distinguishes the run from earlier ones with the same offsets.
    pub(crate) id: u64,
    pub(crate) hash_key: HashKey,
    pub(crate) entries: u64,
    pub(crate) coverage: Coverage,
}

impl Footer {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (start, coverage) = (out.len(), &self.coverage);
        out.put_slice(&MAGIC);
        out.put_u64(self.id);
        out.put_u64(self.hash_key[0]);
        out.put_u64(self.hash_key[1]);
        out.put_u64(self.entries);
        out.put_i64(coverage.segment);
        out.put_i64(coverage.offsets.start);
        out.put_i64(coverage.offsets.end);
        out.put_u64(coverage.positions.start);
        out.put_u64(coverage.positions.end);
        let last = coverage.last_batch;
        out.put_i64(last.map_or(-1, |it| it.base_offset));
        out.put_u64(last.map_or(0, |it| it.position));
        out.put_i32(last.map_or(0, |it| it.leader_epoch));
        out.put_u32(last.map_or(0, |it| it.crc));
        out.put_u32(crc32c::crc32c(&out[start..]));
        debug_assert_eq!(out.len() - start, FOOTER_BYTES);
    }

    /// Returns `None` if the bytes are damaged, or have another version.
    pub(super) fn decode(bytes: &[u8; FOOTER_BYTES]) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(content) != u32::from_be_bytes(*crc) {
            return None;
        }
        let mut fields = content.strip_prefix(&MAGIC)?;
        let footer = Self {
            id: fields.get_u64(),
            hash_key: [fields.get_u64(), fields.get_u64()],
            entries: fields.get_u64(),
            coverage: Coverage {
                segment: fields.get_i64(),
                offsets: fields.get_i64()..fields.get_i64(),
                positions: fields.get_u64()..fields.get_u64(),
                last_batch: Some(LastBatch {
                    base_offset: fields.get_i64(),
                    position: fields.get_u64(),
                    leader_epoch: fields.get_i32(),
                    crc: fields.get_u32(),
                })
                .filter(|it| it.base_offset >= 0),
            },
        };
        let Coverage {
            segment, offsets, ..
        } = &footer.coverage;
        let is_valid = (0..=offsets.start).contains(segment)
            && !offsets.is_empty()
            && offsets.end - segment < crate::entry::MAX_OFFSETS
            && footer.entries <= (offsets.end - offsets.start) as u64;
        is_valid.then_some(footer)
    }
}
