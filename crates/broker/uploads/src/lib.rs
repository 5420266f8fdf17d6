//! Uploads the partitions that this node leads to object storage (the *store*), reads offloaded records from there, and restores
//! partitions. [`Remote`] is the entry point.
//!
//! ```text
//!           every second        ┌─► change: uploads segments, then writes the manifest
//!  logs ──► scan ──► Progress ──┤
//!                               └─► tails, every 10 s ──► marks, to the followers
//! ```
//!
//! * `session`: the use of one store, from its check until the settings change.
//! * `scan`: finds the led partitions, and starts their changes; `led`: the state of one of them.
//! * `change`: one change of a manifest; `compare`: checks a manifest against the log; `read`: batches from a log;
//!   `upload`: segments from these batches; `whole_copy`: a new copy of the whole log.
//! * `tails`: writes tails. `marks`: how far partitions are copied, on leaders and followers; compaction stops there.
//! * `complete`: the time until which the store has all records. `handover`: keeps it correct while partitions move.
//! * `deleted`: uploads the rest of a deleted topic before its directories are removed.
//! * `restoring`: restores partitions; `restored_log`: the appends to one of them; `attach`: its released segments;
//!   `retention_pause`: suspends retention afterwards.
//!
//! These modules are for tiered storage:
//!
//! * `store_id`: makes sure that all nodes have the same store. `stale`: checks a leader that may lack records.
//! * `refill`: downloads the records that such a leader lacks.
//! * `replace`: uploads segments again; `release`: releases segments, and offloads local ones; `retention`: finds the due ones.
//! * `compacted`: makes sure that the segments of a log that was compacted equal that log.
//! * `reader`: reads offloaded records. `mend`: repairs a manifest, and gives up lost records.
//! * `released_end`: the offsets for ListOffsets and Fetch. `whole_log`: the offsets and sizes for lag and timelines. `metrics`: the metrics.
//!
//! `dlog-remote` makes the decisions, and `dlog-backup` reads and writes the objects.
//!
//! *No worker thread, lock or acknowledgement waits for the store. Only committed and flushed records are copied,
//! except that a deleted topic is copied up to its log end.*
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod attach;
mod change;
mod compacted;
mod compare;
mod complete;
mod deleted;
mod handover;
mod led;
mod marks;
mod mend;
mod metrics;
mod pace;
mod read;
mod reader;
mod refill;
mod release;
mod released_end;
mod replace;
mod restored_log;
mod restoring;
mod retention;
mod retention_pause;
mod scan;
mod session;
mod stale;
mod store_id;
mod tails;
mod upload;
mod whole_copy;
mod whole_log;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Cluster;
use dlog_broker_cluster::message::uploads::NodeCopies;
use dlog_broker_node::NodeState;
use dlog_broker_node::error::BrokerError;
use dlog_broker_node::partitions::{Partitions, TopicSettings};
use dlog_env::task::BoxFuture;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::RemoteValues;
use dlog_objects::Location;
use dlog_remote::Periods;
use dlog_storage::StorageError;
use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce, watch};

pub use self::deleted::{last_leader, prepare_deleted_logs};
pub use self::metrics::encode_tiered;
pub use self::reader::ReadRequest;
pub use self::reader::RecordRead;
pub use self::reader::read_records;
pub use self::session::Session;
pub use self::whole_log::NextRecord;

/// How long a start waits to learn whether another cluster has replaced this one.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stop waits for the last tail.
const LAST_TAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// The first pause after a failure, in ms. It doubles with each further one.
const FIRST_RETRY_MS: i64 = 1000;

