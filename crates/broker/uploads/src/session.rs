//! The use of one store: its check, its clock, and the mark of a recovery. A session ends when the settings name another store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use dlog_backup::{Archive, clusters};
use dlog_broker_node::NodeState;
use dlog_broker_node::partitions::PartitionKey;
use dlog_objects::{Checked, Location, MAX_CLOCK_ERROR_MS, Severity};
use dlog_remote::Limits;
use dlog_remote::names::Names;
use dlog_storage::Clock;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::complete::Completeness;
use super::handover::{self, Handovers};
use super::led::Led;
use super::pace::Pace;
use super::reader::Reader;
use super::{
    Failed, Remote, blocking, deleted, marks, periods, retry_ms, scan, sleep_ms, store_id, tails,
};

/// The name of the store's own problems.
pub(super) const WORK: &str = "store";

/// Largest size of the batches of a remote segment, unless one batch is larger.
const MAX_SEGMENT_BYTES: u64 = 32 << 20;

/// Number of logs that are read at a time.
const PARALLEL_READS: usize = 4;

/// The use of one store.
pub struct Session {
    location: Location,
    /// For segments and manifests.
    pub archive: Archive,
    /// For tails and checks, which must not wait behind a backlog.
    pub(super) prompt: Archive,
    /// For the controller's work and for operators.
    pub background: Archive,
    /// Reads offloaded records.
    pub(super) reader: Arc<Reader>,
    /// The last time at which the store had the id of the metadata, by the monotonic clock.
    pub(super) store_id_seen_ms: tokio::sync::Mutex<Option<i64>>,
    /// Limits the uploads of tiered topics.
    pub(super) uploaded: Pace,
    /// A random number in the names of the tails.
    pub(super) run: u64,
    /// The number of the next tail.
    pub(super) next_tail: AtomicU64,
    pub(super) buffer_bytes: u64,
    /// One permit for each byte of the buffer.
    buffer: Arc<Semaphore>,
    readers: Semaphore,
    pub(super) led: Mutex<BTreeMap<PartitionKey, Arc<Led>>>,
    pub(super) completeness: Mutex<Completeness>,
    pub(super) handovers: Mutex<Handovers>,
    /// The time of the store less the monotonic time, in ms.
    clock_offset_ms: AtomicI64,
    /// Whether the store has passed a check, and has not been found unfit since.
    is_checked: AtomicBool,
    /// Whether the last check has found the store unusable.
    has_failed_check: AtomicBool,
    /// Whether the last tail has reached the store. Otherwise no change begins: thousands would fail in the same way.
    pub(super) answers: AtomicBool,
}

fn is_unusable(checked: &Checked) -> bool {
    let worst = checked.worst();
    worst.is_some_and(|worst| worst.severity == Severity::Unusable)
}

impl Session {
    pub(super) fn new(
        remote: &Remote,
        location: &Location,
        buffer_bytes: u64,
        read_bytes: u32,
    ) -> Result<Self, dlog_backup::Error> {
        let archive = Archive::new(
            remote.cluster.stores.open(location),
            &remote.node.identity.cluster_id,
        )?;
        let lane = || Archive {
            store: archive.store.lane(),
            ..archive.clone()
        };
        Ok(Self {
            location: location.clone(),
            prompt: lane(),
            background: lane(),
            reader: Arc::new(Reader::new(remote.node.clone(), lane(), read_bytes)),
            store_id_seen_ms: tokio::sync::Mutex::default(),
            uploaded: Pace::default(),
            archive,
            run: u64::from_le_bytes(remote.node.random.bytes()),
            next_tail: AtomicU64::new(0),
            buffer_bytes,
            buffer: Arc::new(Semaphore::new(buffer_bytes as usize)),
            readers: Semaphore::new(PARALLEL_READS),
            led: Mutex::default(),
            completeness: Mutex::default(),
            handovers: Mutex::default(),
            clock_offset_ms: AtomicI64::new(remote.node.now_ms() - remote.node.monotonic_ms()),
            is_checked: AtomicBool::new(false),
            has_failed_check: AtomicBool::new(false),
            answers: AtomicBool::new(true),
        })
    }

