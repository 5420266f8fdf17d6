//! Which share-partitions of a group have state in the share coordinator: initialised, being initialised,
//! or being deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::api::Time;
use crate::codec::{SharePartitionsOf, ShareStatePartitionsValue};
use crate::modern::{TopicCatalog, TopicIdPartition};

/// Partitions of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct TopicEntry {
    name: Arc<str>,
    partitions: BTreeSet<i32>,
}

type TopicEntries = BTreeMap<Uuid, TopicEntry>;

/// The share-partitions with state. A topic whose state is being deleted is in neither of the other two
/// maps.
#[derive(Debug, Default)]
pub(super) struct StatePartitions {
    initializing: TopicEntries,
    /// By topic, when initialising was last requested, by the monotonic clock.
    asked_ms: BTreeMap<Uuid, i64>,
    initialized: TopicEntries,
    deleting: BTreeMap<Uuid, Arc<str>>,
    /// Whether the log has the record.
    pub(super) is_stored: bool,
}

/// The name that records have for deleted topics, as in Kafka.
const DELETED_TOPIC_NAME: &str = "<UNKNOWN>";

fn name_of(topics: &dyn TopicCatalog, id: Uuid) -> Arc<str> {
    topics
        .name_of(id)
        .unwrap_or_else(|| DELETED_TOPIC_NAME.into())
}

fn put(entries: &mut TopicEntries, topics: &dyn TopicCatalog, (id, partition): TopicIdPartition) {
    let new = || TopicEntry {
        name: name_of(topics, id),
        partitions: BTreeSet::new(),
    };
    entries
        .entry(id)
        .or_insert_with(new)
        .partitions
        .insert(partition);
}

fn take(entries: &mut TopicEntries, (id, partition): TopicIdPartition) {
    if let Some(entry) = entries.get_mut(&id) {
        entry.partitions.remove(&partition);
        if entry.partitions.is_empty() {
            entries.remove(&id);
        }
    }
}