/// The reason why a step of copying or restoring failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error(transparent)]
    Store(#[from] dlog_backup::Error),
    #[error(transparent)]
    Log(#[from] StorageError),
    /// The next attempt begins from the new state.
    #[error("the log or its leader has changed meanwhile")]
    Changed,
    /// The manifest of a tiered partition, or the log of a deleted one, cannot be trusted. The text gives the reason.
    #[error("{0}")]
    Halted(String),
    #[error("{0}")]
    Other(String),
}

impl From<dlog_objects::StoreError> for Failed {
    fn from(error: dlog_objects::StoreError) -> Self {
        Self::Store(error.into())
    }
}

impl From<dlog_remote::NotContiguous> for Failed {
    fn from(error: dlog_remote::NotContiguous) -> Self {
        Self::Other(error.to_string())
    }
}

/// The copies and restores of this node.
pub struct Remote {
    node: Arc<NodeState>,
    cluster: Arc<Cluster>,
    partitions: Arc<Partitions>,
    session: watch::Sender<Option<Arc<Session>>>,
    marks: marks::KnownMarks,
    restores: restoring::Restores,
    deleted: deleted::DeletedTopics,
    /// The things that fail at the moment, by the name of the work.
    problems: Mutex<BTreeMap<&'static str, String>>,
    /// Whether the store says that another cluster has replaced this one.
    superseded: watch::Sender<bool>,
    /// Set when the store was asked for that, or there is no store.
    mark_is_read: SetOnce<()>,
    settings_changed: Notify,
}

/// The store that the settings name.
///
/// # Errors
/// When the URL or an option is not valid.
pub fn location(settings: &RemoteValues) -> Result<Option<Location>, BrokerError> {
    let wrong = |name| {
        move |error: dlog_objects::LocationError| BrokerError::Config {
            name,
            reason: error.to_string(),
        }
    };
    let options = &settings.dlog_remote_options;
    Location::check_options(options).map_err(wrong("dlog.remote.options"))?;
    let url = settings
        .dlog_remote_url
        .as_deref()
        .filter(|url| !url.is_empty());
    url.map(|url| Location::parse(url, options))
        .transpose()
        .map_err(wrong("dlog.remote.url"))
}

/// The intervals, by the current settings.
pub fn periods(node: &NodeState) -> Periods {
    let settings = &node.settings().remote;
    Periods {
        tail_ms: settings.dlog_remote_tail_ms,
        max_age_ms: settings.dlog_remote_copy_max_age_ms,
        delete_delay_ms: settings.dlog_remote_delete_delay_ms,
    }
}

/// Waits for a time in ms.
pub async fn sleep_ms(ms: i64) {
    tokio::time::sleep(Duration::from_millis(ms.max(0).cast_unsigned())).await;
}

/// A random time between half and one and a half of this one.
fn around(node: &NodeState, ms: i64) -> i64 {
    let random = u64::from_le_bytes(node.random.bytes()) >> 1;
    ms / 2 + random.cast_signed() % (ms + 1)
}

/// The pause after so many failures in a row, in ms.
fn retry_ms(node: &NodeState, failures: u32, most_ms: i64) -> i64 {
    let first_ms = FIRST_RETRY_MS.min(periods(node).tick_ms());
    around(
        node,
        (first_ms << failures.saturating_sub(1).min(20)).min(most_ms),
    )
}

/// Runs work that waits for the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    node: &NodeState,
    work: impl FnOnce() -> Result<T, Failed> + Send + 'static,
) -> Result<T, Failed> {
    node.run_blocking(work)
        .await
        .map_err(|error| Failed::Other(error.to_string()))?
}

impl Remote {
    pub fn new(node: Arc<NodeState>, cluster: Arc<Cluster>, partitions: Arc<Partitions>) -> Self {
        Self {
            node,
            cluster,
            partitions,
            session: watch::Sender::new(None),
            marks: marks::KnownMarks::default(),
            restores: restoring::Restores::default(),
            deleted: deleted::DeletedTopics::default(),
            problems: Mutex::default(),
            superseded: watch::Sender::new(false),
            mark_is_read: SetOnce::new(),
            settings_changed: Notify::new(),
        }
    }

    /// The use of the store, if there is one.
    pub fn session(&self) -> Option<Arc<Session>> {
        self.session.borrow().clone()
    }

    /// The settings on this node of a topic that has these settings of its own.
    pub fn topic_settings(
        &self,
        image: &MetadataImage,
        own: &BTreeMap<String, String>,
    ) -> TopicSettings {
        TopicSettings::resolve(own, image, self.node.node_id(), &self.node.settings())
    }

    /// Waits until there is a store.
    pub async fn until_session(&self) -> Arc<Session> {
        let mut sessions = self.session.subscribe();
        loop {
            if let Some(session) = sessions.borrow_and_update().clone() {
                return session;
            }
            // The sender lives as long as `self`.
            let _ = sessions.changed().await;
        }
    }

    /// Whether another cluster was recovered from the copies of this one. Then this node serves no clients.
    pub fn is_superseded(&self) -> bool {
        *self.superseded.borrow()
    }

    pub fn watch_superseded(&self) -> watch::Receiver<bool> {
        self.superseded.subscribe()
    }

