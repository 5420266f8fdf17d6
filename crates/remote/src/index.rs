//! The index in the footer of a remote segment. With it, a reader downloads and checks a part of the segment.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::manifest::LastBatch;

/// Size from which a chunk is full.
const CHUNK_BYTES: u64 = 256 << 10;

/// An empty batch with at least so many offsets is the gap of a recovery.
const MIN_GAP_OFFSETS: i64 = 400_000_000;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Aborted {
    /// The offset of its marker.
    pub last_offset: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The id of its producer.
    pub producer_id: i64,
}

impl Aborted {
    /// Whether it may have records among these offsets.
    pub fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.first_offset < offsets.end && self.last_offset >= offsets.start
    }
}

/// Consecutive batches of a segment. They begin at the end of the chunk before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The offset after the last batch.
    pub end_offset: i64,
    /// The position after the last batch.
    pub end: u64,
    /// The largest timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
    /// The checksum of the batches.
    pub crc32c: u32,
}

/// The facts about the batches of a segment that its manifest repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// The largest timestamp, in Unix ms; -1 if there is none.
    pub max_timestamp_ms: i64,
    /// Whether the segment has records of a transaction, and lacks its marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves_open: bool,
    /// The number of offsets in gaps of recoveries, and the offset after the last gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<(i64, i64)>,
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            max_timestamp_ms: -1,
            leaves_open: false,
            gaps: None,
        }
    }
}

/// The index of a remote segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentIndex {
    /// The chunks, in ascending order.
    pub chunks: Vec<Chunk>,
    /// The aborted transactions whose markers are in the segment. A copy of a released segment also has those that abort later.
    pub aborted: Vec<Aborted>,
    /// The last batch of the segment before, if that was known.
    pub previous: Option<LastBatch>,
    /// The last batch.
    pub last: LastBatch,
    /// The facts that the manifest repeats.
    #[serde(flatten)]
    pub summary: Summary,
}

impl SegmentIndex {
    /// The number of the chunk with the batch at or after an offset. Beyond the last batch it is the number of chunks.
    pub fn chunk_at(&self, offset: i64) -> usize {
        self.chunks.partition_point(|it| it.end_offset <= offset)
    }

    /// The position of the chunk with this number.
    pub fn position_of(&self, chunk: usize) -> u64 {
        let before = self.chunks.get(chunk.wrapping_sub(1));
        before.map_or(0, |before| before.end)
    }

    /// The chunks from `first` on that have at most `max_bytes`, and records before the offset `end`. The first one always counts.
    pub fn block_from(&self, first: usize, max_bytes: u64, end: i64) -> Range<usize> {
        let limit = self.position_of(first).saturating_add(max_bytes);
        let fitting = self.chunks.partition_point(|it| it.end <= limit);
        let after = fitting.min(self.chunk_at(end - 1) + 1).max(first + 1);
        first..after.min(self.chunks.len())
    }

    /// Whether the chunks ascend, and cover exactly this number of bytes.
    pub fn covers(&self, batch_bytes: u64) -> bool {
        let ascend = |a: &Chunk, b: &Chunk| a.end < b.end && a.end_offset < b.end_offset;
        self.chunks.is_sorted_by(ascend) && self.position_of(self.chunks.len()) == batch_bytes
    }
}

/// The header of a batch, as far as the index needs it.
#[derive(Clone, Debug)]
pub struct BatchFacts {
    /// Its offsets.
    pub offsets: Range<i64>,
    /// Its leader epoch and checksum.
    pub mark: LastBatch,
    /// Its largest timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
    /// Whether it has no records.
    pub is_empty: bool,
    /// The id of its producer if it belongs to a transaction, and whether it is the marker.
    pub transaction: Option<(i64, bool)>,
}

/// Builds the index of a segment.
#[derive(Debug, Default)]
pub struct Indexer {
    index: SegmentIndex,
    /// The producers with an open transaction.
    open: BTreeSet<i64>,
}

