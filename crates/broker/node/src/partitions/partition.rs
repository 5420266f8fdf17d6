//! One partition: its log, or why it has none, and the fetches that wait for it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use dlog_metadata::TopicImage;
use dlog_replication::PartitionState;
use dlog_storage::{Log, LogEvent, StorageError, integrity};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::mpsc::unbounded_channel;
use uuid::Uuid;

use super::faults::Faults;
use super::followers::Followers;
use super::role::{PartitionAlerts, Roles};
use super::waiting::WaitList;
use super::work_list::{ALL_MARKS, Agendas, PartitionKey};

/// One partition on this node.
#[derive(Debug)]
pub struct Partition {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Index in the topic.
    pub index: i32,
    /// Folder of the log.
    pub dir: PathBuf,
    /// The log. It may be opened later than the partition, which coordinators, for example, hold on to.
    log: OnceLock<Arc<Log>>,
    /// Why there is no log.
    unopened: Mutex<Option<Unopened>>,
    /// Its role among the replicas.
    pub(super) roles: Roles,
    /// Present while the repair task attends to the partition.
    pub(super) faults: Mutex<Option<Box<Faults>>>,
    waiters: WaitList,
    /// The sum of log start and local start at the last notification of the followers.
    notified_start: AtomicI64,
    /// The marks of the periodic tasks whose agenda has this partition.
    marks: AtomicU8,
    agendas: Arc<Agendas>,
}

/// Why a partition has no log.
#[derive(Clone, Debug)]
pub struct Unopened {
    /// The reason, for people.
    pub reason: String,
    /// Whether opening it can be tried again: it failed for want of room, descriptors or permissions, for example.
    /// After a failed flush it is unknown what is on the disk, and damaged files may be about to be restored.
    pub(super) can_retry: bool,
    /// Whether records are damaged or gone.
    pub(super) is_damaged: bool,
    /// Whether the disk cannot read a file. This counts as damage only if it lasts.
    is_unreadable: bool,
    /// The base offset of the segment that could not be read.
    segment: Option<i64>,
}

impl Unopened {
    pub(super) fn new(reason: String) -> Self {
        Self {
            reason,
            can_retry: false,
            is_damaged: false,
            is_unreadable: false,
            segment: None,
        }
    }

    /// As [`Unopened::new`], for damaged records. They are copied from other replicas that have them.
    pub(super) fn damaged(reason: String) -> Self {
        Self {
            is_damaged: true,
            ..Self::new(reason)
        }
    }

    pub(super) fn io(what: &Path, error: std::io::Error) -> Self {
        StorageError::io("prepare", what, error).into()
    }
}

impl From<StorageError> for Unopened {
    fn from(error: StorageError) -> Self {
        Self {
            reason: error.to_string(),
            can_retry: matches!(error, StorageError::Io { .. }) && !error.is_failed_sync(),
            is_damaged: error.is_damage(),
            is_unreadable: integrity::is_unreadable(&error),
            segment: integrity::segment_of(&error).filter(|_| !concerns_index(&error)),
        }
    }
}

/// Whether an I/O error concerns a file that the repair of a segment would not replace.
fn concerns_index(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { path, .. } if path.extension().is_some_and(|it| it != "log"))
}

/// The identity of a partition.
#[derive(Clone, Debug)]
pub struct PartitionId {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Index in the topic.
    pub index: i32,
    /// Folder of the log.
    pub dir: PathBuf,
}

impl Partition {
    /// A partition with its opened log, or offline with the reason. It has no role yet; `now` is its state in the
    /// metadata.
    pub(super) fn new(
        id: PartitionId,
        log: Result<Arc<Log>, Unopened>,
        now: PartitionState,
        agendas: Arc<Agendas>,
        alerts: PartitionAlerts,
    ) -> Arc<Self> {
        let PartitionId {
            topic,
            topic_id,
            index,
            dir,
        } = id;
        let partition = Arc::new(Self {
            topic,
            topic_id,
            index,
            dir,
            log: OnceLock::new(),
            unopened: Mutex::new(None),
            roles: Roles::new(now, alerts),
            faults: Mutex::new(None),
            waiters: WaitList::default(),
            notified_start: AtomicI64::new(0),
            marks: AtomicU8::new(0),
            agendas,
        });
        partition.opened(log);
        partition
    }

    /// A partition of a deleted topic, for reading its log. It has no role, and no periodic task or repair ever sees it.
    pub fn of_deleted_topic(
        topic: &TopicImage,
        index: i32,
        state: PartitionState,
        log: Arc<Log>,
    ) -> Arc<Self> {
        let id = PartitionId {
            topic: topic.name.clone(),
            topic_id: topic.id,
            index,
            dir: log.dir().to_owned(),
        };
        let unheard = PartitionAlerts {
            uncommitted: unbounded_channel().0,
            broken: unbounded_channel().0,
            damaged: unbounded_channel().0,
        };
        Self::new(id, Ok(log), state, Arc::default(), unheard)
    }

