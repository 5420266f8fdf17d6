//! Readers that report each answer to the ledger. They fetch by the id of a topic, so they can read while it changes in any way.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_client::{Client, ClientError, Connection, PartitionInfo, TopicInfo};
use dlog_protocol::key_search::{KEY_SEARCH_TAG, KeyFilter, KeySearch, SearchProgress};
use dlog_storage::record::control::EndTxnMarker;
use dlog_storage::record::{Batch, Record, RecordError};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};

use super::{Shared, text};
use crate::ledger::{Answer, Lookup, Observer, Read};
use crate::{Feature, Features};

/// The timestamp with which ListOffsets asks for the log start.
const EARLIEST: i64 = -2;

/// Number of searches for keys after each pass over a partition, and after the last one.
const SEARCHES: (usize, usize) = (2, 6);

/// Reads partitions from their start to their end, again and again, until the work is over.
pub async fn scan(shared: Arc<Shared>, topic: &'static str, features: Features) {
    let attempt = || async {
        let client = shared.connect().await;
        while !shared.is_over() {
            shared.pause(300).await;
            let topic = client.refresh(topic, false).await?;
            for partition in &topic.partitions {
                let reader = Reader::open(&shared, &client, &topic, partition).await?;
                reader.read(shared.below(4) > 0, features, false).await?;
            }
        }
        Ok(())
    };
    shared.retry(attempt).await;
}

/// Reads all partitions up to their high watermarks, and so waits for the end of all transactions. The second pass finds values
/// whose tombstones the first one has missed.
pub async fn scan_last(shared: Arc<Shared>, topic: String, features: Features) {
    let attempt = || async {
        let client = shared.connect().await;
        let topic = client.refresh(&topic, false).await?;
        for is_committed in [false, true] {
            for partition in &topic.partitions {
                let reader = Reader::open(&shared, &client, &topic, partition).await?;
                reader.read(is_committed, features, true).await?;
            }

            tokio::time::sleep(Duration::from_millis(Observer::DELAY_MS)).await;
        }
        Ok(())
    };
    shared.retry(attempt).await;
}

/// A reader of one partition in one leader epoch.
struct Reader<'a> {
    shared: &'a Shared,
    topic: &'a TopicInfo,
    partition: &'a PartitionInfo,
    leader: Arc<Connection>,
}

impl<'a> Reader<'a> {
    async fn open(
        shared: &'a Shared,
        client: &Client,
        topic: &'a TopicInfo,
        partition: &'a PartitionInfo,
    ) -> Result<Self, ClientError> {
        let leader = client.broker(partition.leader).await?;
        Ok(Self {
            shared,
            topic,
            partition,
            leader,
        })
    }

    fn name(&self) -> String {
        format!("{}-{}", self.topic.name, self.partition.index)
    }

    fn report(&self, answer: Answer) {
        let id = (self.topic.id, self.partition.index).into();
        self.shared.ledger.lock().answers.push((id, answer));
    }

    async fn read(
        &self,
        is_committed: bool,
        features: Features,
        is_last: bool,
    ) -> Result<(), ClientError> {
        let (mut next, _) = self.list_offset(EARLIEST).await?;
        let mut times_ms = vec![self.shared.now_ms()];
        let mut keys = vec![Bytes::from_static(b"absent")];
        loop {
            let sent_ms = self.shared.now_ms();
            let data = self.fetch(next, is_committed).await?;
            let (records, end) = unpack(&data, next)
                .unwrap_or_else(|error| panic!("a client received an unreadable record: {error}"));
            times_ms.extend(records.values().map(|it| it.timestamp_ms));
            keys.extend(records.values().filter_map(|it| it.key.clone()));
            self.report(Answer::Read(Read {
                offsets: next..end,
                records,
                is_committed,
                leader_epoch: self.partition.leader_epoch,
                sent_ms,
                filter: None,
            }));
            next = end;
            let may_stop = next >= data.last_stable_offset || self.shared.is_over();
            if next >= data.high_watermark || (may_stop && !is_last) {
                if features.has(Feature::Lookups) {
                    let time_ms = self.shared.one_of(&times_ms) + self.shared.below(2) as i64;
                    self.look_up(time_ms, data.log_start_offset..data.high_watermark)
                        .await?;
                }
                if features.has(Feature::KeyIndex) {
                    let end = if is_committed {
                        data.last_stable_offset
                    } else {
                        data.high_watermark
                    };
                    for _ in 0..if is_last { SEARCHES.1 } else { SEARCHES.0 } {
                        let filter = self.draw_filter(&keys, &times_ms);
                        self.search(filter, 0..end, is_committed).await?;
                    }
                }
                if features.has(Feature::CutOffLookups) {
                    self.search_to_end(self.draw_filter(&keys, &times_ms))
                        .await?;
                }
                return Ok(());
            }
        }
    }

