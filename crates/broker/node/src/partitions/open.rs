//! Opens logs, several at a time: those of a topic, or at the start all of them.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::disk::{self, OpenMode};
use dlog_storage::integrity::ReplicaContext;
use dlog_storage::{History, Journal, Log, LogConfig, LogEnv, NoteFirstFlush, StorageError};
use parking_lot::Mutex;
use uuid::Uuid;

use super::directories::{self, Owner, PARTITION_METADATA, Retired, folder_name, owner_text};
use super::partition::{PartitionId, Unopened};
use super::{
    Agendas, FlushedPartitions, HostedTopic, Partition, PartitionAlerts, TopicSettings, case,
};
use crate::metrics::Metrics;

/// Number of partitions for which one more thread is worth its cost.
const PARTITIONS_PER_THREAD: usize = 16;

/// Approximate number of descriptors that the opening of one log needs at a time.
const DESCRIPTORS_PER_LOG: usize = 4;

/// Checks that logs can be opened, so that no topic is created whose partitions are all offline at first.
///
/// # Errors
/// When descriptors are short, with the way to get more.
pub fn check_descriptors(env: &LogEnv, data_dir: &Path) -> Result<(), StorageError> {
    let open = |_| {
        let opened = env.disk.open_dir(data_dir);
        opened.map_err(|error| StorageError::io("open", data_dir, error))
    };
    (0..DESCRIPTORS_PER_LOG)
        .map(open)
        .collect::<Result<Vec<_>, _>>()?;
    Ok(())
}

/// Opens partitions.
pub struct Opener<'a> {
    pub env: &'a LogEnv,
    pub data_dir: &'a Path,
    pub metrics: &'a Metrics,
    pub flushed: &'a Arc<FlushedPartitions>,
    pub journal: &'a Journal,
    pub agendas: &'a Arc<Agendas>,
    pub alerts: &'a PartitionAlerts,
    /// The metadata, which tell the owner of a folder that is in the way.
    pub image: &'a MetadataImage,
    /// This node.
    pub node_id: i32,
    /// Largest number of threads that open partitions at a time.
    pub threads: usize,
}

/// A topic whose partitions are opened.
pub struct TopicToOpen {
    pub topic: Arc<TopicImage>,
    pub settings: Arc<ArcSwap<TopicSettings>>,
    /// The partitions that are open already.
    pub open: Vec<Arc<Partition>>,
}

