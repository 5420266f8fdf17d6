//! A consumer of partitions that the caller chooses, and the lookup of its start offsets.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dlog_env::records::read_records;
use dlog_storage::record::{
    Batch, BatchHeader, DEFAULT_MAX_UNCOMPRESSED_BYTES, Record, RecordError,
};
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, BrokerId, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::BoxFuture;
use crate::cluster::{Client, LEADER_TIMEOUT, RETRY_DELAY};
use crate::connection::Connection;
use crate::error::{ClientError, Result};
use crate::fetcher::Fetcher;

/// The timestamp with which ListOffsets asks for the first offset on the disk of the leader.
const EARLIEST_LOCAL: i64 = -4;

/// Offsets by partition.
pub(crate) type Offsets = BTreeMap<i32, i64>;
/// Connections to the leaders, by address, each with the partitions to request from it.
type Shares<T> = HashMap<String, (Arc<Connection>, Vec<T>)>;

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The first record.
    Beginning,
    /// The offset after the last record.
    End,
    /// This offset.
    Offset(i64),
    /// This number of records before the end, or the first record if there are fewer.
    Last(i64),
    /// The first record with this timestamp or a later one, in Unix ms; the end if there is none.
    Timestamp(i64),
}

/// How a consumer fetches.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// Size limit of one answer, in bytes.
    pub max_bytes: i32,
    /// Size limit of one partition in an answer, in bytes. It leaves room for other partitions.
    pub partition_max_bytes: i32,
    /// Longest time that a broker waits for records before it answers.
    pub max_wait: Duration,
    /// Whether checksums are verified.
    pub check_crcs: bool,
    /// Whether records of open and aborted transactions are left out.
    pub committed_only: bool,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            max_bytes: 32 << 20,
            partition_max_bytes: 4 << 20,
            max_wait: Duration::from_millis(500),
            check_crcs: true,
            committed_only: false,
        }
    }
}

/// Records fetched from one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// Partition.
    pub partition: i32,
    /// Records before this offset are committed.
    pub high_watermark: i64,
    /// The offset up to which this consumer can read now: the high watermark, or the last stable offset if it reads only
    /// committed records.
    pub end: i64,
    /// Whole batches; the first may begin before the offset asked for.
    pub batches: VecDeque<Batch>,
    pub(crate) from: i64,
    pub(crate) next: i64,
}

impl Fetched {
    /// Start offset of the next fetch.
    pub fn next_offset(&self) -> i64 {
        self.next
    }

    /// Number of offsets that the position moved by.
    pub fn moved_by(&self) -> u64 {
        u64::try_from(self.next - self.from).unwrap_or(0)
    }

    /// Whether the position moved. Transaction markers move it without giving records.
    pub fn has_moved(&self) -> bool {
        self.next > self.from
    }

    /// Takes out the next records of the first batch, up to the one that reaches `max_bytes` in memory. Unlike
    /// [`records`](Self::records), this never holds a whole decompressed batch. It is for servers, and must not run in a `LocalSet`.
    ///
    /// # Errors
    /// A batch that cannot be read.
    pub fn take_records(&mut self, topic: &str, max_bytes: usize) -> Option<Result<Vec<Record>>> {
        let batch = self.batches.pop_front()?;
        let (mut records, mut size_bytes) = (Vec::new(), 0);
        if batch.header().is_control() {
            return Some(Ok(records));
        }
        let read = read_records(&batch, DEFAULT_MAX_UNCOMPRESSED_BYTES, |reader| {
            reader.skip_before(self.from)?;
            while let Some(record) = reader.next_record()? {
                if size_bytes >= max_bytes.max(1) {
                    return Ok(Some(record.offset));
                }
                records.push(record.to_record(DEFAULT_MAX_UNCOMPRESSED_BYTES)?);
                size_bytes += record.owned_bytes();
            }
            Ok(None)
        });
        match read {
            Ok(Some(next_offset)) => {
                self.from = next_offset;
                self.batches.push_front(batch);
            }
            Ok(None) => {}
            Err(source) => {
                return Some(Err(ClientError::Record {
                    topic: topic.to_owned(),
                    partition: self.partition,
                    offset: batch.header().base_offset,
                    source,
                }));
            }
        }
        Some(Ok(records))
    }

    /// The records from the requested offset on. Each is decoded when the iterator reaches it.
    ///
    /// # Errors
    /// A batch that cannot be read gives an error as the last item.
    pub fn records(&self, topic: &str) -> impl Iterator<Item = Result<Record>> {
        let wrong = |cause, header: &BatchHeader| ClientError::Record {
            topic: topic.to_owned(),
            partition: self.partition,
            offset: header.base_offset,
            source: RecordError::Undecodable {
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                cause: Box::new(cause),
            },
        };
        let batches = self.batches.iter();
        let mut failed = false;
        batches
            .filter(|batch| !batch.header().is_control())
            .flat_map(move |batch| {
                let header = batch.header();
                let (records, error) = match batch.records() {
                    Ok(records) => (Some(records), None),
                    Err(error) => (None, Some(Err(wrong(error, header)))),
                };
                let records = records.into_iter().flatten();
                records
                    .map(move |record| record.map_err(|error| wrong(error, header)))
                    .chain(error)
            })
            .filter(|record| {
                let before = |record: &Record| record.offset < self.from;
                !record.as_ref().is_ok_and(before)
            })
            .take_while(move |record| !std::mem::replace(&mut failed, record.is_err()))
    }
}

