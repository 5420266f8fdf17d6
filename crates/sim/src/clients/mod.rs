//! The clients of a simulation, and the history that they record.
//!
//! Invariants: an operation is recorded as failed only if it certainly had no effect; otherwise its result is unknown. An
//! `invoke` is recorded before the request is sent.

mod admin;
mod classic;
mod commit_rule;
mod counter;
mod erase;
pub mod key_index;
pub mod keyed;
mod member;
pub mod mirror;
mod operate;
mod position;
mod produce;
mod pulse;
pub mod queue;
mod read;
pub mod recreated;
mod scan;
pub mod secure;
mod share;
mod share_member;
mod share_session;
pub mod single_attempt;
mod streams_member;
pub mod tiered;
mod transaction;
mod transform;
pub mod wrong_headers;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dlog_client::{Client, ClientConfig, ClientError, ConfigResource, Consumer, Fetched};
use dlog_env::{Random, SplitMix};
use dlog_history::{Op, Phase, Recorder};
use dlog_storage::record::{BatchBuilder, Record, RecordError};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;

use crate::ledger::Ledger;
pub use admin::{Admin, Scope};
pub use classic::read_in_group;
pub use commit_rule::switch_commit_rules;
pub use counter::Counter;
pub use erase::set_and_erase;
pub use operate::{Machines, Order, operate};
pub use position::keep_position;
pub use produce::{Load, produce, produce_once};
pub use pulse::{Commit, Pulse};
pub use read::{read, read_all};
pub use recreated::RecreatedTopic;
pub use scan::{scan, scan_last};
pub use share::{ShareGroup, share};
pub use transform::{Route, transform};

/// Delay before a client repeats a failed attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The state that all clients of a simulation share.
#[derive(Debug)]
pub struct Shared {
    /// Configuration of their connections.
    pub config: ClientConfig,
    /// Number of replicas of new topics.
    pub replicas: i16,
    /// The history.
    pub recorder: Arc<Recorder>,
    /// The committed records, and the answers that are checked against them.
    pub ledger: Arc<Mutex<Ledger>>,
    /// Whether clients should begin no new work.
    is_over: AtomicBool,
    values: Arc<AtomicI64>,
    random: Mutex<SplitMix>,
    ids: Random,
}

impl Shared {
    /// An empty history.
    pub fn new(config: ClientConfig, replicas: i16, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            config,
            replicas,
            recorder: Arc::default(),
            ledger: Arc::default(),
            is_over: AtomicBool::new(false),
            values: Arc::new(AtomicI64::new(1)),
            random: Mutex::new(SplitMix(seed)),
            ids: Random::seeded(!seed),
        })
    }

    /// The state of further clients, which add to the same history. They may use another cluster, and end at another time.
    pub fn fork(&self, config: ClientConfig, replicas: i16) -> Arc<Self> {
        self.with_history(config, replicas, self.recorder.clone())
    }

    /// The state of further clients of the same cluster, whose records only the ledger checks.
    pub fn apart(&self) -> Arc<Self> {
        self.with_history(self.config.clone(), self.replicas, Arc::default())
    }

    fn with_history(
        &self,
        config: ClientConfig,
        replicas: i16,
        recorder: Arc<Recorder>,
    ) -> Arc<Self> {
        let seed = self.random.lock().next();
        Arc::new(Self {
            config,
            replicas,
            recorder,
            ledger: self.ledger.clone(),
            is_over: AtomicBool::new(false),
            values: self.values.clone(),
            random: Mutex::new(SplitMix(seed)),
            ids: Random::seeded(!seed),
        })
    }

    fn next_value(&self) -> i64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    fn below(&self, bound: u64) -> u64 {
        self.random.lock().below(bound)
    }

    fn one_of<T: Copy>(&self, values: &[T]) -> T {
        values[self.random.lock().index(values.len())]
    }

    /// The correct time of day, in Unix ms.
    fn now_ms(&self) -> i64 {
        self.ledger.lock().now_ms
    }

    /// Lets the clients finish their open work.
    pub fn end_work(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    async fn pause(&self, most_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.below(most_ms + 1))).await;
    }

    /// Repeats an attempt until it succeeds.
    async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> T {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => {
                    tracing::debug!(%error, "a client tries again");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn connect(&self) -> Client {
        self.retry(|| Client::connect(self.config.clone())).await
    }

    /// Creates a topic. Repeats the request until it succeeds.
    pub async fn create_topic(&self, name: &str, partitions: i32, settings: &[(String, String)]) {
        let client = self.connect().await;
        self.retry(|| async {
            let created = client.create_topic(name, partitions, self.replicas, settings);
            match created.await {
                // An earlier attempt created it.
                Err(error) if error.response_error() == Some(ResponseError::TopicAlreadyExists) => {
                    Ok(())
                }
                created => created,
            }
        })
        .await;
    }

    /// Begins to move a partition to these nodes. Repeats the request until it succeeds.
    pub async fn move_partition(&self, topic: &str, partition: i32, nodes: Vec<i32>) {
        let client = self.connect().await;
        self.retry(|| client.move_replicas(topic, vec![(partition, Some(nodes.clone()))]))
            .await;
    }

    /// Sets one setting, or removes it with `None`. Repeats the request until it succeeds.
    pub async fn change_setting(
        &self,
        resource: ConfigResource<'_>,
        name: &str,
        value: Option<&str>,
    ) {
        let client = self.connect().await;
        let changes = [(name.to_owned(), value.map(str::to_owned))];
        self.retry(|| client.change_settings(resource, &changes))
            .await;
    }

    /// Records that the process restarts. The results of its open operations are unknown.
    fn crash(&self, process: u32) {
        self.recorder.record(process, Phase::Info, Op::Crash);
    }
}

/// Copies the names and values of settings.
pub fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    settings.iter().map(pair).collect()
}

