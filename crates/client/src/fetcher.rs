//! Fetches records of any partitions, with at most one open fetch request for each leader.
//!
//! Invariants: a position only moves forward, past whole batches, unless the caller seeks. An answer is used only if it begins at
//! the partition's current position: an answer to a request from before a seek, or from an earlier leader, is dropped. Partitions
//! that were not requested are ignored. Memory is bounded by [`ConsumerConfig::max_bytes`] for each leader plus one decompressed
//! batch.

mod aborted;
pub(crate) mod once;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_storage::record::{Batch, RecordError};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use tokio::task::{JoinError, JoinSet};

use crate::cluster::Client;
use crate::consumer::{ConsumerConfig, Fetched, topic_name};
use crate::error::{ClientError, Result};
pub use once::{FetchAt, FetchResult};

/// A partition of a topic.
pub type TopicPartition = (Arc<str>, i32);

/// A partition, and the offset that was requested from it.
type FetchPosition = (TopicPartition, i64);

/// The answer of a leader to a fetch request.
struct LeaderAnswer {
    leader: String,
    answer: Result<FetchResponse>,
    asked: Vec<FetchPosition>,
}

/// The result of a poll.
#[derive(Debug, Default)]
pub struct Polled {
    /// Answers by partition; some may have no new records.
    pub fetched: Vec<(TopicPartition, Fetched)>,
    /// Partitions that could not be read. The next poll retries those with a retriable error.
    pub failed: Vec<(TopicPartition, ClientError)>,
}

impl Polled {
    /// Whether any partition has records.
    pub fn has_records(&self) -> bool {
        let mut fetched = self.fetched.iter();
        fetched.any(|(_, fetched)| !fetched.batches.is_empty())
    }
}

/// Reads partitions of any topics from their leaders.
pub struct Fetcher {
    client: Client,
    config: ConsumerConfig,
    /// Next offset of each partition.
    next: BTreeMap<TopicPartition, i64>,
    /// The partition that the next fetch names first. Brokers fill an answer in this order, so a fixed order
    /// would starve the last partitions.
    first: Option<TopicPartition>,
    /// Addresses of the leaders that have not answered yet.
    busy: HashSet<String>,
    answers: JoinSet<LeaderAnswer>,
    /// Topics whose metadata must be refreshed, because partitions may have a new leader.
    moved: BTreeSet<Arc<str>>,
}

impl Fetcher {
    /// A fetcher without partitions.
    pub fn new(client: Client, config: ConsumerConfig) -> Self {
        Self {
            client,
            config,
            next: BTreeMap::new(),
            first: None,
            busy: HashSet::new(),
            answers: JoinSet::new(),
            moved: BTreeSet::new(),
        }
    }

    /// Its configuration.
    pub fn config(&self) -> &ConsumerConfig {
        &self.config
    }

    /// Whether it has no partitions.
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// Starts reading a partition at `offset`.
    pub fn read(&mut self, partition: TopicPartition, offset: i64) {
        self.next.insert(partition, offset);
    }

    /// Stops reading a partition.
    pub fn stop(&mut self, partition: &TopicPartition) {
        self.next.remove(partition);
    }

