//! Finds the records of a key in batches.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use dlog_storage::record::{
    Batch, BatchBuilder, BatchHeader, DEFAULT_MAX_UNCOMPRESSED_BYTES, RecordError, RecordRef,
    add_to_sequence,
};
use dlog_storage::{AbortedTransaction, HashKey};
use parking_lot::Mutex;

use crate::entry;

/// The records that the searches of one request look for.
#[derive(Debug)]
pub struct Query {
    key: Bytes,
    /// Whether a search begins at the end of its range.
    pub is_newest_first: bool,
    /// Whether the records of aborted transactions match.
    pub includes_aborted: bool,
    /// Records with a later timestamp do not match.
    pub max_timestamp_ms: i64,
    /// A search ends with this many matches. It must be at least 1.
    pub max_records: usize,
    /// The hashes of the key so far. Most partitions have the same hash key, and a key can be large.
    hashes: Mutex<Vec<(HashKey, u32)>>,
}

impl Query {
    /// A query for all committed records of a key, oldest first.
    pub fn new(key: Bytes) -> Self {
        Self {
            key,
            is_newest_first: false,
            includes_aborted: false,
            max_timestamp_ms: i64::MAX,
            max_records: usize::MAX,
            hashes: Mutex::default(),
        }
    }

    pub(crate) fn hash(&self, hash_key: HashKey) -> u32 {
        let mut hashes = self.hashes.lock();
        if let Some((_, hash)) = hashes.iter().find(|(known, _)| *known == hash_key) {
            return *hash;
        }
        let hash = entry::hash(hash_key, &self.key);
        hashes.push((hash_key, hash));
        hash
    }
}

/// A record that matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Match {
    /// Its offset.
    pub offset: i64,
    /// Whether its transaction was aborted.
    pub is_aborted: bool,
    /// An uncompressed batch with only this record.
    pub batch: Bytes,
}

impl Match {
    fn new(
        header: &BatchHeader,
        record: &RecordRef<'_>,
        is_aborted: bool,
    ) -> Result<Self, RecordError> {
        let sequence = match header.base_sequence {
            none @ ..0 => none,
            first => add_to_sequence(first, (record.offset - header.base_offset) as i32),
        };
        let mut builder = BatchBuilder::with_capacity(record.encoded_bytes)
            .base_offset(record.offset)
            .leader_epoch(header.partition_leader_epoch)
            .timestamp_type(header.timestamp_type())
            .producer(header.producer_id, header.producer_epoch, sequence)
            .transactional(header.is_transactional());
        builder.push_copy(record)?;
        Ok(Self {
            offset: record.offset,
            is_aborted,
            batch: builder.build()?,
        })
    }
}

/// The limits of some matches. They are exceeded by at most one record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

/// The matches in consecutive batches, by offset. If they exceed the limits, it keeps those that the search delivers first.
#[derive(Debug, Default)]
pub(crate) struct Matches {
    pub(crate) found: VecDeque<Match>,
    bytes: usize,
    /// Whether matches were left out.
    pub(crate) is_cut: bool,
}

impl Matches {
    /// Adds the matches of the next batch within `offsets`. Returns its uncompressed size in bytes.
    pub(crate) fn add(
        &mut self,
        (batch, aborted): (&Batch, &[AbortedTransaction]),
        offsets: &Range<i64>,
        query: &Query,
        limits: Limits,
    ) -> Result<usize, RecordError> {
        let header = batch.header();
        let contains_batch = |it: &AbortedTransaction| {
            it.producer_id == header.producer_id
                && (it.first_offset..it.last_offset).contains(&header.base_offset)
        };
        let is_aborted = header.is_transactional() && aborted.iter().any(contains_batch);
        if header.is_control() || (is_aborted && !query.includes_aborted) {
            return Ok(batch.bytes().len());
        }
        let mut reader = batch.reader(DEFAULT_MAX_UNCOMPRESSED_BYTES)?;
        let mut matching = VecDeque::new();
        while let Some((record, key)) = reader.next_key()? {
            if key != Some(&query.key)
                || record.timestamp_ms > query.max_timestamp_ms
                || !offsets.contains(&record.offset)
            {
                continue;
            }
            if matching.len() == limits.records {
                self.is_cut = true;
                if !query.is_newest_first {
                    break;
                }
                matching.pop_front();
            }
            matching.push_back(record.offset);
        }
        let read_bytes = reader.bytes_read();
        reader.rewind();
        for offset in matching {
            if !query.is_newest_first && self.is_full(limits, 0, 0) {
                self.is_cut = true;
                break;
            }
            reader.skip_before(offset)?;
            let Some(record) = reader.next_record()? else {
                break;
            };
            let found = Match::new(header, &record, is_aborted)?;
            self.bytes += found.batch.len();
            self.found.push_back(found);
            while query.is_newest_first
                && let Some(oldest) = self.found.front().map(|it| it.batch.len())
                && self.is_full(limits, 1, oldest)
            {
                self.found.pop_front();
                (self.bytes, self.is_cut) = (self.bytes - oldest, true);
            }
        }
        Ok(batch.bytes().len().max(read_bytes))
    }

    /// Whether the limits are reached even without so many of the records and bytes.
    fn is_full(&self, limits: Limits, records: usize, bytes: usize) -> bool {
        self.found.len() - records >= limits.records || self.bytes - bytes >= limits.bytes
    }
}