/// One record for each number, which is its value and its timestamp.
fn numbered(values: &[i64]) -> Vec<Record> {
    let record = |value: &i64| Record {
        offset: -1,
        timestamp_ms: *value,
        key: None,
        value: Some(value.to_string().into()),
        headers: Vec::new(),
    };
    values.iter().map(record).collect()
}

/// The data of a produce request: one batch with these records.
fn batch_for(
    partition: i32,
    batch: BatchBuilder,
    records: &[Record],
) -> Result<PartitionProduceData, ClientError> {
    Ok(PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(encode(batch, records)?)))
}

fn encode(mut batch: BatchBuilder, records: &[Record]) -> Result<Bytes, ClientError> {
    let failed = |error: RecordError| ClientError::Usage(error.to_string());
    for record in records {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let pushed = batch.push(record.timestamp_ms, key, value, &[]);
        pushed.map_err(failed)?;
    }
    batch.build().map_err(failed)
}

/// Stores the partitions that a group assigns to a member. Returns whether they changed.
fn take_over(owned: &mut Vec<i32>, assigned: impl Iterator<Item = i32>) -> bool {
    let mut assigned: Vec<_> = assigned.collect();
    assigned.sort_unstable();
    let changed = assigned != *owned;
    *owned = assigned;
    changed
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The name of a partition in the history.
fn log_name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// Fetches once. Servers must never send damaged records, whatever happened to their disks. If one does, this panics and ends the
/// simulation, because the clients would fetch the same records for ever.
async fn fetch(consumer: &mut Consumer) -> Result<Vec<Fetched>, ClientError> {
    match consumer.poll().await {
        // The server has withheld the batch. The clients retry, because the scenario may still repair it.
        Err(ClientError::Record {
            source: RecordError::StoredCorrupt,
            topic,
            ..
        }) => Err(ClientError::Refused {
            what: format!("fetch from {topic}"),
            code: ResponseError::CorruptMessage.code(),
            message: None,
        }),
        Err(error @ ClientError::Record { .. }) => {
            panic!("a client received an unreadable record: {error}")
        }
        fetched => fetched,
    }
}

/// Converts fetched records for the history.
fn records_of(
    topic: &str,
    fetched: &[Fetched],
) -> Result<BTreeMap<String, Vec<(i64, i64)>>, ClientError> {
    let mut records: BTreeMap<String, Vec<(i64, i64)>> = BTreeMap::new();
    for fetched in fetched {
        let name = log_name(topic, fetched.partition);
        for record in fetched.records(topic) {
            let record = record?;
            let value = record.value.unwrap_or_default();
            let value = std::str::from_utf8(&value).ok();
            // Clients send only numbers. The checker reports -1 as a record that was never sent.
            let value = value.and_then(|value| value.parse().ok()).unwrap_or(-1);
            let all = records.entry(name.clone()).or_default();
            all.push((record.offset, value));
        }
    }
    Ok(records)
}