    /// Never returns.
    pub(super) async fn run(self: &Arc<Self>, remote: &Arc<Remote>) {
        self.log_start(remote).await;
        tokio::select! {
            biased;
            () = self.watch_mark(remote) => {}
            () = self.keep_checked(remote) => {}
            () = scan::run(remote, self) => {}
            () = deleted::run(remote, self) => {}
            () = tails::run(remote, self) => {}
            () = marks::send(remote, self) => {}
            () = handover::confirm(remote, self) => {}
            () = store_id::begin_after_recovery(remote) => {}
        }
    }

    async fn log_start(&self, remote: &Remote) {
        let (url, location) = (self.location.url(), self.location.clone());
        let endpoint = remote.node.run_blocking(move || location.endpoint()).await;
        tracing::info!(
            event = "remote_started",
            url,
            endpoint = endpoint.ok(),
            "topics are being uploaded to object storage"
        );
        if self.location.ignores_encryption() {
            tracing::warn!(
                event = "remote_option_ignored",
                url,
                "`encryption` and `kms_key` apply only to s3:// URLs: remove them from dlog.remote.options, and turn encryption on in \
                 object storage"
            );
        }
    }

    /// Whether objects may be written now.
    pub fn is_writable(&self, remote: &Remote) -> bool {
        self.is_checked.load(Ordering::Acquire) && !remote.is_superseded()
    }

    /// The reason why no segment is copied at the moment, if there is one.
    pub fn outage(&self, remote: &Remote) -> Option<String> {
        let problems = remote.problems.lock();
        let problem = problems.get(tails::WORK).or(problems.get(WORK)).cloned();
        problem.filter(|_| !(self.is_writable(remote) && self.answers.load(Ordering::Acquire)))
    }

    /// The time by the store's clock, in Unix ms. All times in objects come from it, so a wrong clock of a node shortens no delay.
    pub fn now_ms(&self, node: &NodeState) -> i64 {
        node.monotonic_ms() + self.clock_offset_ms.load(Ordering::Relaxed)
    }

    /// Whether this node and the store agree on the time. Otherwise it is unknown which of them is right.
    pub fn may_delete(&self, remote: &Remote) -> bool {
        self.is_writable(remote)
            && (self.now_ms(&remote.node) - remote.node.now_ms()).abs() <= MAX_CLOCK_ERROR_MS
    }

    pub(super) fn limits(&self, remote: &Remote) -> Limits {
        Limits {
            periods: periods(&remote.node),
            segment_bytes: MAX_SEGMENT_BYTES.min(self.buffer_bytes / 2),
        }
    }

    /// The copies of a partition that this node leads now.
    pub(super) fn led(&self, key: PartitionKey) -> Option<Arc<Led>> {
        let led = self.led.lock().get(&key).cloned();
        led.filter(|led| led.check_leads().is_ok())
    }

    pub(super) fn all_led(&self) -> Vec<Arc<Led>> {
        self.led.lock().values().cloned().collect()
    }

    /// Waits for room in the buffer, for one segment at most.
    pub(super) async fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Failed> {
        let permits = bytes.min(MAX_SEGMENT_BYTES).min(self.buffer_bytes) as u32;
        self.buffer
            .clone()
            .acquire_many_owned(permits)
            .await
            .map_err(|_| Failed::Changed)
    }

