//! Converts fetched records into messages. gRPC clients accept 4 MiB by default, so messages are kept much smaller.
//!
//! Invariant: besides the fetched bytes, at most [`DECODED_BYTES`] and one record are in memory.

use std::collections::VecDeque;
use std::vec::IntoIter;

use dlog_client::{ClientError, ConsumerConfig, Fetched, TopicPartition};

use crate::message_limit::MessageLimit;
use crate::v1;

/// Size limit of a message with more than one record, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Records are decoded in pages of this size. Each page of a larger batch decompresses it from its start.
const DECODED_BYTES: usize = 2 << 20;
/// Limit of records in a message, because each has a few bytes besides its content.
const MAX_MESSAGE_RECORDS: usize = 50_000;
/// Upper limit of the bytes that a record or a header takes in a message besides its content.
const OVERHEAD_BYTES: usize = 48;

/// The fetch configuration. An answer has little more than fits into a few messages.
pub fn fetching() -> ConsumerConfig {
    ConsumerConfig {
        max_bytes: 4 << 20,
        partition_max_bytes: 1 << 20,
        ..ConsumerConfig::default()
    }
}

/// Fetched records that were not sent yet.
pub struct Unsent {
    limit: MessageLimit,
    fetched: VecDeque<(TopicPartition, Fetched)>,
    /// The remaining records of the current page, which belongs to the first partition.
    batch: IntoIter<v1::Record>,
}

impl Unsent {
    pub fn new(limit: MessageLimit) -> Self {
        Self {
            limit,
            fetched: VecDeque::new(),
            batch: IntoIter::default(),
        }
    }

    /// Adds fetched records.
    pub fn add(&mut self, fetched: impl Iterator<Item = (TopicPartition, Fetched)>) {
        self.fetched.extend(fetched);
    }

    pub fn is_empty(&self) -> bool {
        self.fetched.is_empty()
    }

    /// Drops the records of some partitions.
    pub fn drop_of(&mut self, is_dropped: impl Fn(&TopicPartition) -> bool) {
        if self.fetched.front().is_some_and(|(at, _)| is_dropped(at)) {
            self.batch = IntoIter::default();
        }
        self.fetched.retain(|(at, _)| !is_dropped(at));
    }

    /// The next message, within these limits but with at least one record. It has no records if it only skips transaction
    /// markers. `None` if everything was sent.
    pub fn next(
        &mut self,
        max_records: usize,
        max_bytes: usize,
    ) -> Result<Option<v1::Records>, ClientError> {
        let max_records = max_records.clamp(1, MAX_MESSAGE_RECORDS);
        let max_bytes = max_bytes.min(self.limit.records_bytes());
        while let Some((at, fetched)) = self.fetched.front_mut() {
            let mut message = v1::Records {
                topic: at.0.to_string(),
                partition: at.1,
                records: Vec::new(),
                next_offset: 0,
                end_offset: fetched.end,
            };
            let mut bytes = 0;
            loop {
                while let Some(record) = self.batch.as_slice().first() {
                    bytes += size(record);
                    let is_full = message.records.len() >= max_records || bytes > max_bytes;
                    if is_full && !message.records.is_empty() {
                        message.next_offset = record.offset;
                        return Ok(Some(message));
                    }
                    message.records.extend(self.batch.next());
                }
                let Some(records) = fetched.take_records(&at.0, DECODED_BYTES) else {
                    break;
                };
                let messages = records?.into_iter().map(|it| self.limit.convert(it));
                self.batch = Vec::from_iter(messages).into_iter();
            }
            message.next_offset = fetched.next_offset();
            let has_moved = fetched.has_moved();
            self.fetched.pop_front();
            if has_moved {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }
}

/// The size of a record in a message, rounded up.
fn size(record: &v1::Record) -> usize {
    let optional = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let headers = record.headers.iter();
    let headers = headers.map(|header| header.key.len() + optional(&header.value) + OVERHEAD_BYTES);
    optional(&record.key) + optional(&record.value) + headers.sum::<usize>() + OVERHEAD_BYTES
}