    /// Continues at this offset. Returns whether the fetcher reads the partition.
    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) -> bool {
        let next = self.next.get_mut(partition);
        next.map(|next| *next = offset).is_some()
    }

    /// Next offset of each partition.
    pub fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.next.iter().map(|(partition, next)| (partition, *next))
    }

    /// Fetches from every leader, and returns as soon as one has records. Without records it returns when all leaders have
    /// answered, or when some have and the others exceed [`ConsumerConfig::max_wait`]: the next poll waits for those answers
    /// instead of sending a new request. Dropping the future loses nothing.
    pub async fn poll(&mut self) -> Polled {
        while let Some(topic) = self.moved.first().cloned() {
            // Ignore an error here: the fetch reports it.
            let _ = self.client.refresh(&topic, false).await;
            self.moved.remove(&topic);
        }
        let mut polled = Polled {
            failed: self.ask().await,
            ..Polled::default()
        };
        let mut has_progress = false;
        while !has_progress {
            // A leader that hangs must not delay the next requests to the others.
            let patience = match polled.fetched.is_empty() {
                true => Duration::MAX,
                false => self.config.max_wait,
            };
            let answered = tokio::time::timeout(patience, self.answers.join_next());
            let Ok(Some(answered)) = answered.await else {
                break;
            };
            has_progress |= self.take(answered, &mut polled);
            while let Some(answered) = self.answers.try_join_next() {
                has_progress |= self.take(answered, &mut polled);
            }
        }
        // No await from here on: the positions are already behind the records that the caller is about to get.
        let moved = polled.failed.iter().filter(|(_, e)| e.is_retriable());
        self.moved
            .extend(moved.map(|((topic, _), _)| topic.clone()));
        polled
    }

    /// Sends a fetch to each leader without an open request. Returns the partitions without a leader.
    async fn ask(&mut self) -> Vec<(TopicPartition, ClientError)> {
        // All partitions, beginning with `first` and wrapping around.
        let rotated: Vec<FetchPosition> = match &self.first {
            Some(first) => {
                let (before, after) = (self.next.range(..first), self.next.range(first..));
                let rotated = after.chain(before);
                rotated.map(|(at, next)| (at.clone(), *next)).collect()
            }
            None => {
                let all = self.next.iter();
                all.map(|(at, next)| (at.clone(), *next)).collect()
            }
        };
        self.first = rotated.get(1).map(|(partition, _)| partition.clone());
        let mut shares: HashMap<String, Vec<FetchPosition>> = HashMap::new();
        let mut failed = Vec::new();
        for asked in rotated {
            let (topic, partition) = &asked.0;
            match self.client.leader_address(topic, *partition).await {
                Ok(leader) if self.busy.contains(&leader) => {}
                Ok(leader) => shares.entry(leader).or_default().push(asked),
                Err(error) => failed.push((asked.0, error)),
            }
        }
        let patience = self.client.timeout() + self.config.max_wait;
        for (leader, asked) in shares {
            let request = self.request(&asked);
            let client = self.client.clone();
            self.busy.insert(leader.clone());
            self.answers.spawn(async move {
                // Connect in the task, because connecting to a broker that hangs takes as long as an answer.
                let answer = match client.open(&leader).await {
                    Ok(connection) => client.fetch_on(&connection, &request, patience).await,
                    Err(error) => Err(error),
                };
                LeaderAnswer {
                    leader,
                    answer,
                    asked,
                }
            });
        }
        failed
    }

    fn request(&self, asked: &[FetchPosition]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for ((name, partition), offset) in asked {
            if topics.last().is_none_or(|last| *last.topic.0 != **name) {
                topics.push(FetchTopic::default().with_topic(topic_name(name)));
            }
            let partition = FetchPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(self.config.partition_max_bytes);
            if let Some(topic) = topics.last_mut() {
                topic.partitions.push(partition);
            }
        }
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(i32::try_from(self.config.max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(self.config.max_bytes)
            .with_isolation_level(i8::from(self.config.committed_only))
            .with_session_epoch(-1)
            .with_topics(topics)
    }

    /// Adds an answer to `polled`. Returns whether a position moved.
    fn take(&mut self, answered: Result<LeaderAnswer, JoinError>, polled: &mut Polled) -> bool {
        let Ok(answered) = answered else {
            // The runtime is shutting down, or a task panicked: send all requests again.
            self.answers.abort_all();
            self.busy.clear();
            return false;
        };
        self.busy.remove(&answered.leader);
        let checked = answered.answer.and_then(|answer| {
            let what = || format!("fetch from {}", answered.leader);
            ClientError::check(answer.error_code, what, None)?;
            Ok(answer)
        });
        let answer = match checked {
            Ok(answer) => answer,
            Err(error) => {
                // All requested partitions may have a new leader.
                let topics = answered.asked.iter().map(|((topic, _), _)| topic.clone());
                self.moved.extend(topics);
                let first = answered.asked.into_iter().next();
                polled.failed.extend(first.map(|(at, _)| (at, error)));
                return false;
            }
        };
        let mut has_progress = false;
        for topic in answer.responses {
            for slot in topic.partitions {
                let asked = answered.asked.iter().find(|((name, partition), _)| {
                    *partition == slot.partition_index && **name == *topic.topic.0
                });
                let Some((at, from)) = asked else { continue };
                if self.next.get(at) != Some(from) {
                    continue;
                }
                match fetched(&self.config, &at.0, slot, *from) {
                    Ok(fetched) => {
                        has_progress |= fetched.next > *from;
                        self.next.insert(at.clone(), fetched.next);
                        polled.fetched.push((at.clone(), fetched));
                    }
                    Err(error) => polled.failed.push((at.clone(), error)),
                }
            }
        }
        has_progress
    }
}

/// Splits the answer for a partition into whole batches.
fn fetched(
    config: &ConsumerConfig,
    topic: &str,
    slot: PartitionData,
    from: i64,
) -> Result<Fetched> {
    let partition = slot.partition_index;
    let what = || format!("fetch from {topic}-{partition} at offset {from}");
    let hint = (slot.error_code == ResponseError::OffsetOutOfRange.code())
        .then_some("the records there were deleted, or never written; start from beginning or end");
    let wrong = |source| ClientError::Record {
        topic: topic.to_owned(),
        partition,
        offset: from,
        source,
    };
    if slot.error_code == ResponseError::CorruptMessage.code() {
        // The code counts as retriable because of Produce. In a fetch, it means that no intact copy exists.
        return Err(wrong(RecordError::StoredCorrupt));
    }
    ClientError::check(slot.error_code, what, hint)?;
    let mut bytes: Bytes = slot.records.unwrap_or_default();
    let mut batches = Vec::new();
    let mut next = from;
    loop {
        let split = Batch::split_first(&mut bytes).and_then(|batch| match batch {
            Some(batch) if config.check_crcs => batch.verify_crc().map(|()| Some(batch)),
            batch => Ok(batch),
        });
        let batch = match split {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            // Return the sound batches before the damage. The next fetch begins at the damage and reports it.
            Err(_) if next > from => break,
            Err(error) => return Err(wrong(error)),
        };
        // Brokers may send batches again that were already read.
        if batch.header().next_offset() > next {
            next = batch.header().next_offset();
            batches.push(batch);
        }
    }
    if config.committed_only {
        let aborted = slot.aborted_transactions.unwrap_or_default();
        aborted::drop_aborted(&mut batches, &aborted).map_err(wrong)?;
    }
    Ok(Fetched {
        partition,
        high_watermark: slot.high_watermark,
        end: match slot.last_stable_offset {
            stable @ 0.. if config.committed_only => stable.min(slot.high_watermark),
            _ => slot.high_watermark,
        },
        batches: batches.into(),
        from,
        next,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_that_the_broker_reports_is_an_error_of_the_record() {
        let slot = PartitionData::default().with_error_code(ResponseError::CorruptMessage.code());
        let result = fetched(&ConsumerConfig::default(), "t", slot, 7);
        assert!(
            matches!(&result, Err(error @ ClientError::Record { offset: 7, .. }) if !error.is_retriable()),
            "{result:?}"
        );
    }
}