/// A consumer of partitions of one topic.
pub struct Consumer {
    client: Client,
    topic: Arc<str>,
    fetcher: Fetcher,
}

impl Consumer {
    /// A consumer of `partitions` (empty: all) from `position` on.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn new(
        client: Client,
        topic: &str,
        partitions: &[i32],
        position: Position,
        config: ConsumerConfig,
    ) -> Result<Self> {
        // A topic that was just created may not have leaders yet.
        let info = client.await_topic(topic, false, Duration::ZERO).await?;
        let wanted = info.choose(partitions)?;
        let committed = config.committed_only;
        let topic: Arc<str> = topic.into();
        let next = client.offsets(&topic, &wanted, position, committed).await?;
        let mut fetcher = Fetcher::new(client.clone(), config);
        for (partition, offset) in next {
            fetcher.read((topic.clone(), partition), offset);
        }
        Ok(Self {
            client,
            topic,
            fetcher,
        })
    }

    /// Next offset of each partition.
    pub fn positions(&self) -> impl Iterator<Item = (i32, i64)> {
        let positions = self.fetcher.positions();
        positions.map(|((_, partition), offset)| (*partition, offset))
    }

    /// Stops reading a partition.
    pub fn drop_partition(&mut self, partition: i32) {
        self.fetcher.stop(&(self.topic.clone(), partition));
    }

    /// Looks up the offsets that a position stands for at the moment, for all partitions that are read.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn find(&self, position: Position) -> Result<BTreeMap<i32, i64>> {
        let partitions: Vec<i32> = self.positions().map(|(partition, _)| partition).collect();
        let committed = self.fetcher.config().committed_only;
        self.client
            .offsets(&self.topic, &partitions, position, committed)
            .await
    }

    /// Continues at these offsets.
    pub fn seek(&mut self, offsets: &BTreeMap<i32, i64>) {
        for (partition, offset) in offsets {
            self.fetcher
                .seek(&(self.topic.clone(), *partition), *offset);
        }
    }

    /// Fetches from every leader, and returns as soon as one has records. The result is empty if none had records within
    /// [`ConsumerConfig::max_wait`]. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`ClientError`], if no partition has records. After a retriable error the caller may poll again.
    pub async fn poll(&mut self) -> Result<Vec<Fetched>> {
        let polled = self.fetcher.poll().await;
        let has_records = polled.has_records();
        // One broken partition must not stop reading of all others.
        match polled.failed.into_iter().next() {
            Some((_, error)) if !has_records => Err(error),
            _ => Ok(polled
                .fetched
                .into_iter()
                .map(|(_, fetched)| fetched)
                .collect()),
        }
    }
}