    /// Sends the first search of a key lookup, in which the leader decides where the log ends.
    async fn search_to_end(&self, filter: KeyFilter) -> Result<(), ClientError> {
        let sent_ms = self.shared.now_ms();
        let data = self.send_search(filter, 0..i64::MAX, false).await?;
        self.report(Answer::SearchedEnd {
            high_watermark: data.high_watermark,
            sent_ms,
        });
        let mut ledger = self.shared.ledger.lock();
        ledger.meet(&self.topic.name, Feature::CutOffLookups);
        Ok(())
    }

    async fn send_search(
        &self,
        filter: KeyFilter,
        offsets: Range<i64>,
        is_committed: bool,
    ) -> Result<PartitionData, ClientError> {
        let search = KeySearch {
            filter,
            end_offsets: vec![offsets.end],
        };
        let field = search.encode().expect("the key is short");
        let request = self.fetch_request(offsets.start, is_committed, 1 << 20);
        self.send(&request.with_unknown_tagged_field(KEY_SEARCH_TAG, field))
            .await
    }

    /// Looks up a time. `offsets` comes from the last fetch.
    async fn look_up(&self, time_ms: i64, offsets: Range<i64>) -> Result<(), ClientError> {
        let found = Some(self.list_offset(time_ms).await?).filter(|(offset, _)| *offset >= 0);
        // The request has only the name of the topic. The fetches before and after it prove the id.
        self.fetch(offsets.end, false).await?;
        self.report(Answer::Lookup(Lookup {
            offsets,
            time_ms,
            found,
        }));
        self.shared
            .ledger
            .lock()
            .meet(&self.topic.name, Feature::Lookups);
        Ok(())
    }

    fn draw_filter(&self, keys: &[Bytes], times_ms: &[i64]) -> KeyFilter {
        let shared = self.shared;
        KeyFilter {
            key: keys[shared.below(keys.len() as u64) as usize].clone(),
            is_newest_first: shared.below(2) == 0,
            max_timestamp_ms: shared.one_of(&[i64::MAX, i64::MAX, shared.one_of(times_ms)]),
            max_records: shared.one_of(&[1, 30, 1000, 1000]),
        }
    }

    /// Searches offsets that a fetch has shown to be readable. A search for one record ends with it.
    async fn search(
        &self,
        filter: KeyFilter,
        mut rest: Range<i64>,
        is_committed: bool,
    ) -> Result<(), ClientError> {
        while !rest.is_empty() {
            let sent_ms = self.shared.now_ms();
            let data = self
                .send_search(filter.clone(), rest.clone(), is_committed)
                .await?;
            let progress = SearchProgress::decode(&data.unknown_tagged_fields[&KEY_SEARCH_TAG]);
            let progress = progress.expect("a search describes its progress");
            let (records, _) = unpack(&data, 0)
                .unwrap_or_else(|error| panic!("a search returned an unreadable record: {error}"));
            let (offsets, unsearched) = match &progress.rest {
                left if left.is_empty() => (rest, 0..0),
                left if filter.is_newest_first => (left.end..rest.end, rest.start..left.end),
                left => (rest.start..left.start, left.start..rest.end),
            };
            rest = if filter.max_records == 1 && !records.is_empty() {
                0..0
            } else {
                unsearched
            };
            self.report(Answer::Read(Read {
                offsets,
                records,
                is_committed,
                leader_epoch: self.partition.leader_epoch,
                sent_ms,
                filter: Some(filter.clone()),
            }));
            if progress
                .unindexed_bytes
                .is_some_and(|it| it < progress.log_bytes)
            {
                self.shared
                    .ledger
                    .lock()
                    .meet(&self.topic.name, Feature::KeyIndex);
            }
        }
        Ok(())
    }

