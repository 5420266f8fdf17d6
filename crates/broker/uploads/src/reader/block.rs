//! A block: consecutive chunks of a remote segment, which were checked.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use dlog_backup::segments::headers;
use dlog_remote::SegmentIndex;
use dlog_remote::object::{self, FormatError};
use dlog_storage::record::BatchHeader;
use dlog_storage::{LogSlice, SliceBytes};

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Block {
    /// The offsets that it covers.
    pub(super) offsets: Range<i64>,
    pub(super) index: Arc<SegmentIndex>,
    /// The position of its first byte in the segment.
    position: u64,
    /// The batches that begin before the end of `offsets`.
    bytes: Bytes,
    /// The positions of the batches without records. Some clients fail on those.
    empty: Vec<usize>,
}

impl Block {
    /// Compares downloaded chunks with their checksums.
    pub(super) fn new(
        index: Arc<SegmentIndex>,
        chunks: Range<usize>,
        offsets: Range<i64>,
        mut bytes: Bytes,
    ) -> Result<Self, FormatError> {
        let position = index.position_of(chunks.start);
        for at in chunks {
            let (start, end) = (index.position_of(at), index.position_of(at + 1));
            let chunk = bytes.get((start - position) as usize..(end - position) as usize);
            object::check_bytes(
                chunk.unwrap_or_default(),
                end - start,
                index.chunks[at].crc32c,
            )?;
        }
        let (mut empty, mut len) = (Vec::new(), 0);
        for batch in headers(&bytes) {
            let (header, place) = batch?;
            if header.base_offset >= offsets.end {
                break;
            }
            empty.extend((header.record_count == 0).then_some(place.start));
            len = place.end;
        }
        bytes.truncate(len);
        Ok(Self {
            offsets,
            index,
            position,
            bytes,
            empty,
        })
    }

    /// The batches with records from an offset on, each with its place.
    pub(super) fn batches_from(
        &self,
        offset: i64,
    ) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
        let chunk = self.index.position_of(self.index.chunk_at(offset));
        let skipped = (chunk.saturating_sub(self.position) as usize).min(self.bytes.len());
        // `new` has read all headers.
        let batches = headers(&self.bytes[skipped..]).map_while(Result::ok);
        let batches =
            batches.filter(move |(it, _)| it.next_offset() > offset && it.record_count > 0);
        batches.map(move |(header, place)| (header, skipped + place.start..skipped + place.end))
    }

    /// The bytes of a batch.
    pub(super) fn batch(&self, place: Range<usize>) -> &[u8] {
        &self.bytes[place]
    }

    /// Whole batches with these offsets, and the offset after them. The first one may exceed both limits. `None` if the block has
    /// no records from the first offset on.
    pub(super) fn slice(
        &self,
        offsets: RangeInclusive<i64>,
        max_bytes: usize,
    ) -> Option<(LogSlice, i64)> {
        let mut batches = self.batches_from(*offsets.start());
        let (first, place) = batches.next()?;
        let next_empty = self
            .empty
            .get(self.empty.partition_point(|at| *at < place.start));
        let limit = place
            .start
            .saturating_add(max_bytes)
            .min(next_empty.copied().unwrap_or(usize::MAX));
        let is_wanted = |(header, place): &(BatchHeader, Range<usize>)| {
            place.end <= limit && header.base_offset <= *offsets.end()
        };
        let last = batches.take_while(is_wanted).last();
        let (last, end) = last.map_or((first, place.end), |(header, place)| (header, place.end));
        let slice = LogSlice {
            bytes: SliceBytes::Memory(self.bytes.slice(place.start..end)),
            base_offset: first.base_offset,
            first_batch_bytes: place.len(),
            unverified: None,
        };
        Some((slice, last.next_offset()))
    }
}