pub(crate) fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Client {
    /// Looks up the offsets that a position stands for at the moment, by partition. With `committed`, the end
    /// is the last stable offset: the first offset of an open transaction, if there is one.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn offsets(
        &self,
        topic: &str,
        partitions: &[i32],
        position: Position,
        committed: bool,
    ) -> Result<BTreeMap<i32, i64>> {
        let timestamp = match position {
            Position::Offset(offset) => {
                let mut offsets = BTreeMap::new();
                offsets.extend(partitions.iter().map(|index| (*index, offset)));
                return Ok(offsets);
            }
            Position::Last(count) => {
                return self.last_records(topic, partitions, count, committed).await;
            }
            Position::Beginning => -2,
            Position::End => -1,
            Position::Timestamp(ms) => ms.max(0),
        };
        // A partition without such a late record starts at its end. The end is requested first, so that records written between
        // the two requests are not skipped.
        let ends = match position {
            Position::Timestamp(_) => self.list_offsets(topic, partitions, -1, committed).await?,
            _ => Offsets::new(),
        };
        let found = self.list_offsets(topic, partitions, timestamp, committed);
        let mut offsets = found.await?;
        for (partition, offset) in &mut offsets {
            if *offset < 0 {
                *offset = ends.get(partition).copied().unwrap_or(0);
            }
        }
        Ok(offsets)
    }

    /// As [`Client::offsets`], but leaves out partitions whose leader does not answer, so that an offline partition does not hide
    /// the others. The second value is the first error.
    pub async fn known_offsets(
        &self,
        topic: &str,
        partitions: &[i32],
        position: Position,
        committed: bool,
    ) -> (BTreeMap<i32, i64>, Option<ClientError>) {
        if let Position::Last(count) = position {
            return self.known_last(topic, partitions, count, committed).await;
        }
        let patience = self.timeout().min(LEADER_TIMEOUT);
        let ask = async |partitions: &[i32]| {
            let asked = self.offsets(topic, partitions, position, committed);
            let answer = dlog_env::transfer::timeout(patience, asked).await;
            answer.unwrap_or_else(|_| {
                Err(ClientError::Timeout {
                    address: format!("a leader of {topic}"),
                    api: ApiKey::ListOffsets,
                    timeout_ms: patience.as_millis() as u64,
                })
            })
        };
        match ask(partitions).await {
            Ok(offsets) => return (offsets, None),
            Err(error) if partitions.len() < 2 => return (BTreeMap::new(), Some(error)),
            Err(_) => {}
        }
        let (mut known, mut failed) = (BTreeMap::new(), None);
        let each = partitions
            .iter()
            .map(|partition| ask(std::slice::from_ref(partition)));
        for answer in join_all(each).await {
            match answer {
                Ok(offsets) => known.extend(offsets),
                Err(error) => drop(failed.get_or_insert(error)),
            }
        }
        (known, failed)
    }

    /// Whether a record is in tiered storage. A broker may send nothing while it downloads such a record, so an empty answer does
    /// not mean that there is none. While the leader cannot tell, the result is `true`.
    pub async fn may_be_offloaded(&self, topic: &str, partition: i32, offset: i64) -> bool {
        match self
            .list_offsets(topic, &[partition], EARLIEST_LOCAL, false)
            .await
        {
            Ok(starts) => starts.values().any(|start| offset < *start),
            Err(error) => error.is_retriable(),
        }
    }

    /// Requests offsets from the leaders. Repeats the request, for at most [`Client::timeout`], while a broker answers that it
    /// does not lead the partition: the leader may have just changed.
    pub(crate) fn list_offsets<'a>(
        &'a self,
        topic: &'a str,
        partitions: &'a [i32],
        timestamp: i64,
        committed: bool,
    ) -> BoxFuture<'a, Result<Offsets>> {
        Box::pin(async move {
            let began = Instant::now();
            loop {
                let listed = self.ask_offsets(topic, partitions, timestamp, committed);
                match listed.await {
                    Err(error)
                        if error.response_error() == Some(ResponseError::NotLeaderOrFollower)
                            && began.elapsed() < self.timeout() =>
                    {
                        tokio::time::sleep(RETRY_DELAY).await;
                        self.refresh(topic, false).await?;
                    }
                    listed => return listed,
                }
            }
        })
    }

    /// Sends one ListOffsets request to each leader.
    async fn ask_offsets(
        &self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
        committed: bool,
    ) -> Result<Offsets> {
        let mut shares: Shares<i32> = HashMap::new();
        for &partition in partitions {
            let connection = self.leader(topic, partition).await?;
            let share = shares
                .entry(connection.address().to_owned())
                .or_insert_with(|| (connection, Vec::new()));
            share.1.push(partition);
        }
        let mut offsets = Offsets::new();
        for (connection, share) in shares.into_values() {
            let asked = share.iter().map(|partition| {
                ListOffsetsPartition::default()
                    .with_partition_index(*partition)
                    .with_current_leader_epoch(-1)
                    .with_timestamp(timestamp)
            });
            let asked = ListOffsetsTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(asked.collect());
            let request = ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_isolation_level(i8::from(committed))
                .with_topics(vec![asked]);
            let version = if timestamp == EARLIEST_LOCAL { 8 } else { 7 };
            let answer = connection.call(&request, version).await?;
            for slot in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                let what = || format!("offsets of {topic}-{}", slot.partition_index);
                ClientError::check(slot.error_code, what, None)?;
                offsets.insert(slot.partition_index, slot.offset);
            }
        }
        offsets.retain(|partition, _| partitions.contains(partition));
        if offsets.len() < partitions.len() {
            return Err(ClientError::Incomplete {
                what: format!("offsets of {topic}"),
            });
        }
        Ok(offsets)
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::{BatchBuilder, Compression};

    use super::*;

    #[tokio::test]
    async fn a_batch_is_taken_in_pages_from_the_requested_offset_on() {
        let mut builder = BatchBuilder::new().compression(Compression::Lz4, None);
        (0..7).for_each(|_| builder.push(0, None, Some(&[0; 1000]), &[]).unwrap());
        let mut fetched = Fetched {
            partition: 0,
            high_watermark: 7,
            end: 7,
            batches: [Batch::from_bytes(builder.build().unwrap()).unwrap()].into(),
            from: 2,
            next: 7,
        };
        let pages = std::iter::from_fn(|| fetched.take_records("t", 2000));
        let offsets = pages.map(|page| Vec::from_iter(page.unwrap().iter().map(|it| it.offset)));
        assert_eq!(Vec::from_iter(offsets), [vec![2, 3], vec![4, 5], vec![6]]);
        assert!(fetched.has_moved());
    }
}
