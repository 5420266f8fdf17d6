//! The task that maintains the key indexes of all replicas whose topics have `dlog.key.index`.
//!
//! Each round first indexes the recent records of all replicas, which is not throttled, or the indexes would fall behind for good.
//! It then spends the rest of its time on existing records, at a limited rate. Without such topics, the task waits for the metadata.
//!
//! The files are outside the directories of the partitions, so the logs and earlier releases ignore them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dlog_broker_node::partitions::{Partition, PartitionKey, directories};
use dlog_env::task::BoxFuture;
use dlog_key_index::{Index, Indexer, Scope, Work};
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::KeyIndexValues;
use dlog_metadata::configs::topic::has_key_index;
use dlog_storage::HashKey;
use tokio::time::{Instant, sleep_until};

use crate::state::HostState;

/// The directory of all indexes, within the data directory.
const DIRECTORY: &str = "key-index";

/// The interval of the rounds.
const ROUND: Duration = Duration::from_secs(1);

/// Every so many rounds, short tails are indexed too, and failed work is tried again.
const THOROUGH_ROUNDS: u64 = 10;

/// Never returns.
pub fn run(state: Arc<HostState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut metadata = state.cluster.controller.watch();
        let mut replicas = Replicas::new(state.clone());
        let (mut wanted, mut next_backlog) = (None, Instant::now());
        for round in 0.. {
            let next_round = Instant::now() + ROUND;
            if wanted.is_none() || metadata.has_changed().unwrap_or(false) {
                let image = metadata.borrow_and_update().image.clone();
                let keys = Arc::new(indexed_replicas(&image, state.node_id()));
                if wanted.as_ref() != Some(&keys) {
                    wanted = Some(keys.clone());
                    (replicas, ()) = replicas.on_thread(move |it| it.keep_only(&keys)).await;
                }
            }
            let Some(keys) = wanted.clone().filter(|it| !it.is_empty()) else {
                if metadata.changed().await.is_err() {
                    return;
                }
                metadata.mark_changed();
                continue;
            };
            let is_thorough = round % THOROUGH_ROUNDS == THOROUGH_ROUNDS - 1;
            let has_more;
            (replicas, has_more) = replicas
                .on_thread(move |it| it.index_recent(&keys, is_thorough))
                .await;
            while next_backlog < next_round && replicas.next_with_backlog().is_some() {
                sleep_until(next_backlog).await;
                let began = Instant::now();
                let read_bytes;
                (replicas, read_bytes) = replicas.on_thread(Replicas::index_backlog).await;
                let values = KeyIndexValues::resolve(
                    &state.image(),
                    state.node_id(),
                    &state.settings().given,
                );
                let rate = values.dlog_key_index_bytes_per_second as f64;
                next_backlog = began + Duration::from_secs_f64(read_bytes as f64 / rate);
                if Instant::now() >= next_round {
                    break;
                }
            }
            if !has_more {
                sleep_until(next_round).await;
            }
        }
    })
}

/// The replicas on a node that should have an index.
fn indexed_replicas(image: &MetadataImage, node_id: i32) -> BTreeSet<PartitionKey> {
    let topics = image.topics().filter(|topic| has_key_index(&topic.configs));
    let replicas = topics.flat_map(|topic| {
        let indexes = (0..).take(topic.partitions.len());
        let own = indexes.filter(move |index| directories::is_replica(topic, *index, node_id));
        own.map(|index| (topic.id, index))
    });
    replicas.collect()
}

fn directory_name((topic, index): PartitionKey) -> String {
    format!("{}-{index}", topic.simple())
}

struct Replica {
    partition: Weak<Partition>,
    indexer: Indexer,
}

/// The replicas with an index. Its methods block on the disk, unless they say otherwise.
struct Replicas {
    state: Arc<HostState>,
    dir: PathBuf,
    /// The hash key of new indexes. A lookup hashes its key once for each hash key, so they share one.
    hash_key: Option<HashKey>,
    open: BTreeMap<PartitionKey, Replica>,
    /// The replicas whose last attempt has failed. A failure is logged once.
    failing: BTreeSet<PartitionKey>,
}

impl Replicas {
    fn new(state: Arc<HostState>) -> Self {
        Self {
            dir: state.config.data_dir.join(DIRECTORY),
            state,
            hash_key: None,
            open: BTreeMap::new(),
            failing: BTreeSet::new(),
        }
    }

