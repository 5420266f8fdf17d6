//! The acquired records in the answer to a share fetch, and their acknowledgements.
//!
//! An answer has batches and ranges of acquired offsets. A batch can have records outside the ranges, and a range can have offsets
//! without a record.
//!
//! Invariant: each acquired offset gets exactly one acknowledgement. An offset counts as a gap only if no damaged batch can hold
//! its record.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::records::read_records;
use dlog_storage::record::{Batch, DEFAULT_MAX_UNCOMPRESSED_BYTES, Record, RecordError};
use kafka_protocol::messages::ShareFetchResponse;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use uuid::Uuid;

use super::record_lock::{AcknowledgementQueue, LockedRange, RecordLock};
use super::{NamedPartitions, PartitionId};
use crate::error::ClientError;

/// The acknowledge type of an offset without a record.
const GAP: i8 = 0;

/// The outcome of a delivery. The numbers are Kafka's acknowledge types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledgement {
    /// The record is processed.
    Accept = 1,
    /// The group delivers the record again, unless it has reached the delivery limit.
    Release = 2,
    /// The record cannot be processed. The group does not deliver it again.
    Reject = 3,
}

/// A record that is locked for this member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// Topic.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: i32,
    /// The record.
    pub record: Record,
    /// Number of its deliveries, including this one.
    pub delivery_count: i16,
}

/// The answer of one leader.
#[derive(Debug, Default)]
pub struct Deliveries {
    records: Vec<Delivery>,
    pub(super) errors: Vec<ClientError>,
    /// The address of the leader.
    pub(super) leader: String,
    /// The number of the session that has acquired the records.
    pub(super) session_number: u64,
    lock_duration: Duration,
    /// All acquired offsets. Those of a partition are in ascending order.
    spans: Vec<Span>,
    /// The acquired offsets that are not in `spans` yet.
    encoded: VecDeque<Encoded>,
}

/// Acquired offsets of one partition, and the batches that contain their records.
#[derive(Debug)]
struct Encoded {
    of: PartitionId,
    topic: Arc<str>,
    batches: Bytes,
    /// Disjoint, and in ascending order.
    ranges: Vec<AcquiredRecords>,
}

impl Encoded {
    /// Removes and returns the offsets from `offset` on. `batches` begins with the batch that contains it.
    fn split_off(&mut self, offset: i64, batches: Bytes) -> Self {
        let index = self.ranges.partition_point(|it| it.last_offset < offset);
        let mut ranges = self.ranges.split_off(index);
        if let Some(range) = ranges.first_mut()
            && range.first_offset < offset
        {
            self.ranges.push(range.clone().with_last_offset(offset - 1));
            range.first_offset = offset;
        }
        Self {
            of: self.of,
            topic: self.topic.clone(),
            batches,
            ranges,
        }
    }
}

/// Consecutive acquired offsets.
#[derive(Debug)]
struct Span {
    of: PartitionId,
    offsets: RangeInclusive<i64>,
    content: Content,
}

#[derive(Clone, Copy, Debug)]
enum Content {
    /// The record with this index in [`Deliveries::records`].
    Record(usize),
    Gap,
    Damaged,
}

impl Deliveries {
    /// The records. Those of a partition are in the order of their offsets; a later answer can have lower offsets.
    pub fn records(&self) -> &[Delivery] {
        &self.records
    }

    /// Takes out the errors that a retry cannot remove, such as a missing right or a damaged batch. The acknowledgement releases
    /// the records of a damaged batch.
    pub fn take_errors(&mut self) -> Vec<ClientError> {
        std::mem::take(&mut self.errors)
    }

    /// Decodes the next records of a consumer that [decodes in pages](super::ShareConsumerConfig::decodes_in_pages), up to the one
    /// that reaches `max_bytes` in memory. Each page is acknowledged on its own. Batches are decoded as a stream, within the memory
    /// budget of the process, so this must not run in a `LocalSet`.
    pub fn next_page(&mut self, max_bytes: usize) -> Option<Self> {
        let encoded = self.encoded.pop_front()?;
        let mut page = Self {
            leader: self.leader.clone(),
            session_number: self.session_number,
            lock_duration: self.lock_duration,
            ..Self::default()
        };
        if let Some(rest) = page.decode(encoded, Some(max_bytes)) {
            self.encoded.push_front(rest);
        }
        Some(page)
    }

