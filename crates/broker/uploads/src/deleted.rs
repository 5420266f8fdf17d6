//! Uploads the rest of a deleted topic, and keeps its directories until then.
//!
//! The last leader of each partition opens the log in its renamed directory, and uploads it as a leader of the next epoch would. It
//! then marks the manifest as final. The metadata lists the topic until its directories are removed, so a restart resumes the upload.
//!
//! *Only a complete log makes a manifest final. A log that may lack records changes nothing in object storage.*

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dlog_backup::recovered_metadata::{PROBE_TOPIC, facts_of};
use dlog_broker_node::partitions::directories::{self, Owner, deleted_name, folder_name};
use dlog_broker_node::partitions::{Partition, TopicSettings};
use dlog_env::task::boxed;
use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::TopicFacts;
use dlog_storage::disk::Disk;
use dlog_storage::{History, Journal, Log, StorageError};
use futures_util::{StreamExt, stream};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::change::{self, Change};
use super::led::Led;
use super::{Failed, Remote, Session, marks, periods, retry_ms, sleep_ms};

/// Number of deleted partitions that are open at a time.
const PARALLEL_PARTITIONS: usize = 16;

/// The deleted topics whose directories wait for this node's uploads.
#[derive(Default)]
pub(super) struct DeletedTopics {
    topics: Mutex<BTreeMap<Uuid, Arc<DeletedTopic>>>,
    changed: Notify,
}

struct DeletedTopic {
    image: Arc<TopicImage>,
    facts: Arc<TopicFacts>,
    settings: TopicSettings,
    /// When this process learned of the deletion, by the monotonic clock.
    since_ms: i64,
    /// The partitions whose manifests are not final yet.
    unfinished: Mutex<BTreeMap<i32, Attempt>>,
    /// Whether the directories may be removed. A log is opened only under the read lock, and only while this is false.
    is_released: RwLock<bool>,
}

/// The state of a partition's upload.
#[derive(Clone)]
enum Attempt {
    /// It continues. The text is the last failure.
    Pending(Option<String>),
    /// It cannot succeed, for this reason.
    Impossible(String),
}

/// The replica that contains all committed records of a deleted partition, if the metadata proves that of any.
pub fn last_leader(state: &PartitionState) -> Option<i32> {
    let only_in_sync = state.isr.iter().next().filter(|_| state.isr.len() == 1);
    state.leader.or(only_in_sync.copied())
}

fn led_by(topic: &TopicImage, node: i32) -> impl Iterator<Item = i32> {
    let partitions = (0..).zip(topic.partitions.iter());
    partitions.filter_map(move |(index, it)| (last_leader(it) == Some(node)).then_some(index))
}

/// Prepares the logs of topics that were deleted while this node was down. Call it before their directories are renamed, because
/// the journal identifies a log by that name. With `may_lack_records`, the logs are excluded from uploads instead.
pub fn prepare_deleted_logs(
    (disk, data_dir): (&dyn Disk, &Path),
    journal: &Journal,
    image: &MetadataImage,
    node: i32,
    may_lack_records: bool,
) {
    for topic in image.deleted_topics() {
        for index in led_by(topic, node) {
            let dir = data_dir.join(folder_name(&topic.name, index));
            if may_lack_records {
                exclude(disk, &dir, topic.id);
                exclude(disk, &data_dir.join(deleted_name(topic, index)), topic.id);
            } else if is_of_topic(disk, &dir, topic.id) {
                // A log that still depends on the journal cannot be opened later, and its upload reports that.
                let _ = journal.detach_log(&dir);
            }
        }
    }
}

fn is_of_topic(disk: &dyn Disk, dir: &Path, topic: Uuid) -> bool {
    directories::owner(disk, dir).is_ok_and(|owner| owner == Some(Owner::Topic(topic)))
}

/// Prevents any later upload from a directory of a deleted topic.
fn exclude(disk: &dyn Disk, dir: &Path, topic: Uuid) {
    if is_of_topic(disk, dir, topic) {
        // A disk that rejects this also rejects the removal of the other files.
        let _ = directories::unmark(disk, dir);
    }
}

impl Remote {
    fn settings_of_deleted(&self, topic: &TopicImage) -> Option<TopicSettings> {
        (marks::has_store(self) && *topic.name != *PROBE_TOPIC)
            .then(|| self.topic_settings(&self.cluster.image(), &topic.configs))
            .filter(|settings| settings.is_copied)
    }

