//! Finds the partitions for a tombstone. It deletes a key only in its own partition, and clients choose different partitions for a key.
//!
//! The first tombstone for a compacted topic reads the topic into an index of its keys. After a pause of the input, the next one reads
//! the records that were added.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dlog_cli_common::connection::note;
use dlog_client::partitioner::partition_for_key;
use dlog_client::{
    Client, ClientError, ConfigResource, ConsumerConfig, Outgoing, Producer, RangeReader,
};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep};

use super::ProduceArgs;

/// Limit of each of the two sets in the index. Together they take less than 200 MB.
const MAX_KEYS: usize = 3_000_000;

/// A search of more offsets prints a note, so that the command does not seem to hang.
const MANY_OFFSETS: i64 = 1_000_000;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The partitions in which keys have had values. The home of a key is the partition that murmur2 gives it.
#[derive(Default)]
struct KeyIndex {
    partitions: i32,
    hasher: RandomState,
    /// Hashes of the keys with a value at home. A full set stands for all keys.
    at_home: HashSet<u64>,
    /// Hashes of the keys with a value in another partition, with that partition.
    elsewhere: BTreeSet<(u64, i32)>,
}

impl KeyIndex {
    /// Adds a value. Without a partition it is at home.
    fn add(&mut self, key: &[u8], partition: Option<i32>) {
        let hash = self.hasher.hash_one(key);
        match partition.filter(|at| *at != partition_for_key(key, self.partitions)) {
            Some(at) if self.elsewhere.len() < MAX_KEYS => {
                self.elsewhere.insert((hash, at));
            }
            None if self.at_home.len() < MAX_KEYS => {
                self.at_home.insert(hash);
            }
            _ => {}
        }
    }

    fn check_complete(&self) -> Result<()> {
        ensure!(
            self.elsewhere.len() < MAX_KEYS,
            "{MAX_KEYS} keys or more are in other partitions than murmur2 chooses"
        );
        Ok(())
    }

    fn partitions_of(&self, key: &[u8]) -> Vec<i32> {
        let hash = self.hasher.hash_one(key);
        let found = self.elsewhere.range((hash, 0)..=(hash, i32::MAX));
        let mut partitions: Vec<i32> = found.map(|(_, at)| *at).collect();
        if self.at_home.contains(&hash) || self.at_home.len() >= MAX_KEYS {
            partitions.push(partition_for_key(key, self.partitions));
        }
        partitions
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The input has had no tombstone.
    Unused,
    /// The partitioner places tombstones.
    Off,
    /// The topic may have records that the index lacks.
    Stale,
    Current,
}

/// The search for the keys of one run's tombstones.
pub(super) struct KeySearch<'a> {
    client: Client,
    arguments: &'a ProduceArgs,
    state: State,
    index: KeyIndex,
    /// The offset up to which the index has each partition.
    indexed: BTreeMap<i32, i64>,
}

impl<'a> KeySearch<'a> {
    pub(super) fn new(client: Client, arguments: &'a ProduceArgs, partitions: i32) -> Self {
        let has_choice = partitions > 1 && arguments.partitioner.is_none();
        Self {
            client,
            arguments,
            state: if has_choice {
                State::Unused
            } else {
                State::Off
            },
            index: KeyIndex {
                partitions,
                ..KeyIndex::default()
            },
            indexed: BTreeMap::new(),
        }
    }

    /// Call it after the input had nothing to send.
    pub(super) fn paused(&mut self) {
        if self.state == State::Current {
            self.state = State::Stale;
        }
    }

    /// The partitions that need this record, if it is a tombstone whose key was found. Call it for each record before it is sent.
    pub(super) async fn partitions_for(
        &mut self,
        record: &Outgoing<'_>,
        producer: &mut Producer,
    ) -> Result<Vec<i32>> {
        let Some(key) = record.key else {
            return Ok(Vec::new());
        };
        if record.value.is_some() && matches!(self.state, State::Stale | State::Current) {
            self.index.add(key, record.partition);
        }
        if record.value.is_some() || record.partition.is_some() {
            return Ok(Vec::new());
        }
        if self.state == State::Unused {
            // The search must find the earlier records of the input.
            producer.flush().await?;
        }
        let updated = self.update_with_retries().await;
        updated.and_then(|()| self.index.check_complete()).context(
            "cannot find the partition for a tombstone (--partitioner or --partition chooses it without a search)",
        )?;
        Ok(self.index.partitions_of(key))
    }

    async fn update_with_retries(&mut self) -> Result<()> {
        let (topic, began) = (&self.arguments.topic, Instant::now());
        while let Err(error) = self.update().await {
            let error: ClientError = error.downcast()?;
            // Retention may have deleted records during the search.
            let may_pass = error.is_retriable()
                || error.response_error() == Some(ResponseError::OffsetOutOfRange);
            if is_denial(&error) {
                note(&format!(
                    "without READ on {topic}, murmur2 places tombstones, and they may miss the keys of other clients: see --partitioner"
                ));
                self.state = State::Off;
            } else if may_pass && began.elapsed() < self.arguments.delivery_timeout.retries {
                sleep(RETRY_PAUSE).await;
                // The next attempt reports a failure.
                let _ = self.client.refresh(topic, false).await;
            } else {
                return Err(error.into());
            }
        }
        Ok(())
    }

    async fn update(&mut self) -> Result<()> {
        if self.state == State::Unused {
            self.state = if self.may_be_compacted().await? {
                State::Stale
            } else {
                State::Off
            };
        }
        if self.state == State::Stale {
            self.read_new_records().await?;
            self.state = State::Current;
        }
        Ok(())
    }

    async fn may_be_compacted(&self) -> dlog_client::Result<bool> {
        let topic = ConfigResource::Topic(&self.arguments.topic);
        let settings = match self.client.settings(topic).await {
            Err(error) if is_denial(&error) => return Ok(true),
            settings => settings?,
        };
        let policy = settings.into_iter().find(|it| it.name == "cleanup.policy");
        Ok(policy
            .and_then(|it| it.value)
            .is_none_or(|it| it.contains("compact")))
    }

    async fn read_new_records(&mut self) -> Result<()> {
        let topic = &self.arguments.topic;
        let partitions: Vec<i32> = (0..self.index.partitions).collect();
        let mut ranges = self.client.ranges(topic, &partitions).await?;
        for (partition, range) in &mut ranges {
            range.start = range
                .start
                .max(self.indexed.get(partition).copied().unwrap_or(0));
        }
        let lengths = ranges.values().map(|it| it.end.saturating_sub(it.start));
        if lengths.fold(0, i64::saturating_add) > MANY_OFFSETS {
            note(&format!(
                "reading {topic} to find the keys of tombstones; --partitioner skips this"
            ));
        }
        let config = ConsumerConfig::default();
        let mut reader = RangeReader::new(self.client.clone(), topic, ranges, config);
        while let Some(answers) = reader.read(self.arguments.delivery_timeout.retries).await? {
            for fetched in answers {
                for record in fetched.records(topic) {
                    let record = record?;
                    if let (Some(key), Some(_)) = (record.key, record.value) {
                        self.index.add(&key, Some(fetched.partition));
                    }
                }
                self.indexed
                    .insert(fetched.partition, fetched.next_offset());
            }
            self.index.check_complete()?;
        }
        Ok(())
    }
}

fn is_denial(error: &ClientError) -> bool {
    error.response_error() == Some(ResponseError::TopicAuthorizationFailed)
}