    pub(super) fn decode_all(&mut self) {
        while let Some(encoded) = self.encoded.pop_front() {
            self.decode(encoded, None);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.encoded.is_empty()
    }

    /// Adds an answer, without decoding it. Partitions that were not requested are ignored.
    pub(super) fn read(&mut self, answer: ShareFetchResponse, asked: &NamedPartitions) {
        let lock_ms = u64::try_from(answer.acquisition_lock_timeout_ms).unwrap_or(0);
        self.lock_duration = Duration::from_millis(lock_ms);
        for topic in answer.responses {
            for slot in topic.partitions {
                let of = (topic.topic_id, slot.partition_index);
                if let Some(name) = asked.get(&of) {
                    self.read_partition(of, name, slot);
                }
            }
        }
    }

    fn read_partition(&mut self, of: PartitionId, topic: &Arc<str>, slot: PartitionData) {
        let what = || format!("share fetch from {topic}-{}", of.1);
        let checked = ClientError::check(slot.error_code, what, slot.error_message.as_deref());
        if let Err(error) = checked {
            return self.errors.push(error);
        }
        let ranges = disjoint(slot.acquired_records);
        if !ranges.is_empty() {
            self.encoded.push_back(Encoded {
                of,
                topic: topic.clone(),
                batches: slot.records.unwrap_or_default(),
                ranges,
            });
        }
    }

    /// Adds the records of a partition. Returns those that do not fit into a page of `page_bytes`.
    fn decode(&mut self, mut encoded: Encoded, page_bytes: Option<usize>) -> Option<Encoded> {
        let mut decoded = Decoded::new(encoded.batches.clone(), &encoded.ranges, page_bytes);
        let rest = decoded.next_page.take();
        let rest = rest.map(|(offset, batches)| encoded.split_off(offset, batches));
        let Encoded {
            of, topic, ranges, ..
        } = encoded;
        if let Some((offset, source)) = decoded.error.take() {
            self.errors.push(ClientError::Record {
                topic: topic.to_string(),
                partition: of.1,
                offset,
                source,
            });
        }
        let mut records = std::mem::take(&mut decoded.records).into_iter().peekable();
        for range in ranges {
            let mut next = range.first_offset;
            while let Some((offset, record)) = records.next_if(|it| it.0 <= range.last_offset) {
                self.add_without_records(of, next..=offset - 1, &decoded);
                self.spans.push(Span {
                    of,
                    offsets: offset..=offset,
                    content: Content::Record(self.records.len()),
                });
                self.records.push(Delivery {
                    topic: topic.clone(),
                    partition: of.1,
                    record,
                    delivery_count: range.delivery_count,
                });
                next = offset + 1;
            }
            self.add_without_records(of, next..=range.last_offset, &decoded);
        }
        rest
    }

    fn add_without_records(
        &mut self,
        of: PartitionId,
        offsets: RangeInclusive<i64>,
        all: &Decoded,
    ) {
        if offsets.is_empty() {
            return;
        }
        let overlaps =
            |it: &RangeInclusive<i64>| it.start() <= offsets.end() && offsets.start() <= it.end();
        let content = if all.damaged.iter().any(overlaps) {
            Content::Damaged
        } else {
            Content::Gap
        };
        self.spans.push(Span {
            of,
            offsets,
            content,
        });
    }

    /// See [`ShareConsumer::split`](super::ShareConsumer::split).
    pub(super) fn split(self, queue: &Arc<AcknowledgementQueue>) -> Vec<(Delivery, RecordLock)> {
        let mut locks = Vec::with_capacity(self.records.len());
        for span in self.spans {
            let range = LockedRange {
                session_number: self.session_number,
                partition: span.of,
                offsets: span.offsets.into_inner(),
            };
            match span.content {
                Content::Record(_) => locks.push(RecordLock::new(queue, range, self.lock_duration)),
                // After a failure the group delivers these offsets again.
                Content::Gap => drop(queue.submit(range, GAP, None)),
                Content::Damaged => drop(queue.submit(range, Acknowledgement::Release as i8, None)),
            }
        }
        self.records.into_iter().zip(locks).collect()
    }

    /// The acknowledgements of all acquired offsets. Neighbours of one type share a batch.
    pub(super) fn acknowledgements(
        &self,
        outcome: impl Fn(usize) -> Acknowledgement,
    ) -> Vec<AcknowledgeTopic> {
        let mut topics: BTreeMap<Uuid, BTreeMap<i32, Vec<AcknowledgementBatch>>> = BTreeMap::new();
        for span in &self.spans {
            let kind = match span.content {
                Content::Record(index) => outcome(index) as i8,
                Content::Gap => GAP,
                Content::Damaged => Acknowledgement::Release as i8,
            };
            let (first, last) = span.offsets.clone().into_inner();
            let topic = topics.entry(span.of.0).or_default();
            let batches = topic.entry(span.of.1).or_default();
            match batches.last_mut() {
                Some(it) if it.last_offset + 1 == first && it.acknowledge_types == [kind] => {
                    it.last_offset = last;
                }
                _ => batches.push(
                    AcknowledgementBatch::default()
                        .with_first_offset(first)
                        .with_last_offset(last)
                        .with_acknowledge_types(vec![kind]),
                ),
            }
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            let partitions = partitions.into_iter().map(|(index, batches)| {
                AcknowledgePartition::default()
                    .with_partition_index(index)
                    .with_acknowledgement_batches(batches)
            });
            AcknowledgeTopic::default()
                .with_topic_id(id)
                .with_partitions(partitions.collect())
        });
        topics.collect()
    }
}