    /// The partitions of a deleted topic that this node must upload. Close their logs before their directories are renamed.
    pub fn partitions_to_finish(&self, topic: &TopicImage) -> BTreeSet<i32> {
        match self.settings_of_deleted(topic) {
            Some(_) => led_by(topic, self.node.node_id()).collect(),
            None => BTreeSet::new(),
        }
    }

    /// Begins to upload the rest of a deleted topic from its renamed directories. A repeated call changes nothing.
    pub fn finish_uploads(&self, topic: &Arc<TopicImage>) {
        let Some(settings) = self.settings_of_deleted(topic) else {
            return;
        };
        let own = led_by(topic, self.node.node_id());
        let unfinished = own.map(|index| (index, Attempt::Pending(None))).collect();
        let deleted = DeletedTopic {
            image: topic.clone(),
            facts: Arc::new(facts_of(topic)),
            settings,
            since_ms: self.node.monotonic_ms(),
            unfinished: Mutex::new(unfinished),
            is_released: RwLock::new(false),
        };
        let mut topics = self.deleted.topics.lock();
        topics.entry(topic.id).or_insert_with(|| Arc::new(deleted));
        self.deleted.changed.notify_one();
    }

    /// Whether the directories of a deleted topic may be removed now. An upload that takes too long, or whose disk space is needed,
    /// ends here. Waits for the disk.
    pub fn release_deleted(&self, id: Uuid) -> bool {
        let Some(topic) = self.deleted.topics.lock().get(&id).cloned() else {
            return true;
        };
        let waited_ms = self.node.monotonic_ms() - topic.since_ms;
        let obstacle = if self.node.guard.level().needs_space() {
            Some("the disk is nearly full")
        } else if !marks::has_store(self) {
            Some("object storage is no longer configured")
        } else {
            (waited_ms >= periods(&self.node).final_upload_ms()).then_some("it took too long")
        };
        if obstacle.is_none() && !topic.pending().is_empty() {
            return false;
        }
        *topic.is_released.write() = true;
        self.deleted.topics.lock().remove(&id);
        self.deleted.changed.notify_one();

        let unfinished = topic.unfinished.lock().clone();
        for index in unfinished.keys() {
            // A crash during the removal would otherwise leave a partial log that passes for the whole one.
            exclude(&*self.node.env.disk, &topic.dir(self, *index), id);
        }
        if let Some(attempt) = unfinished.values().next() {
            let (reason, error) = match attempt {
                Attempt::Pending(error) => (obstacle, error.as_deref()),
                Attempt::Impossible(error) => (None, Some(&**error)),
            };
            tracing::warn!(event = "remote_upload_abandoned", topic = %topic.image.name, partitions = unfinished.len(), reason, error, "a deleted topic is removed before its upload has finished: a restore may lack its last records");
        }
        true
    }
}

impl DeletedTopic {
    fn pending(&self) -> Vec<i32> {
        let unfinished = self.unfinished.lock();
        let pending = (unfinished.iter()).filter(|(_, it)| matches!(it, Attempt::Pending(_)));
        pending.map(|(index, _)| *index).collect()
    }

    fn dir(&self, remote: &Remote, index: i32) -> PathBuf {
        let data_dir = &remote.node.config.data_dir;
        data_dir.join(deleted_name(&self.image, index))
    }

    /// Opens a log, and leads it in `epoch`. Waits for the disk.
    fn open(&self, remote: &Remote, index: i32, epoch: i32) -> Result<Arc<Log>, Failed> {
        let (env, dir) = (&remote.node.env, self.dir(remote, index));
        let incomplete = |reason: &str| Failed::Halted(format!("{} {reason}", dir.display()));
        let is_released = self.is_released.read();
        let owner = directories::owner(&*env.disk, &dir);
        let owner = owner.map_err(|error| StorageError::io("read", &dir, error))?;
        if *is_released || owner != Some(Owner::Topic(self.image.id)) {
            return Err(incomplete("is missing, or may lack records"));
        }
        let log = match Log::open_known(env, &dir, self.settings.log.clone(), &History::Flushed) {
            Ok((log, _)) => log,
            Err(error @ StorageError::Io { .. }) => return Err(error.into()),
            Err(error) => return Err(incomplete(&format!("cannot be opened: {error}"))),
        };
        if log.recovery_cut().is_some_and(|cut| cut.sound.is_some()) {
            exclude(&*env.disk, &dir, self.image.id);
            return Err(incomplete("has lost records to damage"));
        }
        log.lead(epoch, false)?;
        Ok(log)
    }
}

