//! Looks up the committed records of a key in all partitions of a topic. Only dlog's brokers support this.
//!
//! Within a partition, the offset decides which record is the later one. Between partitions, the timestamp does.
//!
//! This module serves dlog's own commands and ports, and may change in any release.

mod cursor;
mod merge;
mod round;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use dlog_protocol::key_search::KeyFilter;
use dlog_storage::record::{Batch, Record};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::{Client, TopicInfo};
use crate::error::{ClientError, Result};
pub use merge::Removals;
use merge::{Delivered, Merge, Next, Partition};
pub use round::{SearchResult, Searched, search_once};

/// A page ends after the record that exceeds this size, in bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// The least number of records that a search asks of each partition for a history.
const MIN_SEARCH_RECORDS: usize = 16;

/// The pause before a partition is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A larger partition count in a response is not believed.
const MAX_PARTITIONS: i32 = 1 << 20;

const UNSUPPORTED: &str = "its leader does not support key lookups, which need dlog 0.4.0 or later";

/// The records that a lookup returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyQuery {
    /// The key.
    pub key: Bytes,
    /// Whether it returns all records, oldest first, instead of the latest one.
    pub is_history: bool,
    /// Records with a later timestamp are ignored.
    pub at_ms: Option<i64>,
}

/// The limits of one page.
#[derive(Clone, Copy, Debug)]
pub struct PageLimits {
    /// The number of records.
    pub records: usize,
    /// No search begins after this time, once a partition has responded.
    pub time: Duration,
    /// The time after which a partition that keeps failing is given up.
    pub patience: Duration,
}

impl PageLimits {
    /// The most records in a response of the gRPC or REST API.
    const MAX_API_RECORDS: usize = 1000;

    /// The limits of a response of the gRPC or REST API. 0 stands for the most records.
    pub fn for_api(records: usize) -> Self {
        Self {
            records: match records {
                0 => Self::MAX_API_RECORDS,
                _ => records.min(Self::MAX_API_RECORDS),
            },
            time: Duration::from_secs(5),
            patience: Duration::from_secs(3),
        }
    }
}

/// A record of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its partition.
    pub partition: i32,
    /// The record.
    pub record: Record,
    /// A batch with only this record.
    pub batch: Batch,
}

/// Offsets that a lookup has not searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsearched {
    /// Their partition.
    pub partition: i32,
    /// `None` stands for the whole partition.
    pub offsets: Option<Range<i64>>,
    /// The reason why the lookup has given up on them; `None` if a later page continues with them.
    pub failure: Option<String>,
}

/// The state of the key index in the partitions that have responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexState {
    /// The topic has no key index.
    Off,
    /// The index covers this percentage of the records on the disks, from 0 to 99.
    Building(u8),
    /// The index covers all but the most recent records.
    Ready,
}

impl IndexState {
    /// The percentage of the records that the index covers; `None` without an index.
    pub fn percent(self) -> Option<u8> {
        match self {
            Self::Off => None,
            Self::Building(percent) => Some(percent),
            Self::Ready => Some(100),
        }
    }

    /// The state of some partitions, from the size of each log and of its unindexed part. `None` without partitions.
    pub fn of(sizes: impl IntoIterator<Item = (i64, Option<i64>)>) -> Option<Self> {
        let add = |a: (i64, Option<i64>), b: (i64, Option<i64>)| {
            (
                a.0.saturating_add(b.0),
                a.1.zip(b.1).map(|(a, b)| a.saturating_add(b)),
            )
        };
        Some(match sizes.into_iter().reduce(add)? {
            (_, None) => Self::Off,
            (_, Some(0)) => Self::Ready,
            (all, Some(rest)) => {
                Self::Building(((1.0 - rest as f64 / all.max(1) as f64) * 100.0).min(99.0) as u8)
            }
        })
    }
}

/// See the [module](self).
#[derive(Debug)]
pub struct KeyLookup {
    topic: String,
    topic_id: Uuid,
    query: KeyQuery,
    merge: Merge,
    /// The number of partitions, while the lookup is to include further ones: it covers all, and has delivered nothing.
    partition_count: Option<i32>,
    is_finished: bool,
    has_met_failure: bool,
    has_open_transaction: bool,
    /// The time at which the searches of a partition began to fail.
    failing_since: BTreeMap<i32, Instant>,
    /// The size of each partition that has responded, and of its unindexed part.
    sizes: BTreeMap<i32, (i64, Option<i64>)>,
    read_bytes: u64,
}