/// Sorts the ranges, and drops those that are invalid or overlap an earlier one. All offsets are then in `0..i64::MAX`.
fn disjoint(mut ranges: Vec<AcquiredRecords>) -> Vec<AcquiredRecords> {
    ranges.sort_by_key(|range| range.first_offset);
    let mut next = 0;
    ranges.retain(|range| {
        let is_valid = next <= range.first_offset
            && (range.first_offset..i64::MAX).contains(&range.last_offset);
        if is_valid {
            next = range.last_offset + 1;
        }
        is_valid
    });
    ranges
}

/// The batches of one partition in an answer.
#[derive(Default)]
struct Decoded {
    /// The acquired records, by offset.
    records: BTreeMap<i64, Record>,
    /// The offsets of batches that cannot be read.
    damaged: Vec<RangeInclusive<i64>>,
    /// The first damage, with its offset.
    error: Option<(i64, RecordError)>,
    /// The memory of the records of a page.
    size_bytes: usize,
    /// The first offset of the next page, and the batches from its own on.
    next_page: Option<(i64, Bytes)>,
}

impl Decoded {
    fn new(mut bytes: Bytes, ranges: &[AcquiredRecords], page_bytes: Option<usize>) -> Self {
        let mut decoded = Self::default();
        let mut next = ranges.first().map_or(0, |range| range.first_offset);
        while !bytes.is_empty() && decoded.next_page.is_none() {
            let remaining = bytes.clone();
            let batch = Batch::split_first(&mut bytes).unwrap_or_else(|error| {
                decoded.error.get_or_insert((next, error));
                None
            });
            let Some(batch) = batch else {
                decoded.damaged.push(next..=i64::MAX);
                break;
            };
            let header = batch.header();
            next = header.next_offset();
            match decoded.add(&batch, ranges, page_bytes) {
                Ok(surplus) => decoded.next_page = surplus.map(|offset| (offset, remaining)),
                Err(error) => {
                    let last = next.saturating_sub(1);
                    decoded.damaged.push(header.base_offset..=last);
                    decoded.error.get_or_insert((header.base_offset, error));
                }
            }
        }
        decoded
    }