    /// Waits until [`Remote::is_superseded`] is known, but not for a store that is slow or gone.
    pub async fn until_mark_is_read(&self) {
        let _ = tokio::time::timeout(MARK_TIMEOUT, self.mark_is_read.wait()).await;
    }

    /// Has the store of the current settings used.
    pub fn settings_changed(&self) {
        self.settings_changed.notify_one();
    }

    /// Copies the newest records before the server stops, if the store answers quickly.
    pub async fn write_last_tail(self: &Arc<Self>) {
        if let Some(session) = self.session().filter(|session| session.is_writable(self)) {
            let _ =
                tokio::time::timeout(LAST_TAIL_TIMEOUT, tails::write_last(self, &session)).await;
        }
    }

    /// Notes that some work fails, or no longer. Only the beginning and the end are logged.
    pub fn report(&self, work: &'static str, problem: Option<String>) {
        let mut problems = self.problems.lock();
        match (problems.remove(work), &problem) {
            (None, Some(problem)) => tracing::warn!(event = "remote_failing", work, "{problem}"),
            (Some(_), None) => tracing::info!(
                event = "remote_working",
                work,
                "an object storage problem is resolved"
            ),
            _ => {}
        }
        problems.extend(problem.map(|problem| (work, problem)));
    }

    /// Drops the problem of work that this node no longer does.
    pub fn forget(&self, work: &'static str) {
        self.problems.lock().remove(work);
    }

    /// As [`Remote::report`], for a result.
    pub fn note<T>(&self, work: &'static str, result: Result<T, impl ToString>) -> Option<T> {
        self.report(work, result.as_ref().err().map(ToString::to_string));
        result.ok()
    }

    /// The state of the copies of this node.
    pub fn status(&self, node: &NodeState) -> NodeCopies {
        let mut status = NodeCopies {
            options: node.settings().remote.dlog_remote_options.clone(),
            restored_bytes: self.restores.restored_bytes(),
            problems: self.problems.lock().values().cloned().collect(),
            ..NodeCopies::default()
        };
        status.problems.dedup();
        status.tiered = (self.cluster.image().tiering().store_id()).map(|_| Default::default());
        if let Some(session) = self.session() {
            status.url = Some(session.archive.store.url().to_owned());
            status.counts = session.archive.store.counts();
            for led in session.all_led() {
                led.add_to(&mut status, node.monotonic_ms());
            }
        } else if let Some(tiered) = &mut status.tiered {
            tiered.halted_partitions = self.led_with_offloaded();
            let count = tiered.halted_partitions;
            status.problems.extend((count > 0).then(|| format!("the offloaded records of {count} partitions cannot be read without their dlog.remote.url")));
        }
        status
    }
}

/// Copies and restores partitions until the server stops.
pub fn run(remote: Arc<Remote>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::select! {
            biased;
            () = remote.node.stopping.cancelled() => {}
            () = follow_settings(&remote) => {}
            () = restoring::run(&remote) => {}
            () = stale::run(&remote) => {}
        }
        remote.session.send_replace(None);
    })
}

/// The settings for which a session lasts.
fn session_settings(remote: &Remote) -> Option<(Location, u64, u32)> {
    let settings = &remote.node.settings().remote;
    // The settings were checked when they were given.
    let location = location(settings)
        .ok()
        .flatten()
        .filter(|_| !settings.dlog_read_only)?;
    Some((
        location,
        settings.dlog_remote_copy_buffer_bytes,
        settings.dlog_remote_read_buffer_bytes,
    ))
}

async fn follow_settings(remote: &Arc<Remote>) {
    loop {
        let settings = session_settings(remote);
        let session = settings
            .as_ref()
            .and_then(|(location, buffer_bytes, read_bytes)| {
                remote
                    .note(
                        session::WORK,
                        Session::new(remote, location, *buffer_bytes, *read_bytes),
                    )
                    .map(Arc::new)
            });
        remote.session.send_replace(session.clone());
        let changed = async {
            while session_settings(remote) == settings {
                remote.settings_changed.notified().await;
            }
        };
        match &session {
            Some(session) => tokio::select! {
                biased;
                () = changed => {}
                () = session.run(remote) => {}
            },
            None => {
                let _ = remote.mark_is_read.set(());
                remote.superseded.send_if_modified(std::mem::take);
                changed.await;
            }
        }
        remote.problems.lock().clear();
    }
}
