//! The coordinator: a map of transactional ids, their deadlines, and the pending writes.

mod add;
mod admin;
mod end;
mod expiry;
mod hold;
mod init;
mod load;
mod markers;
mod writes;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use dlog_coordination::{Action, Deadlines, LogEntry, Phase, StateMachine, Sweep};

use crate::api::{
    Effect, Markers, MarkersId, Record, Reply, Time, Token, TransactionCounts, WriteId,
};
use crate::codec::{self, TopicPartitions, TransactionValue};
use crate::config::TransactionConfig;
use crate::error::{PersistError, TransactionError};
use crate::metadata::{Metadata, TransactionState};
use crate::step::{ChangeReason, Entry, OpenWrite, Writes};

pub use load::Applied;

/// Longest name that all versions of the records can store.
const MAX_NAME_BYTES: usize = i16::MAX as usize;
/// Number of times that the delay between retries may double. The settings usually limit it before.
const MAX_DOUBLINGS: u32 = 20;
/// New producer ids are requested when this many or fewer are left.
const LOW_PRODUCER_IDS: u64 = 10;

/// The transactional ids of one partition of `__transaction_state`. See the crate's documentation
/// for how it is driven.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    epoch: i32,
    phase: Phase,
    /// Ordered, so that the same inputs give the same effects in the same order.
    entries: BTreeMap<Arc<str>, Entry>,
    /// The ids by `Entry::filed_ms`.
    deadlines: Deadlines,
    writes: Writes,
    markers: BTreeMap<MarkersId, Arc<str>>,
    last_markers: u64,
    producer_ids: VecDeque<Range<i64>>,
    asked_for_ids: bool,
    sweep: Sweep,
    counts: TransactionCounts,
    /// The backups that hold commits back, each with the end of its hold by the monotonic clock.
    holds: BTreeMap<u128, i64>,
}

/// The work for the shell besides answers and writes.
#[derive(Debug)]
pub enum Work {
    /// See [`Effect::WriteMarkers`].
    WriteMarkers(Markers),
    /// See [`Effect::NeedProducerIds`].
    NeedProducerIds,
    /// See [`Effect::Ended`].
    Ended {
        /// The transactional id.
        transactional_id: Arc<str>,
    },
}

impl StateMachine for TransactionCoordinator {
    type Reply = Reply;
    type Work = Work;
    type Effect = Effect;

    fn finish_loading(&mut self, time: Time, out: &mut Vec<Effect>) {
        self.finish_loading(time, out);
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        self.next_deadline_ms()
    }

    fn tick(&mut self, time: Time, out: &mut Vec<Effect>) {
        self.tick(time, out);
    }

    fn resign(&mut self, _: Time, out: &mut Vec<Effect>) {
        self.resign(out);
    }

    fn persisted(
        &mut self,
        time: Time,
        write: WriteId,
        result: Result<(), PersistError>,
        out: &mut Vec<Effect>,
    ) {
        self.persisted(time, write, result, out);
    }
}

impl From<Effect> for Action<Reply, Work> {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Reply { token, reply } => Self::Reply { token, reply },
            Effect::Persist { write, records } => Self::Append {
                write,
                entry: LogEntry::Records(records),
            },
            Effect::WriteMarkers(markers) => Self::Work(Work::WriteMarkers(markers)),
            Effect::NeedProducerIds => Self::Work(Work::NeedProducerIds),
            Effect::Ended { transactional_id } => Self::Work(Work::Ended { transactional_id }),
        }
    }
}

impl TransactionCoordinator {
    /// A coordinator that has not read its log yet. `epoch` is the leader epoch of its partition, which
    /// markers contain.
    pub fn new(config: TransactionConfig, epoch: i32) -> Self {
        Self {
            config,
            epoch,
            phase: Phase::Loading,
            entries: BTreeMap::new(),
            deadlines: Deadlines::default(),
            writes: Writes::default(),
            markers: BTreeMap::new(),
            last_markers: 0,
            producer_ids: VecDeque::new(),
            asked_for_ids: false,
            sweep: Sweep::default(),
            counts: TransactionCounts::default(),
            holds: BTreeMap::new(),
        }
    }

    /// The settings in force.
    pub fn config(&self) -> &TransactionConfig {
        &self.config
    }

    /// Replaces the settings. They apply to later requests and deadlines.
    pub fn set_config(&mut self, config: TransactionConfig) {
        self.config = config;
    }

    /// Number of transactional ids.
    pub fn id_count(&self) -> usize {
        self.entries.len()
    }

    /// Numbers of open, committed and aborted transactions.
    pub fn counts(&self) -> TransactionCounts {
        self.counts
    }

    /// Number of available producer ids.
    pub fn producer_ids_left(&self) -> u64 {
        let ranges = self.producer_ids.iter();
        ranges.map(|ids| ids.end.abs_diff(ids.start)).sum()
    }

    /// Adds unused producer ids, for the requests that need one.
    pub fn add_producer_ids(&mut self, ids: Range<i64>) {
        self.asked_for_ids = false;
        if ids.start >= 0 && !ids.is_empty() {
            self.producer_ids.push_back(ids);
        }
    }

    /// Takes an unused producer id. If none is available, the client is asked to retry, as in Kafka.
    fn take_producer_id(&mut self, out: &mut Vec<Effect>) -> Result<i64, TransactionError> {
        if self.producer_ids_left() <= LOW_PRODUCER_IDS && !self.asked_for_ids {
            self.asked_for_ids = true;
            out.push(Effect::NeedProducerIds);
        }
        let first = self.producer_ids.front_mut().and_then(Iterator::next);
        if self.producer_ids.front().is_some_and(Range::is_empty) {
            self.producer_ids.pop_front();
        }
        first.ok_or(TransactionError::CoordinatorLoadInProgress)
    }

