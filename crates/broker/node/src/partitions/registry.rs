//! Finds a partition with one atomic load and one hash lookup, even while topics are changed.
//!
//! Topics are spread over shards, so that a changed topic copies one small map, not that of all topics.

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hash};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use super::{Agendas, Partition, PartitionAlerts, TopicSettings};
use crate::disk_faults::DiskFaults;
use crate::metrics::TopicMetrics;

/// One topic with the partitions that this node hosts.
#[derive(Clone, Debug)]
pub struct HostedTopic {
    /// Name.
    pub name: Arc<str>,
    /// Id of this incarnation.
    pub id: Uuid,
    /// The resolved settings of the topic; replaced as a whole when a setting changes.
    pub settings: Arc<ArcSwap<TopicSettings>>,
    /// Those that are here, in the order of their indexes.
    partitions: Vec<Arc<Partition>>,
    /// Counters.
    pub metrics: TopicMetrics,
}

impl HostedTopic {
    /// A topic with the partitions that are here, in any order.
    pub fn new(
        name: Arc<str>,
        id: Uuid,
        settings: Arc<ArcSwap<TopicSettings>>,
        mut partitions: Vec<Arc<Partition>>,
        metrics: TopicMetrics,
    ) -> Self {
        partitions.sort_unstable_by_key(|partition| partition.index);
        Self {
            name,
            id,
            settings,
            partitions,
            metrics,
        }
    }

    /// The topic with these partitions instead.
    pub fn with(&self, partitions: Vec<Arc<Partition>>) -> Self {
        Self {
            partitions,
            ..self.clone()
        }
    }

    /// The partitions that are here, in the order of their indexes.
    pub fn partitions(&self) -> &[Arc<Partition>] {
        &self.partitions
    }

    /// The partition with this index, if it is here.
    pub fn partition(&self, index: i32) -> Option<&Arc<Partition>> {
        // Where all are here, each is in its place.
        let in_place = usize::try_from(index)
            .ok()
            .and_then(|at| self.partitions.get(at));
        if let Some(found) = in_place.filter(|partition| partition.index == index) {
            return Some(found);
        }
        let found = self
            .partitions
            .binary_search_by_key(&index, |partition| partition.index);
        found.ok().map(|at| &self.partitions[at])
    }
}

const SHARDS: usize = 256;

/// Topics by a key. The hasher has no random part: the order of topics is the same in every run.
type Shard<K> = HashMap<K, Arc<HostedTopic>, BuildHasherDefault<DefaultHasher>>;

#[derive(Debug)]
struct Shards<K>(Box<[ArcSwap<Shard<K>>]>);

impl<K> Default for Shards<K> {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| ArcSwap::default()).collect())
    }
}

impl<K: Hash + Eq + Clone> Shards<K> {
    fn change(&self, shard: usize, change: impl Fn(&mut Shard<K>)) {
        self.0[shard].rcu(|old| {
            let mut new = Shard::clone(old);
            change(&mut new);
            new
        });
    }
}

/// The shard of a name. It need not spread well, only quickly: an uneven shard costs its changes some copying.
fn shard_of_name(name: &str) -> usize {
    let sum = name
        .bytes()
        .fold(0u32, |sum, byte| sum.wrapping_mul(31) + u32::from(byte));
    (sum as usize) % SHARDS
}

fn shard_of_id(id: Uuid) -> usize {
    usize::from(id.as_bytes()[0])
}

/// All partitions on this node.
#[derive(Debug)]
pub struct Partitions {
    by_name: Shards<Arc<str>>,
    by_id: Shards<Uuid>,
    /// Topics with partitions that could not be opened, or take over their settings, and may be tried again.
    to_retry: Mutex<BTreeSet<Arc<str>>>,
    /// The partitions that periodic tasks have to visit.
    pub agendas: Arc<Agendas>,
    /// Channels on which partitions report problems.
    pub alerts: PartitionAlerts,
    /// Held while a topic changes, from the decision to the published result.
    pub changing: TopicLocks,
    pub disk_faults: DiskFaults,
}