impl Opener<'_> {
    /// Opens the log of a partition, creating it when missing. A failure makes a partition that is offline and
    /// says why; others are not affected.
    fn open(
        &self,
        topic: &TopicImage,
        index: i32,
        now: &PartitionState,
        config: LogConfig,
    ) -> Arc<Partition> {
        let dir = self.data_dir.join(folder_name(&topic.name, index));
        let log = self.open_log(&dir, topic, index, config);
        self.metrics.opened.inc();
        if let Err(unopened) = &log {
            self.report_offline(topic, index, unopened);
        }
        let id = PartitionId {
            topic: topic.name.clone(),
            topic_id: topic.id,
            index,
            dir,
        };
        let (agendas, alerts) = (self.agendas.clone(), self.alerts.clone());
        Partition::new(id, log, now.clone(), agendas, alerts)
    }

    pub fn open_log(
        &self,
        dir: &Path,
        topic: &TopicImage,
        index: i32,
        config: LogConfig,
    ) -> Result<Arc<Log>, Unopened> {
        let history = self.claim_folder(dir, topic, index)?;
        let replicated = topic.partition(index).filter(|now| now.replicas.len() > 1);
        let replica = ReplicaContext {
            max_epoch: replicated.map(|now| now.leader_epoch),
            has_in_sync_peer: replicated
                .is_some_and(|now| now.isr.iter().any(|it| *it != self.node_id)),
        };
        // The storage engine logs the result of the recovery.
        let (log, _) = self.journal.open_replica(dir, config, &history, replica)?;
        Ok(log)
    }

    pub fn report_offline(&self, topic: &TopicImage, partition: i32, unopened: &Unopened) {
        if unopened.is_damaged {
            self.metrics.damaged_on_disk.inc();
        }
        let reason = &unopened.reason;
        tracing::error!(event = "partition_offline", topic = %topic.name, partition, %reason, "the partition is offline");
    }

    /// Makes sure that the folder belongs to this incarnation of the topic: moves the folder of another one away, and
    /// marks an unmarked one. Returns whether there must be a log in it.
    fn claim_folder(
        &self,
        dir: &Path,
        topic: &TopicImage,
        index: i32,
    ) -> Result<History, Unopened> {
        let disk = &*self.env.disk;
        let failed = |error: std::io::Error| Unopened::io(dir, error);
        let was_flushed = self.flushed.contains(topic.id, index);
        let mut owner = directories::owner(disk, dir).map_err(failed)?;
        if let Some(twin) = self.twin_with_folder(topic, index, owner) {
            return Err(failed(std::io::Error::other(case::offline_reason(twin))));
        }
        let is_another = match owner {
            Some(Owner::Topic(id)) => id != topic.id,
            // It may belong to another topic, and none of its records was acknowledged.
            Some(Owner::Unmarked | Owner::Damaged) => !was_flushed,
            None => false,
        };
        if is_another {
            let name = folder_name(&topic.name, index);
            let retired = directories::retire(disk, self.data_dir, self.image, self.node_id, &name);
            let retired = retired.map_err(failed)?;
            if matches!(retired, Some(Retired::MovedAside)) {
                self.metrics.stray_folders.inc();
            }
            owner = owner.filter(|_| retired.is_none());
        }
        if was_flushed {
            let path = dir.join(PARTITION_METADATA);
            return match owner {
                // If the folder is missing, the log reports the loss.
                Some(Owner::Topic(_)) | None => Ok(History::Flushed),
                Some(Owner::Unmarked) => {
                    let text = owner_text(topic.id);
                    disk::replace_file(disk, &path, text.as_bytes()).map_err(failed)?;
                    Ok(History::Flushed)
                }
                Some(Owner::Damaged) => Err(Unopened::damaged(format!(
                    "{} is damaged: it has no topic id. Remove the file if you are sure that the directory belongs to this topic",
                    path.display()
                ))),
            };
        }
        self.flushed.reserve().map_err(failed)?;
        if !matches!(owner, Some(Owner::Topic(_))) {
            disk.create_dir(dir).map_err(failed)?;
            directories::mark(disk, dir, topic.id).map_err(failed)?;
        }
        Ok(History::NeverFlushed(
            self.first_flush(dir, topic.id, index),
        ))
    }

    /// The topic that has the folder of this partition, because their names differ only in case.
    fn twin_with_folder<'a>(
        &'a self,
        topic: &'a TopicImage,
        index: i32,
        owner: Option<Owner>,
    ) -> Option<&'a Arc<TopicImage>> {
        if let Some(Owner::Topic(id)) = owner
            && let Some(other) = self.image.topic_by_id(id)
        {
            return case::are_twins(&other.name, &topic.name).then_some(other);
        }
        if !self.env.disk.ignores_case(self.data_dir) {
            return None;
        }
        let was_flushed = |id| self.flushed.contains(id, index);
        case::twins(self.image, &topic.name)
            .filter(|twin| directories::is_replica(twin, index, self.node_id))
            .find(|twin| case::gets_new_folder(twin, topic, was_flushed))
    }

    /// The function that the log of a new partition calls before its first flush counts.
    fn first_flush(&self, dir: &Path, id: Uuid, index: i32) -> NoteFirstFlush {
        let (disk, flushed) = (self.env.disk.clone(), self.flushed.clone());
        let mark = dir.join(PARTITION_METADATA);
        Arc::new(move || {
            // The log has synced the folder, so the file's name is durable.
            let file = disk.open(&mark, OpenMode::ReadWrite);
            let file = file.map_err(|error| StorageError::io("open", &mark, error))?;
            // After a failed sync the next one succeeds without the lost bytes. So each attempt writes them again.
            let written = file.write_all_at(&mut [IoSlice::new(owner_text(id).as_bytes())], 0);
            let synced = written.and_then(|()| file.sync_data());
            synced.map_err(|error| StorageError::io("sync", &mark, error))?;
            flushed.add(id, index)
        })
    }

    /// Opens the partitions of topics that belong to this node. Threads take partitions, not topics, so that those of
    /// one large topic are opened in parallel too.
    pub fn open_topics(&self, topics: Vec<TopicToOpen>) -> Vec<Arc<HostedTopic>> {
        let mut work = Vec::new();
        for (at, one) in topics.iter().enumerate() {
            let is_open = |index: i32| one.open.iter().any(|open| open.index == index);
            let own = (0..).zip(one.topic.partitions.iter());
            let own =
                own.filter(|(index, now)| now.replicas.contains(&self.node_id) && !is_open(*index));
            work.extend(own.map(|(index, now)| (at, index, now)));
        }
        let next = AtomicUsize::new(0);
        let opened = Mutex::new(Vec::with_capacity(work.len()));
        self.metrics.to_open.inc_by(work.len() as i64);
        let open_next = || {
            while let Some(&(at, index, now)) = work.get(next.fetch_add(1, Ordering::Relaxed)) {
                let TopicToOpen {
                    topic, settings, ..
                } = &topics[at];
                let partition = self.open(topic, index, now, settings.load().log.clone());
                opened.lock().push((at, partition));
                self.metrics.to_open.dec();
            }
        };
        let threads = work.len().div_ceil(PARTITIONS_PER_THREAD).min(self.threads);
        self.env
            .threads
            .side_by_side(threads, "dlog-open", open_next);
        let mut opened = opened.into_inner();
        opened.sort_unstable_by_key(|(at, partition)| (*at, partition.index));
        let mut opened = opened.into_iter().peekable();
        let mut hosted = Vec::with_capacity(topics.len());
        for (at, one) in topics.into_iter().enumerate() {
            let mut partitions = one.open;
            while let Some((_, partition)) = opened.next_if(|(of, _)| *of == at) {
                partitions.push(partition);
            }
            let metrics = self.metrics.topic(&one.topic.name);
            let (name, id) = (one.topic.name.clone(), one.topic.id);
            let topic = HostedTopic::new(name, id, one.settings, partitions, metrics);
            hosted.push(Arc::new(topic));
        }
        hosted
    }
}