impl Indexer {
    /// Adds the next batch.
    pub fn add(&mut self, batch: &BatchFacts, bytes: &[u8]) {
        let index = &mut self.index;
        let count = index.chunks.len();
        let position = index.position_of(count);
        let is_full = position - index.position_of(count.saturating_sub(1)) >= CHUNK_BYTES;
        let before = index.chunks.pop_if(|_| !is_full);
        index.chunks.push(Chunk {
            end_offset: batch.offsets.end,
            end: position + bytes.len() as u64,
            max_timestamp_ms: (before.map_or(-1, |it| it.max_timestamp_ms))
                .max(batch.max_timestamp_ms),
            crc32c: crc32c::crc32c_append(before.map_or(0, |it| it.crc32c), bytes),
        });
        index.last = batch.mark;
        let summary = &mut index.summary;
        summary.max_timestamp_ms = summary.max_timestamp_ms.max(batch.max_timestamp_ms);
        let offsets = batch.offsets.end - batch.offsets.start;
        if batch.is_empty && offsets >= MIN_GAP_OFFSETS {
            let earlier = summary.gaps.map_or(0, |(count, _)| count);
            summary.gaps = Some((earlier + offsets, batch.offsets.end));
        }
        match batch.transaction {
            Some((producer, true)) => drop(self.open.remove(&producer)),
            Some((producer, false)) => drop(self.open.insert(producer)),
            None => {}
        }
    }

    /// Returns the index.
    pub fn finish(mut self, previous: Option<LastBatch>, aborted: Vec<Aborted>) -> SegmentIndex {
        self.index.summary.leaves_open = !self.open.is_empty();
        SegmentIndex {
            previous,
            aborted,
            last: match self.index.chunks.is_empty() {
                true => previous.unwrap_or_default(),
                false => self.index.last,
            },
            ..self.index
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches of 100 KiB with ten offsets each.
    fn index(transactions: &[Option<(i64, bool)>]) -> SegmentIndex {
        let mut indexer = Indexer::default();
        for (at, transaction) in (0..).zip(transactions) {
            let batch = BatchFacts {
                offsets: 10 * at..10 * at + 10,
                mark: LastBatch::default(),
                max_timestamp_ms: 7 - at,
                is_empty: false,
                transaction: *transaction,
            };
            indexer.add(&batch, &vec![1; 100 << 10]);
        }
        indexer.finish(None, Vec::new())
    }

    #[test]
    fn a_block_has_whole_chunks_and_at_least_one() {
        let index = index(&[None; 7]);
        let chunks = index.chunks.iter();
        let ends: Vec<_> = chunks
            .map(|it| (it.end_offset, it.max_timestamp_ms))
            .collect();
        assert_eq!(ends, [(30, 7), (60, 4), (70, 1)]);
        assert_eq!(index.chunks[0].crc32c, crc32c::crc32c(&vec![1; 300 << 10]));
        assert_eq!([0, 29, 30, 70].map(|at| index.chunk_at(at)), [0, 0, 1, 3]);
        assert_eq!(index.block_from(0, 1, 70), 0..1);
        assert_eq!(index.block_from(0, 600 << 10, 70), 0..2);
        assert_eq!(index.block_from(0, u64::MAX, 60), 0..2);
        assert_eq!(index.block_from(1, u64::MAX, 99), 1..3);
        assert!(index.covers(700 << 10) && !index.covers(600 << 10));
    }

    #[test]
    fn a_transaction_is_open_until_the_marker_of_its_producer() {
        let (record, marker) = (|id| Some((id, false)), |id| Some((id, true)));
        for (batches, is_open) in [
            (vec![record(1), marker(1), marker(2)], false),
            (vec![record(1), marker(2), None], true),
            (vec![marker(1), record(1)], true),
        ] {
            assert_eq!(index(&batches).summary.leaves_open, is_open);
        }
    }
}