impl KeyLookup {
    /// A lookup in these partitions, or in all if none is named. Leaders report the partitions that the metadata lacks.
    ///
    /// # Errors
    /// If a partition does not exist.
    pub fn new(topic: &TopicInfo, partitions: &[i32], query: KeyQuery) -> Result<Self> {
        Ok(Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            merge: Merge {
                is_newest_first: !query.is_history,
                partitions: topic
                    .choose(partitions)?
                    .into_iter()
                    .map(Partition::new)
                    .collect(),
                removals: Removals::default(),
                latest: None,
            },
            query,
            partition_count: i32::try_from(topic.partitions.len())
                .ok()
                .filter(|_| partitions.is_empty()),
            is_finished: false,
            has_met_failure: false,
            has_open_transaction: false,
            failing_since: BTreeMap::new(),
            sizes: BTreeMap::new(),
            read_bytes: 0,
        })
    }

    /// Continues at the [cursor](Self::cursor) of an earlier lookup, and tries its failed partitions again. An empty one is ignored.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if the cursor belongs to another query or topic.
    pub fn resume(&mut self, cursor: &str) -> Result<()> {
        if cursor.is_empty() {
            return Ok(());
        }
        self.partition_count = None;
        let merge = cursor::decode(cursor, self.checksum(), self.merge.is_newest_first);
        let is_valid = |merge: &Merge| {
            merge
                .partitions
                .iter()
                .all(|it| self.merge.find(it.index).is_some())
        };
        let message = "the cursor belongs to another lookup, or its topic was created again: repeat the lookup without a cursor";
        self.merge = merge
            .filter(is_valid)
            .ok_or_else(|| ClientError::Usage(message.to_owned()))?;
        Ok(())
    }

    /// The text with which [`Self::resume`] continues after the last page; `None` if the lookup is finished.
    pub fn cursor(&self) -> Option<String> {
        (!self.is_finished).then(|| cursor::encode(&self.merge, self.checksum()))
    }

    fn checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(self.topic_id.as_bytes());
        hasher.update(&[u8::from(self.query.is_history)]);
        hasher.update(&self.query.at_ms.unwrap_or(i64::MAX).to_be_bytes());
        hasher.update(&self.query.key);
        hasher.finalize()
    }

    /// Whether no further page follows.
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Whether the lookup is finished, and no partition has failed.
    pub fn is_complete(&self) -> bool {
        self.is_finished && self.unsearched().is_empty()
    }

    /// Whether a search has failed, even if a later attempt has succeeded.
    pub fn has_met_failure(&self) -> bool {
        self.has_met_failure
    }

    /// Whether an open transaction has hidden the end of a partition.
    pub fn has_open_transaction(&self) -> bool {
        self.has_open_transaction
    }

    /// Whether the lookup is finished, and the latest record is a tombstone.
    pub fn is_deleted(&self) -> bool {
        self.is_finished && self.merge.is_deleted()
    }

    /// The offsets that remain. After the last page, these are the offsets of failed partitions; without any, the result is complete.
    pub fn unsearched(&self) -> Vec<Unsearched> {
        let remaining = self.merge.undelivered().filter(|it| !it.rest.is_empty());
        let wanted = remaining.filter(|it| it.failure.is_some() || !self.is_finished);
        let unsearched = wanted.map(|it| Unsearched {
            partition: it.index,
            offsets: Some(it.rest).filter(|rest| rest.end < i64::MAX),
            failure: it.failure,
        });
        unsearched.collect()
    }

    /// The ways in which older records of the key may have been removed.
    pub fn removals(&self) -> Removals {
        self.merge.removals
    }

    /// The state of the key index; `None` if no partition has responded.
    pub fn index(&self) -> Option<IndexState> {
        IndexState::of(self.sizes.values().copied())
    }

    /// The bytes that the leaders have read for this lookup.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns the next records. A page can be empty although the lookup is not finished: it also ends when a quota pauses the client.
    ///
    /// # Errors
    /// If the caller may not read the topic, or the topic was deleted.
    pub async fn next_page(&mut self, client: &Client, limits: PageLimits) -> Result<Vec<Found>> {
        let (began, mut page, mut page_bytes) = (Instant::now(), Vec::new(), 0);
        let mut has_searched = false;
        while !self.is_finished && page.len() < limits.records && page_bytes < MAX_PAGE_BYTES {
            match self.merge.next() {
                Next::Finished => self.is_finished = true,
                Next::Record(partition, batch) => {
                    self.partition_count = None;
                    page_bytes += batch.bytes().len();
                    let found = self.found(partition, batch)?;
                    self.merge.note_delivered(Delivered {
                        timestamp_ms: found.record.timestamp_ms,
                        partition,
                        is_tombstone: found.record.value.is_none(),
                    });
                    page.push(found);
                    self.is_finished = !self.query.is_history || self.merge.is_finished();
                }
                Next::Search(_)
                    if has_searched
                        && (began.elapsed() >= limits.time
                            || client.current_throttle().is_some()) =>
                {
                    break;
                }
                Next::Search(ranges) => {
                    let records =
                        ((limits.records - page.len()) / ranges.len()).max(MIN_SEARCH_RECORDS);
                    // A leader that does not respond must not use up each page.
                    has_searched |= self
                        .search(client, &ranges, records, limits.patience)
                        .await?;
                }
            }
        }
        Ok(page)
    }

    fn found(&self, partition: i32, batch: Batch) -> Result<Found> {
        let first = batch
            .records()
            .and_then(|mut records| records.next().transpose());
        let first = first.map_err(|source| ClientError::Record {
            topic: self.topic.clone(),
            partition,
            offset: batch.header().base_offset,
            source,
        })?;
        let what = || format!("a record of {}-{partition}", self.topic);
        Ok(Found {
            partition,
            record: first.ok_or_else(|| ClientError::Incomplete { what: what() })?,
            batch,
        })
    }

    /// Returns whether a partition has responded.
    async fn search(
        &mut self,
        client: &Client,
        ranges: &[(i32, Range<i64>)],
        records: usize,
        patience: Duration,
    ) -> Result<bool> {
        let filter = KeyFilter {
            key: self.query.key.clone(),
            is_newest_first: !self.query.is_history,
            max_timestamp_ms: self.query.at_ms.unwrap_or(i64::MAX),
            max_records: if self.query.is_history {
                records.try_into().unwrap_or(i32::MAX)
            } else {
                1
            },
        };
        let began = Instant::now();
        let results = search_once(client, (&self.topic, ranges), (&filter, true), patience).await;
        let (mut is_retried, mut has_response) = (false, false);
        for ((index, _), result) in ranges.iter().zip(results) {
            let failure = match result {
                Ok(Some(searched)) => {
                    let progress = &searched.progress;
                    self.sizes
                        .insert(*index, (progress.log_bytes, progress.unindexed_bytes));
                    self.read_bytes += progress.read_bytes.unsigned_abs();
                    self.include_partitions(progress.partition_count.unwrap_or(0));
                    self.failing_since.remove(index);
                    self.has_open_transaction |= searched.last_stable < searched.high_watermark;
                    self.merge.take(*index, searched);
                    has_response = true;
                    continue;
                }
                Ok(None) => UNSUPPORTED.to_owned(),
                Err(error) if is_fatal(&error) => return Err(unshared(error)),
                Err(error) => {
                    self.has_met_failure = true;
                    // Each partition is tried twice, because its leader may have moved while the first request timed out.
                    let since = *self.failing_since.entry(*index).or_insert(began);
                    if error.is_retriable() && (since == began || since.elapsed() < patience) {
                        is_retried = true;
                        continue;
                    }
                    error.to_string()
                }
            };
            self.merge.fail(*index, failure);
        }
        self.merge.limit_memory();
        if is_retried {
            sleep(RETRY_PAUSE).await;
            self.refresh(client).await?;
        }
        Ok(has_response)
    }

    /// Extends a lookup in all partitions to this number of them.
    fn include_partitions(&mut self, count: i32) {
        if let Some(known) = &mut self.partition_count
            && (*known..=MAX_PARTITIONS).contains(&count)
        {
            let added = std::mem::replace(known, count)..count;
            self.merge.partitions.extend(added.map(Partition::new));
        }
    }

    /// Learns the current leaders. Fails only if the topic no longer exists.
    async fn refresh(&self, client: &Client) -> Result<()> {
        let code = ResponseError::UnknownTopicOrPartition;
        let before = client.topic(&self.topic).await;
        let is_deleted = match client.refresh(&self.topic, false).await {
            Ok(topic) if topic.id != self.topic_id => true,
            Ok(topic) => {
                if !before.is_ok_and(|it| topic.is_newer_than(&it)) {
                    client.find_newer(&topic).await;
                }
                false
            }
            Err(error) => error.response_error() == Some(code),
        };
        let code = if is_deleted { code.code() } else { 0 };
        ClientError::check(
            code,
            || format!("search {}", self.topic),
            Some("the topic was deleted during the lookup"),
        )
    }
}

/// Whether an error concerns the caller instead of a partition.
fn is_fatal(error: &ClientError) -> bool {
    matches!(error, ClientError::Login { .. } | ClientError::Usage(_))
        || error.response_error() == Some(ResponseError::TopicAuthorizationFailed)
}

/// A copy of a [fatal](is_fatal) error.
fn unshared(error: Arc<ClientError>) -> ClientError {
    Arc::try_unwrap(error).unwrap_or_else(|shared| match &*shared {
        ClientError::Login { address, reason } => ClientError::Login {
            address: address.clone(),
            reason: reason.clone(),
        },
        ClientError::Refused {
            what,
            code,
            message,
        } => ClientError::Refused {
            what: what.clone(),
            code: *code,
            message: message.clone(),
        },
        other => ClientError::Usage(other.to_string()),
    })
}