    /// Runs work on a blocking thread.
    async fn on_thread<T: Default + Send + 'static>(
        mut self,
        work: impl FnOnce(&mut Self) -> T + Send + 'static,
    ) -> (Self, T) {
        let state = self.state.clone();
        let done = state.run_blocking(move || {
            let result = work(&mut self);
            (self, result)
        });
        // After a panic, the indexes are opened again.
        done.await
            .unwrap_or_else(|_| (Self::new(state), T::default()))
    }

    /// Removes the indexes of all other replicas.
    fn keep_only(&mut self, wanted: &BTreeSet<PartitionKey>) {
        self.open.retain(|key, _| wanted.contains(key));
        self.failing.retain(|key| wanted.contains(key));
        self.state
            .key_indexes
            .published
            .write()
            .retain(|key, _| wanted.contains(key));
        let (disk, names) = (
            &self.state.env.disk,
            wanted.iter().copied().map(directory_name),
        );
        let names: BTreeSet<_> = names.collect();
        let removed = disk.list(&self.dir).and_then(|entries| {
            let mut unwanted = entries
                .iter()
                .filter(|it| it.is_dir && !names.contains(&it.name));
            unwanted.try_for_each(|it| disk.remove_dir_all(&self.dir.join(&it.name)))
        });
        if let Err(error) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(event = "key_index_failed", dir = %self.dir.display(), %error, "a key index that is no longer needed was not removed");
        }
    }

    /// Opens the indexes of new replicas, and indexes recent records. Returns whether the time of a round was not enough.
    fn index_recent(&mut self, wanted: &BTreeSet<PartitionKey>, is_thorough: bool) -> bool {
        let state = self.state.clone();
        let deadline = state.env.threads.now() + ROUND;
        let scope = if is_thorough {
            Scope::RecentWithTail
        } else {
            Scope::Recent
        };
        let mut unfinished = VecDeque::new();
        for &key in wanted {
            if is_thorough || !self.failing.contains(&key) {
                self.open_if_new(key);
            }
            if let Some(replica) = self.open.get_mut(&key).filter(|_| is_thorough) {
                replica.indexer.retry_failed();
            }
            if self.step(key, scope).has_more {
                unfinished.push_back(key);
            }
        }
        while state.env.threads.now() < deadline
            && let Some(key) = unfinished.pop_front()
        {
            if self.step(key, Scope::Recent).has_more {
                unfinished.push_back(key);
            }
        }
        !unfinished.is_empty()
    }

    fn open_if_new(&mut self, key: PartitionKey) {
        let Some(partition) = self.state.partitions.by_key(key) else {
            return;
        };
        let is_open = |replica: &Replica| replica.partition.as_ptr() == Arc::as_ptr(&partition);
        if self.open.get(&key).is_some_and(is_open) {
            return;
        }
        self.open.remove(&key);
        let Ok(log) = partition.online_log() else {
            return;
        };
        let random = || u64::from_ne_bytes(self.state.random.bytes());
        let hash_key = *self.hash_key.get_or_insert_with(|| [random(), random()]);
        let (disk, dir) = (
            self.state.env.disk.clone(),
            self.dir.join(directory_name(key)),
        );
        match Indexer::open(disk, dir, log, (hash_key, random())) {
            Ok(indexer) => {
                let replica = Replica {
                    partition: Arc::downgrade(&partition),
                    indexer,
                };
                replica.publish(&self.state, key);
                self.open.insert(key, replica);
            }
            Err(error) => {
                let mut missing = Index::default();
                missing.unindexed_bytes = log.size_bytes();
                let published = (Arc::downgrade(&partition), Arc::new(missing));
                self.state
                    .key_indexes
                    .published
                    .write()
                    .insert(key, published);
                self.record_failure(&partition, &error);
            }
        }
    }

    /// The first replica with existing records to index. Does not block.
    fn next_with_backlog(&self) -> Option<PartitionKey> {
        if self.state.guard.level().needs_space() {
            return None;
        }
        let has_backlog = |replica: &Replica| {
            let partition = replica.partition.upgrade();
            let log = partition.as_ref().and_then(|it| it.online_log().ok());
            log.is_some_and(|log| !replica.indexer.is_idle(log, Scope::Backlog))
        };
        let mut replicas = self.open.iter();
        replicas
            .find(|(_, it)| has_backlog(it))
            .map(|(key, _)| *key)
    }

    /// Takes one step through the existing records, and returns the bytes that it has read.
    fn index_backlog(&mut self) -> u64 {
        let key = self.next_with_backlog();
        let read_bytes = key.map_or(0, |key| self.step(key, Scope::Backlog).read_bytes);
        self.state.env.flusher.pacer().spend(read_bytes);
        read_bytes
    }

    fn step(&mut self, key: PartitionKey, scope: Scope) -> Work {
        let Some(replica) = self.open.get_mut(&key) else {
            return Work::default();
        };
        let Some(partition) = replica.partition.upgrade() else {
            return Work::default();
        };
        // A full disk needs its space for records. Runs that retention has made obsolete are still removed.
        let scope = if self.state.guard.level().needs_space() {
            Scope::Nothing
        } else {
            scope
        };
        let log = match partition.online_log() {
            Ok(log)
                if !self.state.stopping.is_cancelled() && !replica.indexer.is_idle(log, scope) =>
            {
                log
            }
            _ => return Work::default(),
        };
        let result = replica.indexer.step(log, scope);
        replica.publish(&self.state, key);
        match result {
            Ok(work) => {
                if work.written_bytes > 0 {
                    self.state.env.flusher.pacer().spend(work.written_bytes);
                    self.failing.remove(&key);
                }
                work
            }
            Err(error) => {
                self.record_failure(&partition, &error);
                Work::default()
            }
        }
    }

    fn record_failure(&mut self, partition: &Partition, error: &dlog_key_index::Error) {
        let is_open = partition.online_log().is_ok() && !self.state.stopping.is_cancelled();
        if is_open && self.failing.insert(partition.key()) {
            tracing::warn!(event = "key_index_failed", topic = %partition.topic, partition = partition.index, %error, "records were not indexed: lookups scan them, and this node keeps retrying");
        }
    }
}

impl Replica {
    fn publish(&self, state: &HostState, key: PartitionKey) {
        let index = (self.partition.clone(), self.indexer.index());
        state.key_indexes.published.write().insert(key, index);
    }
}