impl StatePartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.initializing.is_empty() && self.initialized.is_empty() && self.deleting.is_empty()
    }

    /// Whether the state of a partition is initialised.
    pub(super) fn is_initialized(&self, (id, partition): &TopicIdPartition) -> bool {
        let entry = self.initialized.get(id);
        entry.is_some_and(|entry| entry.partitions.contains(partition))
    }

    /// Partitions with initialised state, without deleted topics.
    pub(super) fn initialized(&self, topics: &dyn TopicCatalog) -> Vec<TopicIdPartition> {
        let there = self
            .initialized
            .iter()
            .filter(|(id, _)| topics.name_of(**id).is_some());
        there
            .flat_map(|(id, entry)| entry.partitions.iter().map(|partition| (*id, *partition)))
            .collect()
    }

    /// Partitions with initialised state, with the names of their topics.
    pub(super) fn initialized_named(&self) -> impl Iterator<Item = (&str, TopicIdPartition)> {
        self.initialized.iter().flat_map(|(id, entry)| {
            let parts = entry.partitions.iter();
            parts.map(|partition| (&*entry.name, (*id, *partition)))
        })
    }

    /// Partitions of a topic whose state is initialised or being initialised.
    pub(super) fn of_topic(&self, id: Uuid) -> Vec<TopicIdPartition> {
        let entries = [self.initialized.get(&id), self.initializing.get(&id)];
        let partitions = entries
            .into_iter()
            .flatten()
            .flat_map(|e| e.partitions.iter().copied());
        let mut distinct = BTreeSet::new();
        distinct.extend(partitions);
        distinct
            .into_iter()
            .map(|partition| (id, partition))
            .collect()
    }

    /// Topics with state, also if it is being initialised or deleted.
    pub(super) fn topics(&self) -> Vec<Uuid> {
        let ids = self.initialized.keys().chain(self.initializing.keys());
        let mut distinct = BTreeSet::new();
        distinct.extend(ids.chain(self.deleting.keys()).copied());
        distinct.into_iter().collect()
    }

    pub(super) fn is_deleting(&self, id: Uuid) -> bool {
        self.deleting.contains_key(&id)
    }

    /// The partitions of a topic that must be initialised, each with its start offset. Partitions that were
    /// added to a known topic start at offset 0, so that no record is skipped; those of a new topic by the
    /// group's settings (-1). A partition whose initialisation was requested a while ago without a result
    /// is returned again.
    pub(super) fn missing(
        &self,
        (id, count): (Uuid, u32),
        time: Time,
        retry_ms: i64,
    ) -> Vec<(TopicIdPartition, i64)> {
        let nobody = BTreeSet::new();
        let done = self.initialized.get(&id);
        let done = done.map_or(&nobody, |entry| &entry.partitions);
        let asked = self.initializing.get(&id);
        let asked = asked.map_or(&nobody, |entry| &entry.partitions);
        let is_recent = self
            .asked_ms
            .get(&id)
            .is_some_and(|asked_ms| time.monotonic_ms.saturating_sub(*asked_ms) < retry_ms);
        let start = if self.initialized.contains_key(&id) {
            0
        } else {
            -1
        };
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        (0..count)
            .filter(|partition| !done.contains(partition))
            .filter(|partition| !(is_recent && asked.contains(partition)))
            .map(|partition| ((id, partition), start))
            .collect()
    }

    pub(super) fn begin(
        &mut self,
        parts: &[TopicIdPartition],
        topics: &dyn TopicCatalog,
        time: Time,
    ) {
        for &part in parts {
            put(&mut self.initializing, topics, part);
            self.asked_ms.insert(part.0, time.monotonic_ms);
            self.deleting.remove(&part.0);
        }
    }

    pub(super) fn finish(&mut self, parts: &[TopicIdPartition], topics: &dyn TopicCatalog) {
        for &part in parts {
            take(&mut self.initializing, part);
            put(&mut self.initialized, topics, part);
        }
        self.forget_asked();
    }

    pub(super) fn give_up(&mut self, parts: &[TopicIdPartition]) {
        parts
            .iter()
            .for_each(|&part| take(&mut self.initializing, part));
        self.forget_asked();
    }

    fn forget_asked(&mut self) {
        self.asked_ms
            .retain(|id, _| self.initializing.contains_key(id));
    }

    pub(super) fn begin_delete(&mut self, ids: &[Uuid], topics: &dyn TopicCatalog) {
        for &id in ids {
            self.initializing.remove(&id);
            self.initialized.remove(&id);
            self.deleting.insert(id, name_of(topics, id));
        }
        self.forget_asked();
    }

    pub(super) fn finish_delete(&mut self, ids: &[Uuid]) {
        ids.iter().for_each(|id| drop(self.deleting.remove(id)));
    }

    /// Removes deleted topics. Returns whether there were any.
    pub(super) fn forget_gone(&mut self, topics: &dyn TopicCatalog) -> bool {
        let before = self.initializing.len() + self.initialized.len() + self.deleting.len();
        let is_there = |id: &Uuid| topics.name_of(*id).is_some();
        self.initializing.retain(|id, _| is_there(id));
        self.initialized.retain(|id, _| is_there(id));
        self.deleting.retain(|id, _| is_there(id));
        self.forget_asked();
        before != self.initializing.len() + self.initialized.len() + self.deleting.len()
    }

    pub(super) fn value(&self) -> ShareStatePartitionsValue {
        let named = |entries: &TopicEntries| -> Vec<SharePartitionsOf> {
            let each = entries.iter().map(|(id, entry)| {
                let partitions = entry.partitions.iter().copied().collect();
                (*id, entry.name.to_string(), partitions)
            });
            each.collect()
        };
        let deleting = self
            .deleting
            .iter()
            .map(|(id, name)| (*id, name.to_string()));
        ShareStatePartitionsValue {
            initializing: named(&self.initializing),
            initialized: named(&self.initialized),
            deleting: deleting.collect(),
        }
    }

    pub(super) fn restore(&mut self, value: Option<ShareStatePartitionsValue>) {
        self.is_stored = value.is_some();
        let value = value.unwrap_or_default();
        let entries = |topics: Vec<SharePartitionsOf>| -> TopicEntries {
            let mut entries = TopicEntries::new();
            for (id, name, partitions) in topics {
                let mut entry = TopicEntry {
                    name: name.into(),
                    partitions: BTreeSet::new(),
                };
                entry.partitions.extend(partitions);
                entries.insert(id, entry);
            }
            entries
        };
        self.initializing = entries(value.initializing);
        self.initialized = entries(value.initialized);
        self.deleting.clear();
        for (id, name) in value.deleting {
            self.deleting.insert(id, name.into());
        }
        // Requests from before the restart are lost, so let the next heartbeat repeat them.
        self.asked_ms.clear();
    }
}