    /// Takes the result of opening the log, at first or when it was tried again.
    pub fn opened(self: &Arc<Self>, log: Result<Arc<Log>, Unopened>) {
        match log {
            Ok(log) => {
                let listened = Arc::downgrade(self);
                // This comes before the first append, so that a waiting fetch is notified of the first record.
                log.subscribe(Arc::new(move |event| {
                    if let Some(partition) = listened.upgrade() {
                        partition.handle_event(event);
                    }
                }));
                let watched = Arc::downgrade(self);
                integrity::on_failure(
                    &log,
                    Box::new(move |operation, error| {
                        if let Some(partition) = watched.upgrade() {
                            partition.report_failure(operation, error);
                        }
                    }),
                );
                // It is opened once: the name of the topic is locked, and only one without a log is tried again.
                let _ = self.log.set(log);
                *self.unopened.lock() = None;
            }
            Err(unopened) => *self.unopened.lock() = Some(unopened),
        }
    }

    /// The key of the partition. It stays unique when another topic gets the same name later.
    pub fn key(&self) -> PartitionKey {
        (self.topic_id, self.index)
    }

    /// Notes a change of the log, so that the periodic tasks visit it.
    pub fn changed(&self) {
        // For most records the partition is on all agendas already, and this is all it costs.
        let marked = self.mark_all();
        if marked != ALL_MARKS {
            self.agendas.changed(self.key(), marked);
        }
    }

    /// Sets the marks of all periodic tasks; returns those that were set before.
    pub(super) fn mark_all(&self) -> u8 {
        // Sequentially consistent with `begin_visit`: either the visit sees the change, or the mark is found cleared
        // here.
        self.marks.fetch_or(ALL_MARKS, Ordering::SeqCst)
    }

    /// Clears a mark before the task reads the log, so that later changes put the partition on the agenda again.
    pub(super) fn begin_visit(&self, mark: u8) {
        self.marks.fetch_and(!mark, Ordering::SeqCst);
    }

    /// The log.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` while the partition is offline.
    pub fn log(&self) -> Result<&Arc<Log>, ResponseError> {
        self.log.get().ok_or(ResponseError::KafkaStorageError)
    }

    /// The log, or an error with the reason why there is none.
    ///
    /// # Errors
    /// [`StorageError::Offline`].
    pub fn online_log(&self) -> Result<&Arc<Log>, StorageError> {
        self.log().map_err(|_| StorageError::Offline {
            dir: self.dir.clone(),
            cause: self.offline_reason().unwrap_or_default(),
        })
    }

    /// Why the partition is offline, if it is.
    pub fn offline_reason(&self) -> Option<String> {
        match self.log.get() {
            Some(log) => log.offline_reason().map(str::to_owned),
            None => {
                let unopened = self.unopened.lock();
                unopened.as_ref().map(|unopened| unopened.reason.clone())
            }
        }
    }

    /// Whether it has no log, and opening that can be tried again.
    pub fn can_retry_open(&self) -> bool {
        let unopened = self.unopened.lock();
        unopened.as_ref().is_some_and(|unopened| unopened.can_retry)
    }

    /// Whether it could not be opened because records are damaged or gone.
    pub fn is_damaged(&self) -> bool {
        let unopened = self.unopened.lock();
        unopened
            .as_ref()
            .is_some_and(|unopened| unopened.is_damaged)
    }

    /// Whether it could not be opened because the disk cannot read a file.
    pub fn is_unreadable(&self) -> bool {
        self.unopened
            .lock()
            .as_ref()
            .is_some_and(|it| it.is_unreadable)
    }

    /// Ends the attempts to open it, so that its files can be repaired. Returns `false` if it is open. The topic must be locked.
    pub fn stop_open_attempts(&self) -> bool {
        let mut slot = self.unopened.lock();
        let Some(unopened) = slot.as_mut() else {
            return false;
        };
        unopened.can_retry = false;
        true
    }

    /// The base offset of the segment that keeps the log from opening.
    pub fn unopened_segment(&self) -> Option<i64> {
        self.unopened.lock().as_ref()?.segment
    }

    /// The topic and index, as in `orders-0`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    /// Wakes all waiting fetches: there is more to read, or the partition is gone.
    pub fn wake(&self) {
        self.waiters.wake();
    }

    /// The fetches of clients that wait for this partition.
    pub fn waiters(&self) -> &WaitList {
        &self.waiters
    }

    /// The followers that fetch this partition.
    pub fn followers(&self) -> &Followers {
        &self.roles.followers
    }

    fn handle_event(self: &Arc<Self>, event: LogEvent) {
        match event {
            LogEvent::HighWatermark(_) => {
                self.changed();
                self.wake();
                self.notify_start();
            }
            LogEvent::End(end) => self.end_advanced(end),
            LogEvent::Durable(end) => self.safe_end_advanced(end),
            LogEvent::Offline => {
                let reason = self.offline_reason().unwrap_or_default();
                tracing::error!(event = "partition_offline", topic = %self.topic, partition = self.index, %reason, "the partition is offline");
                self.give_up();
                self.report_if_offline();
                self.wake();
            }
        }
    }

    /// Notifies followers of a new log start or local start, so that they delete the same records even if nothing is appended
    /// any more.
    fn notify_start(&self) {
        let starts = |log: &Arc<Log>| {
            log.log_start_offset()
                .wrapping_add(log.local_start_offset())
        };
        let start = self.log.get().map_or(0, starts);
        if self.notified_start.load(Ordering::Relaxed) != start {
            self.notified_start.store(start, Ordering::Relaxed);
            self.roles.followers.wake(self.key());
        }
    }
}