impl Partitions {
    /// A registry without partitions.
    pub fn new(alerts: PartitionAlerts) -> Self {
        Self {
            by_name: Shards::default(),
            by_id: Shards::default(),
            to_retry: Mutex::default(),
            agendas: Arc::default(),
            alerts,
            changing: TopicLocks::default(),
            disk_faults: DiskFaults::default(),
        }
    }

    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        let shard = self.by_name.0[shard_of_name(name)].load();
        shard.get(name).cloned()
    }

    /// The topic with this id.
    pub fn topic_by_id(&self, id: Uuid) -> Option<Arc<HostedTopic>> {
        self.by_id.0[shard_of_id(id)].load().get(&id).cloned()
    }

    /// The partition with this key.
    pub fn by_key(&self, (id, index): super::PartitionKey) -> Option<Arc<Partition>> {
        self.topic_by_id(id)?.partition(index).cloned()
    }

    /// A partition by topic name and index.
    pub fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        let shard = self.by_name.0[shard_of_name(topic)].load();
        shard.get(topic)?.partition(index).cloned()
    }

    /// All topics, in no order.
    pub fn topics(&self) -> Vec<Arc<HostedTopic>> {
        let shards = self.by_name.0.iter();
        shards
            .flat_map(|shard| shard.load().values().cloned().collect::<Vec<_>>())
            .collect()
    }

    /// Number of segments of all logs.
    pub fn segment_count(&self) -> usize {
        let topics = self.topics();
        let partitions = topics.iter().flat_map(|topic| topic.partitions());
        let logs = partitions.filter_map(|partition| partition.log().ok());
        logs.map(|log| log.segment_count()).sum()
    }

    /// Adds a topic or replaces it: partitions came or went. Its name is locked by the caller.
    pub fn publish(&self, topics: impl IntoIterator<Item = Arc<HostedTopic>>) {
        for topic in topics {
            if topic.partitions.iter().any(|one| one.can_retry_open()) {
                self.retry_later(&topic.name);
            }
            self.by_id.change(shard_of_id(topic.id), |shard| {
                shard.insert(topic.id, topic.clone());
            });
            self.by_name.change(shard_of_name(&topic.name), |shard| {
                shard.insert(topic.name.clone(), topic.clone());
            });
            for partition in &topic.partitions {
                self.agendas.add(partition);
            }
        }
    }

    /// Notes that a partition is not here any more.
    pub fn forget(&self, partition: &Partition) {
        self.agendas.forget(partition.key());
    }

    /// Has the upkeep thread try a topic again.
    pub fn retry_later(&self, topic: &Arc<str>) {
        self.to_retry.lock().insert(topic.clone());
    }

    /// Takes the topics that are to be tried again.
    pub fn take_to_retry(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.to_retry.lock())
    }

    /// Removes a topic, and wakes its waiting fetches. The caller holds the lock of its name.
    pub fn remove(&self, id: Uuid) -> Option<Arc<HostedTopic>> {
        let topic = self.topic_by_id(id)?;
        self.by_id.change(shard_of_id(id), |shard| {
            shard.remove(&id);
        });
        self.by_name.change(shard_of_name(&topic.name), |shard| {
            shard.remove(&topic.name);
        });
        for partition in &topic.partitions {
            partition.wake();
            self.agendas.forget(partition.key());
        }
        Some(topic)
    }
}

/// Locks on names of topics: changes of the same topic follow each other, and those of different topics run in
/// parallel.
#[derive(Debug, Default)]
pub struct TopicLocks {
    locked: Mutex<BTreeSet<String>>,
    freed: Condvar,
}

impl TopicLocks {
    /// Waits until no other thread changes the topic of this name.
    pub fn topic(&self, name: &str) -> TopicLock<'_> {
        let mut locked = self.locked.lock();
        while !locked.insert(name.to_owned()) {
            self.freed.wait(&mut locked);
        }
        TopicLock {
            locks: self,
            name: name.to_owned(),
        }
    }
}

/// The right to change a topic, until it is dropped.
#[derive(Debug)]
pub struct TopicLock<'a> {
    locks: &'a TopicLocks,
    name: String,
}

impl Drop for TopicLock<'_> {
    fn drop(&mut self) {
        self.locks.locked.lock().remove(&self.name);
        self.locks.freed.notify_all();
    }
}