    /// Returns an offset and its timestamp.
    async fn list_offset(&self, timestamp: i64) -> Result<(i64, i64), ClientError> {
        let asked = ListOffsetsPartition::default()
            .with_partition_index(self.partition.index)
            .with_current_leader_epoch(self.partition.leader_epoch)
            .with_timestamp(timestamp);
        let asked = ListOffsetsTopic::default()
            .with_name(TopicName(text(&self.topic.name)))
            .with_partitions(vec![asked]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![asked]);
        let answer = self.leader.call(&request, 7).await?;
        let found = answer
            .topics
            .into_iter()
            .flat_map(|it| it.partitions)
            .next();
        let found = found.ok_or_else(|| ClientError::Incomplete { what: self.name() })?;
        ClientError::check(found.error_code, || self.name(), None)?;
        Ok((found.offset, found.timestamp))
    }

    async fn fetch(&self, offset: i64, is_committed: bool) -> Result<PartitionData, ClientError> {
        let max_bytes = self.shared.one_of(&[1, 4_000, 1 << 20, 1 << 20]);
        self.send(&self.fetch_request(offset, is_committed, max_bytes))
            .await
    }

    fn fetch_request(&self, offset: i64, is_committed: bool, max_bytes: i32) -> FetchRequest {
        let asked = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_current_leader_epoch(self.partition.leader_epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let asked = FetchTopic::default()
            .with_topic_id(self.topic.id)
            .with_partitions(vec![asked]);
        FetchRequest::default()
            .with_max_wait_ms(50)
            .with_min_bytes(1)
            .with_max_bytes(max_bytes)
            .with_isolation_level(is_committed.into())
            .with_topics(vec![asked])
    }

    async fn send(&self, request: &FetchRequest) -> Result<PartitionData, ClientError> {
        let answer = self.leader.call(request, 13).await?;
        ClientError::check(answer.error_code, || self.name(), None)?;
        let data = answer
            .responses
            .into_iter()
            .flat_map(|it| it.partitions)
            .next();
        let data = data.ok_or_else(|| ClientError::Incomplete { what: self.name() })?;
        ClientError::check(data.error_code, || self.name(), None)?;
        Ok(data)
    }
}

/// The records that an application gets from an answer, and the next offset. As in Kafka's clients, an aborted transaction lasts
/// from its first offset to the next abort marker of its producer.
fn unpack(data: &PartitionData, from: i64) -> Result<(BTreeMap<i64, Record>, i64), RecordError> {
    let mut bytes = data.records.clone().unwrap_or_default();
    let mut listed = data.aborted_transactions.clone().unwrap_or_default();
    let (mut records, mut next, mut aborting) = (BTreeMap::new(), from, BTreeSet::new());
    while let Some(batch) = Batch::split_first(&mut bytes)? {
        let header = batch.header();
        next = next.max(header.next_offset());
        let begun = listed.extract_if(.., |it| it.first_offset < header.next_offset());
        aborting.extend(begun.map(|it| it.producer_id.0));
        if header.is_transactional() && aborting.contains(&header.producer_id) {
            if EndTxnMarker::from_batch(&batch)?.is_some_and(|it| !it.committed) {
                aborting.remove(&header.producer_id);
            }
        } else if !header.is_control() {
            for record in batch.records()? {
                let record = record?;
                records.insert(record.offset, record);
            }
        }
    }
    Ok((records.split_off(&from), next))
}