/// Never returns. Dropping it ends all uploads.
pub(super) async fn run(remote: &Arc<Remote>, session: &Arc<Session>) {
    let turns = Arc::new(Semaphore::new(PARALLEL_PARTITIONS));
    let mut running = BTreeMap::<Uuid, (Arc<DeletedTopic>, JoinSet<()>)>::new();
    loop {
        let topics = remote.deleted.topics.lock().clone();
        running.retain(|id, (own, _)| topics.get(id).is_some_and(|it| Arc::ptr_eq(it, own)));
        for (id, topic) in topics {
            running.entry(id).or_insert_with(|| {
                let (remote, session, turns) = (remote.clone(), session.clone(), turns.clone());
                let (mut task, own) = (JoinSet::new(), topic.clone());
                task.spawn(boxed(async move {
                    upload_topic(&remote, &session, &own, &turns).await;
                }));
                (topic, task)
            });
        }
        remote.deleted.changed.notified().await;
    }
}

/// Repeats the uploads of a topic's partitions until none is pending.
async fn upload_topic(
    remote: &Arc<Remote>,
    session: &Session,
    topic: &Arc<DeletedTopic>,
    turns: &Semaphore,
) {
    let attempt = |index: i32| async move {
        let _turn = turns.acquire().await;
        while !(session.is_writable(remote) && session.answers.load(Ordering::Acquire)) {
            sleep_ms(periods(&remote.node).tick_ms()).await;
        }
        let result = upload_partition(remote, session, topic, index).await;
        let mut unfinished = topic.unfinished.lock();
        match result {
            Ok(()) => unfinished.remove(&index),
            Err(error @ (Failed::Halted(_) | Failed::Store(dlog_backup::Error::Fenced(_)))) => {
                unfinished.insert(index, Attempt::Impossible(error.to_string()))
            }
            Err(error) => unfinished.insert(index, Attempt::Pending(Some(error.to_string()))),
        };
    };
    for failures in 1.. {
        let attempts = stream::iter(topic.pending());
        (attempts.for_each_concurrent(PARALLEL_PARTITIONS, attempt)).await;
        if topic.pending().is_empty() {
            return;
        }
        let most_ms = periods(&remote.node).tail_ms;
        sleep_ms(retry_ms(&remote.node, failures, most_ms)).await;
    }
}

/// Uploads a log up to its end, and marks its manifest as final.
async fn upload_partition(
    remote: &Arc<Remote>,
    session: &Session,
    topic: &Arc<DeletedTopic>,
    index: i32,
) -> Result<(), Failed> {
    let state = topic.image.partition(index).ok_or(Failed::Changed)?;
    // The higher epoch fences a change that was under way at the deletion.
    let epoch = state.leader_epoch.saturating_add(1);
    let id = (topic.image.id, index).into();
    let stored = session.archive.open_manifest(id, epoch).await?;
    // The directory may be partly removed by now.
    if stored.stored().origin.is_final && stored.stored().leader_epoch() == epoch {
        return Ok(());
    }
    let (opener, own) = (remote.clone(), topic.clone());
    let open = move || own.open(&opener, index, epoch);
    let log = session.read(remote, open).await?;
    let end = log.log_end_offset();
    let partition = Partition::of_deleted_topic(&topic.image, index, state.clone(), log);
    let settings = (true, topic.settings.tiering);
    let led = Led::new(remote, &partition, topic.facts.clone(), settings).ok_or(Failed::Changed)?;
    let led = Arc::new(Led {
        is_deleted: true,
        ..led
    });
    led.state.lock().progress.need(end);
    let last_change = || led.manifest().map(|manifest| manifest.change());
    let is_uploaded = || led.manifest_until(&led.state.lock(), end).is_some();
    while !is_uploaded() {
        let before = last_change();
        match change::run(remote, session, &led).await {
            Ok(()) | Err(Failed::Changed) if last_change() == before => {
                sleep_ms(periods(&remote.node).tick_ms()).await;
            }
            Ok(()) | Err(Failed::Changed) => {}
            Err(error) => return Err(error),
        }
    }
    Change::new(remote, session, &led).make_final(end).await
}