    /// Runs work that reads a log. A thousand partitions that move here at once do not take a thousand threads.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        remote: &Remote,
        work: impl FnOnce() -> Result<T, Failed> + Send + 'static,
    ) -> Result<T, Failed> {
        let _turn = self.readers.acquire().await;
        blocking(&remote.node, work).await
    }

    /// Tries the operations of the store, and reads its clock.
    pub async fn check(&self, remote: &Arc<Remote>) -> Checked {
        // This clock does not jump during the check.
        let (node, offset_ms) = (
            remote.node.clone(),
            remote.node.now_ms() - remote.node.monotonic_ms(),
        );
        let clock: Clock = Arc::new(move || node.monotonic_ms() + offset_ms);
        let mut checked = dlog_objects::check(
            &self.prompt.store,
            &Names::check(remote.node.random.uuid()),
            &clock,
        )
        .await;
        if !is_unusable(&checked) && !self.is_checked.load(Ordering::Acquire) {
            checked.require("own copies", self.check_owner(remote).await);
        }
        let has_failed = is_unusable(&checked);
        self.has_failed_check.store(has_failed, Ordering::Release);
        if !has_failed {
            self.clock_offset_ms
                .store(offset_ms + checked.store_ahead_ms, Ordering::Relaxed);
            if self.location.folder().is_some() {
                let (location, data_dir) =
                    (self.location.clone(), remote.node.config.data_dir.clone());
                let is_shared = remote
                    .node
                    .run_blocking(move || location.shares_disk_with(&data_dir))
                    .await;
                checked.note_disk(is_shared.unwrap_or(false));
            }
            self.is_checked.store(true, Ordering::Release);
        } else if checked.ignores_conditions {
            self.is_checked.store(false, Ordering::Release);
        }
        remote.report(WORK, checked.worst().map(|worst| worst.problem.clone()));
        checked
    }

    /// A node that has just joined may not have the metadata yet.
    async fn check_owner(&self, remote: &Remote) -> Result<(), dlog_backup::Error> {
        match clusters::check_owner(&self.prompt, &remote.cluster.image()).await {
            Err(dlog_backup::Error::Refused(_)) if remote.cluster.catch_up().await => {
                clusters::check_owner(&self.prompt, &remote.cluster.image()).await
            }
            checked => checked,
        }
    }

    /// Checks the store until it passes, and then every hour.
    async fn keep_checked(&self, remote: &Arc<Remote>) {
        let mut failures = 0;
        loop {
            self.check(remote).await;
            let checked_ms = remote.node.monotonic_ms();
            failures = match self.has_failed_check.load(Ordering::Acquire) {
                true => failures + 1,
                false => 0,
            };
            if failures > 0 {
                sleep_ms(retry_ms(
                    &remote.node,
                    failures,
                    periods(&remote.node).tail_ms,
                ))
                .await;
            }
            // The check of an operator may fail meanwhile. Its problem is shown until a check succeeds.
            while failures == 0 && !self.has_failed_check.load(Ordering::Acquire) {
                let left_ms =
                    checked_ms + periods(&remote.node).max_age_ms - remote.node.monotonic_ms();
                if left_ms <= 0 {
                    break;
                }
                sleep_ms(left_ms.min(periods(&remote.node).tail_ms)).await;
            }
        }
    }

    /// Reads the mark of a recovery at the start, and then every minute. Without an answer the last one counts.
    async fn watch_mark(&self, remote: &Remote) {
        loop {
            let mark = self.prompt.recovered_as().await;
            let pause_ms = if mark.is_ok() {
                periods(&remote.node).sign_of_life_ms()
            } else {
                periods(&remote.node).tail_ms
            };
            let new = match mark {
                Err(dlog_backup::Error::Format { .. }) => Ok(Some("another one".to_owned())),
                mark => mark,
            };
            if let Ok(new) = new
                && remote.superseded.send_if_modified(|known| {
                    std::mem::replace(known, new.is_some()) != new.is_some()
                })
            {
                let url = self.archive.store.url_of(&self.archive.names.recovered());
                match new {
                    Some(new) => tracing::error!(
                        event = "cluster_superseded",
                        new_cluster = new,
                        "another cluster was recovered from this one, so this node refuses clients and uploads nothing. Stop this node. \
                         To use this cluster again instead, stop the new one and delete {url}"
                    ),
                    None => tracing::info!(
                        event = "remote_working",
                        "{url} was deleted: this node serves clients again"
                    ),
                }
            }
            let _ = remote.mark_is_read.set(());
            sleep_ms(pause_ms).await;
        }
    }
}