    fn check_active(&self) -> Result<(), TransactionError> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(TransactionError::CoordinatorLoadInProgress),
            Phase::Resigned => Err(TransactionError::NotCoordinator),
        }
    }

    /// The checks for every request.
    fn check_request(&self, id: &str) -> Result<(), TransactionError> {
        if id.is_empty() || id.len() > MAX_NAME_BYTES {
            return Err(TransactionError::InvalidRequest);
        }
        self.check_active()
    }

    /// When [`tick`](Self::tick) must be called next, by the monotonic clock.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        if self.phase != Phase::Active {
            return None;
        }
        let entry = self.deadlines.first_ms();
        entry.into_iter().chain(self.sweep.due_ms()).min()
    }

    /// Aborts transactions whose timeout has passed, repeats writes that failed, and removes expired ids.
    pub fn tick(&mut self, time: Time, out: &mut Vec<Effect>) {
        if self.phase != Phase::Active {
            return;
        }
        for id in self.deadlines.take_due(time.monotonic_ms) {
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            entry.filed_ms = None;
            entry.retry_at_ms = None;
            if entry.now.state.is_prepared() {
                self.continue_ending(time, &id, out);
            } else if self.fence(time, &id, None, out).is_err() {
                // The producer's epochs are used up, and no new producer id is available yet.
                self.retry_later(time, &id);
            }
            self.update_deadline(&id);
        }
        self.sweep_expired(time, out);
    }

    fn retry_later(&mut self, time: Time, id: &str) {
        let first_ms = self.config.limits.retry_backoff_ms.max(1);
        let most_ms = self.config.limits.retry_backoff_max_ms.max(first_ms);
        if let Some(entry) = self.entries.get_mut(id) {
            // The delay doubles with each retry, until one succeeds.
            let doubled_ms = first_ms.saturating_mul(1 << entry.retries.min(MAX_DOUBLINGS));
            entry.retries = entry.retries.saturating_add(1);
            entry.retry_at_ms = Some(time.monotonic_ms.saturating_add(doubled_ms.min(most_ms)));
        }
    }

    /// Files the entry under its deadline.
    fn update_deadline(&mut self, id: &str) {
        let Some((key, entry)) = self.entries.get_key_value(id) else {
            return;
        };
        let (key, before, after) = (key.clone(), entry.filed_ms, entry.deadline_ms());
        if before == after {
            return;
        }
        if let Some(before) = before {
            self.deadlines.remove(before, key.clone());
        }
        if let Some(after) = after {
            self.deadlines.add(after, key);
        }
        if let Some(entry) = self.entries.get_mut(id) {
            entry.filed_ms = after;
        }
    }

    /// Writes `next` to the log. It becomes the state when it is durable.
    fn change(&mut self, id: &str, next: Metadata, reason: ChangeReason, out: &mut Vec<Effect>) {
        let Some((key, _)) = self.entries.get_key_value(id) else {
            return;
        };
        let id = key.clone();
        let record = Record {
            key: key_of(&id),
            value: Some(
                value_of(&next)
                    .encode(self.value_version())
                    .expect(NAMES_FIT),
            ),
        };
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.pending = true;
        }
        let open = OpenWrite::Change {
            id: id.clone(),
            next: Box::new(next),
            reason,
        };
        self.persist(vec![record], open, out);
        self.update_deadline(&id);
    }

    fn persist(&mut self, records: Vec<Record>, open: OpenWrite, out: &mut Vec<Effect>) {
        self.writes.last += 1;
        let write = WriteId(self.writes.last);
        self.writes.open.insert(write, open);
        out.push(Effect::Persist { write, records });
    }

    fn value_version(&self) -> i16 {
        self.config.transaction_version.value_version()
    }
}

/// Names are checked when a request arrives, and the number of partitions is limited.
const NAMES_FIT: &str = "names are at most MAX_NAME_BYTES long, counts are bounded";

fn key_of(id: &str) -> bytes::Bytes {
    codec::encode_key(id).expect(NAMES_FIT)
}

/// The state as it is stored.
fn value_of(metadata: &Metadata) -> TransactionValue {
    let mut topics: Vec<TopicPartitions> = Vec::new();
    for partition in &metadata.partitions {
        match topics.last_mut() {
            Some(topic) if *topic.topic == *partition.topic => {
                topic.partitions.push(partition.partition);
            }
            _ => topics.push(TopicPartitions {
                topic: partition.topic.to_string(),
                partitions: vec![partition.partition],
            }),
        }
    }
    TransactionValue {
        producer_id: metadata.producer.id,
        previous_producer_id: metadata.previous_producer_id,
        next_producer_id: metadata.next_producer_id,
        epoch: metadata.producer.epoch,
        next_epoch: metadata.next_epoch,
        timeout_ms: metadata.timeout_ms,
        status: metadata.state.id(),
        partitions: (metadata.state != TransactionState::Empty).then_some(topics),
        last_update_ms: metadata.last_update_ms,
        start_ms: metadata.start_ms,
        client_version: metadata.client_version.level(),
    }
}

fn reply(out: &mut Vec<Effect>, token: Token, reply: Reply) {
    out.push(Effect::Reply { token, reply });
}