    /// Returns the offset of the first acquired record that does not fit into the page.
    fn add(
        &mut self,
        batch: &Batch,
        ranges: &[AcquiredRecords],
        page_bytes: Option<usize>,
    ) -> Result<Option<i64>, RecordError> {
        batch.verify_crc()?;
        if batch.header().is_control() {
            return Ok(None);
        }
        let is_acquired = |offset| {
            let range = ranges.get(ranges.partition_point(|it| it.last_offset < offset));
            range.is_some_and(|range| range.first_offset <= offset)
        };
        if let Some(page_bytes) = page_bytes {
            return read_records(batch, DEFAULT_MAX_UNCOMPRESSED_BYTES, |reader| {
                while let Some(record) = reader.next_record()? {
                    if !is_acquired(record.offset) {
                        continue;
                    }
                    if self.size_bytes >= page_bytes.max(1) {
                        return Ok(Some(record.offset));
                    }
                    let owned = record.to_record(DEFAULT_MAX_UNCOMPRESSED_BYTES)?;
                    self.size_bytes += record.owned_bytes();
                    self.records.insert(record.offset, owned);
                }
                Ok(None)
            });
        }
        for record in batch.records()? {
            let record = record?;
            if is_acquired(record.offset) {
                self.records.insert(record.offset, record);
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::BatchBuilder;

    use super::*;

    fn batch(base: i64, deltas: &[i32]) -> Vec<u8> {
        let mut builder = BatchBuilder::new().base_offset(base);
        for delta in deltas {
            builder.push_at(*delta, 0, None, Some(b"v"), &[]).unwrap();
        }
        builder.build().unwrap().to_vec()
    }

    fn read(bytes: Vec<u8>, ranges: &[(i64, i64, i16)]) -> Deliveries {
        let mut deliveries = encoded(bytes, ranges);
        deliveries.decode_all();
        deliveries
    }

    fn encoded(bytes: Vec<u8>, ranges: &[(i64, i64, i16)]) -> Deliveries {
        let ranges = ranges.iter().map(|&(first, last, count)| {
            AcquiredRecords::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_delivery_count(count)
        });
        let slot = PartitionData::default()
            .with_records(Some(bytes.into()))
            .with_acquired_records(ranges.collect());
        let mut deliveries = Deliveries::default();
        deliveries.read_partition((Uuid::nil(), 0), &"t".into(), slot);
        deliveries
    }

    /// First offset, last offset and type of each batch, if all records are accepted.
    fn accepted(deliveries: &Deliveries) -> Vec<(i64, i64, i8)> {
        let topics = deliveries.acknowledgements(|_| Acknowledgement::Accept);
        let batches = topics[0].partitions[0].acknowledgement_batches.iter();
        batches
            .map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0]))
            .collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_other_acquired_offsets_are_gaps() {
        let bytes = [batch(10, &[0, 1, 2, 5, 6]), batch(30, &[0, 1])].concat();
        let deliveries = read(bytes, &[(31, 1_000_000_000, 1), (11, 15, 3)]);
        let records = deliveries.records().iter();
        let records: Vec<_> = records
            .map(|it| (it.record.offset, it.delivery_count))
            .collect();
        assert_eq!(records, [(11, 3), (12, 3), (15, 3), (31, 1)]);
        let expected = [
            (11, 12, 1),
            (13, 14, GAP),
            (15, 15, 1),
            (31, 31, 1),
            (32, 1_000_000_000, GAP),
        ];
        assert_eq!(accepted(&deliveries), expected);
    }

    #[test]
    fn the_offsets_of_damaged_and_cut_batches_are_released() {
        let (mut damaged, mut cut) = (batch(0, &[0, 1]), batch(4, &[0, 1]));
        *damaged.last_mut().unwrap() ^= 1;
        cut.pop();
        let mut deliveries = read([damaged, batch(2, &[0, 1]), cut].concat(), &[(0, 5, 1)]);
        assert_eq!(accepted(&deliveries), [(0, 1, 2), (2, 3, 1), (4, 5, 2)]);
        let errors = deliveries.take_errors();
        assert!(matches!(
            errors[..],
            [ClientError::Record { offset: 0, .. }]
        ));
    }

    #[test]
    fn pages_stop_at_their_size_and_acknowledge_each_offset_once() {
        let mut damaged = batch(20, &[0]);
        *damaged.last_mut().unwrap() ^= 1;
        let bytes = [batch(10, &[0, 1, 2, 5, 6]), damaged, batch(30, &[0, 1])].concat();
        let mut deliveries = encoded(bytes, &[(11, 15, 3), (20, 20, 1), (31, 40, 1)]);
        assert!(deliveries.records().is_empty());
        let pages = std::iter::from_fn(|| deliveries.next_page(1));
        let expected = [
            vec![(11, 11, 1)],
            vec![(12, 12, 1), (13, 14, GAP)],
            vec![(15, 15, 1), (20, 20, 2)],
            vec![(31, 31, 1), (32, 40, GAP)],
        ];
        assert_eq!(Vec::from_iter(pages.map(|it| accepted(&it))), expected);
    }

    #[test]
    fn invalid_ranges_are_ignored() {
        let ranges = [
            (-5, 0, 1),
            (1, 0, 1),
            (1, 1, 1),
            (1, 2, 1),
            (2, i64::MAX, 1),
        ];
        assert_eq!(accepted(&read(batch(0, &[0, 1, 2]), &ranges)), [(1, 1, 1)]);
    }
}
