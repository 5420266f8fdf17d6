//! The compaction threads. Each takes the dirtiest log that is due, one after the other.
//!
//! [`dlog_storage::choose_to_compact`] decides under one lock which log is next; no request takes that lock.
//! [`dlog_storage::LogCore::compact`] then works on the log without it.
//!
//! Invariants: a log is compacted by one thread at a time. A log that cannot be compacted is named in a log line,
//! counted, and skipped for `RETRY_AFTER_MS`; the others continue. All threads together stay below
//! `log.cleaner.io.max.bytes.per.second` and within `log.cleaner.dedupe.buffer.size`, and slow down for clients.

mod append_rate;
mod backlog;
mod pace;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use dlog_broker_cluster::Cluster;
use dlog_broker_node::NodeState;
use dlog_broker_node::disk_space::Level;
use dlog_broker_node::partitions::{Partition, PartitionKey, Partitions, PeriodicTask};
use dlog_broker_uploads::Remote;
use dlog_env::task::boxed;
use dlog_metadata::MetadataImage;
use dlog_storage::{
    Candidate, Cleanable, CompactionEnd, CompactionOptions, CompactionReport, CompactionTimes,
    HashKey, Log, StorageError, Threads, choose_to_compact,
};
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use append_rate::Backlog;
pub use backlog::encode as encode_metrics;
pub use backlog::encode_dirty_ratios;
use pace::{Meter, Pace};

/// A log that could not be compacted is tried again after this long, in ms.
const RETRY_AFTER_MS: i64 = 3_600_000;

/// While the disk is nearly full, a log is due from this dirty ratio on, if its own is not lower. It is not 0: a run
/// over a log with hardly any new records would write all of it again, and free hardly any space.
const PRESSED_DIRTY_RATIO: f64 = 0.05;

/// The dirty ratio from which on a log is due. A run needs room for a segment, so the ratio falls while there still is
/// some. A disk may be somewhat full for years, so it only falls by half at first.
fn due_ratio(own: f64, level: Level) -> f64 {
    match level {
        Level::Normal => own,
        Level::Alert => own / 2.0,
        Level::Throttle | Level::Refuse => own.min(PRESSED_DIRTY_RATIO),
    }
}

/// The state that the compaction threads share.
pub struct Compaction {
    node: Arc<NodeState>,
    cluster: Arc<Cluster>,
    partitions: Arc<Partitions>,
    /// Compaction stops at the end of the copies.
    remote: Arc<Remote>,
    inner: Mutex<Inner>,
    /// Wakes threads that wait for work.
    changed: Condvar,
    pace: Pace,
    hash_key: HashKey,
}

#[derive(Debug, Default)]
struct Inner {
    /// Logs with dirty records, as last checked.
    dirty: BTreeMap<PartitionKey, Cleanable>,
    in_progress: HashSet<PartitionKey>,
    /// Logs whose last run covered only a part, because its map was full.
    covered_in_part: HashSet<PartitionKey>,
    /// Logs that could not be compacted: the reason, and the time of the next attempt by the monotonic clock.
    uncleanable: HashMap<PartitionKey, (String, i64)>,
    /// Calls of [`Compaction::hurry`]: a thread that found nothing before one of them does not begin to wait.
    hurries: u64,
    /// The threads that run, by number. In a simulation they have no handle.
    threads: BTreeMap<usize, Option<JoinHandle<()>>>,
    stopping: bool,
}

/// The settings of a run. They are read again for each run.
#[derive(Clone, Copy, Debug)]
struct Settings {
    threads: usize,
    dedupe_bytes: usize,
    load_factor: f64,
    backoff: Duration,
}

impl Settings {
    fn of(node: &NodeState) -> Self {
        let settings = &node.settings().upkeep;
        Self {
            threads: match settings.log_cleaner_enable {
                true => usize::from(settings.log_cleaner_threads),
                false => 0,
            },
            dedupe_bytes: usize::try_from(settings.log_cleaner_dedupe_buffer_size)
                .unwrap_or(usize::MAX),
            load_factor: settings.log_cleaner_io_buffer_load_factor,
            backoff: Duration::from_millis(settings.log_cleaner_backoff_ms),
        }
    }
}

/// A partition whose log can be compacted.
struct CompactableLog {
    key: PartitionKey,
    partition: Arc<Partition>,
    log: Arc<Log>,
}

/// The threads. They end with [`Cleaners::stop`], or when the server is gone.
#[derive(Debug)]
pub struct Cleaners(Weak<Compaction>);

impl Cleaners {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the operating system gives no thread.
    pub fn start(compaction: &Arc<Compaction>) -> std::io::Result<Self> {
        adjust_threads(compaction)?;
        Ok(Self(Arc::downgrade(compaction)))
    }

    /// Ends the threads: a run that is under way stops where it is, and loses only its last group of
    /// segments.
    pub fn stop(self) {
        let Some(compaction) = self.0.upgrade() else {
            return;
        };
        compaction.end();
        let threads = std::mem::take(&mut compaction.inner.lock().threads);
        for thread in threads.into_values().flatten() {
            if thread.join().is_err() {
                tracing::error!(event = "thread_panicked", "a compaction thread panicked");
            }
        }
    }
}

/// Starts threads until there are `log.cleaner.threads`; none when `log.cleaner.enable` is false. Surplus threads end
/// after the log that they work on.
///
/// # Errors
/// When the operating system gives no thread.
pub(crate) fn adjust_threads(compaction: &Arc<Compaction>) -> std::io::Result<()> {
    {
        let mut inner = compaction.inner.lock();
        for number in 0..Settings::of(&compaction.node).threads {
            if inner.stopping || inner.threads.contains_key(&number) {
                continue;
            }
            let weak = Arc::downgrade(compaction);
            let thread = match &compaction.node.env.threads {
                Threads::Simulated(_) => {
                    tokio::spawn(boxed(work_in_turn(weak, number)));
                    None
                }
                system => {
                    let name = format!("dlog-cleaner-{number}");
                    system.spawn(&name, move || work(&weak, number))?
                }
            };
            inner.threads.insert(number, thread);
        }
    }
    compaction.hurry();
    Ok(())
}

/// Requests come first where they compete for a processor.
const NICENESS: i32 = 10;

fn work(compaction: &Weak<Compaction>, number: usize) {
    if let Err(error) = dlog_storage::system::lower_thread_priority(NICENESS) {
        tracing::debug!(%error, "the priority of a compaction thread cannot be lowered: it competes with requests");
    }
    loop {
        let Some(compaction) = compaction.upgrade() else {
            return;
        };
        let hurries = compaction.inner.lock().hurries;
        if is_over(&compaction, number) {
            return;
        }
        if let Some(backoff) = compact_next(&compaction) {
            wait(&compaction, backoff, hurries);
        }
    }
}

/// As [`work`], in a simulation: one log at a time, between other tasks.
async fn work_in_turn(compaction: Weak<Compaction>, number: usize) {
    loop {
        let backoff = match compaction.upgrade() {
            Some(compaction) if !is_over(&compaction, number) => compact_next(&compaction),
            _ => return,
        };
        tokio::time::sleep(backoff.unwrap_or_default()).await;
    }
}

/// Whether a thread has to end: with the server, or because there are more threads than `log.cleaner.threads`.
fn is_over(compaction: &Compaction, number: usize) -> bool {
    let mut inner = compaction.inner.lock();
    if inner.stopping || compaction.node.stopping.is_cancelled() {
        return true;
    }
    // The setting is read under the lock, so that a thread that ends has no place when `adjust_threads` counts.
    let is_surplus = number >= Settings::of(&compaction.node).threads;
    if is_surplus {
        inner.threads.remove(&number);
    }
    is_surplus
}

/// Compacts the next log. If none is due, returns the time after which to check again.
fn compact_next(compaction: &Compaction) -> Option<Duration> {
    let settings = Settings::of(&compaction.node);
    let Some((taken, found)) = take(compaction) else {
        return Some(settings.backoff);
    };
    let _under_way = InProgress::begin(compaction, taken.key);
    run(compaction, &taken, &found, &settings);
    None
}

/// Marks a log as being compacted until this is dropped, also by a panic.
struct InProgress<'a> {
    compaction: &'a Compaction,
    key: PartitionKey,
}

impl<'a> InProgress<'a> {
    fn begin(compaction: &'a Compaction, key: PartitionKey) -> Self {
        compaction.node.metrics.compaction.began();
        Self { compaction, key }
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.compaction.inner.lock().in_progress.remove(&self.key);
        self.compaction.node.metrics.compaction.is_over();
    }
}

fn wait(compaction: &Compaction, backoff: Duration, hurries: u64) {
    // Short enough to notice a server that was dropped without an orderly end.
    let time_limit = backoff.clamp(Duration::from_millis(1), Duration::from_secs(60));
    let mut inner = compaction.inner.lock();
    if !inner.stopping && inner.hurries == hurries {
        compaction.changed.wait_for(&mut inner, time_limit);
    }
}

/// A partition with its log, if that is to be compacted and can be.
fn compacted(partition: &Arc<Partition>) -> Option<CompactableLog> {
    let log = partition.log().ok()?;
    let is_served = log.config().cleanup.compact && log.offline_reason().is_none();
    is_served.then(|| CompactableLog {
        key: partition.key(),
        partition: partition.clone(),
        log: log.clone(),
    })
}

/// Updates the dirty records of logs that changed, or whose next check is due.
fn update_dirty(compaction: &Compaction) {
    let now_ms = compaction.node.expiry_ms();
    let agendas = &compaction.partitions.agendas;
    for partition in agendas.take(PeriodicTask::Compaction, now_ms, &compaction.partitions) {
        // This may read indexes, so the lock is not held.
        let found = compacted(&partition).map(|taken| {
            compaction.remote.limit_compaction(&partition);
            taken.log.cleanable(now_ms)
        });
        let key = partition.key();
        let (found, next_ms) = match found.transpose() {
            Ok(found) => (found, found.and_then(|found| found.next_ms)),
            Err(error) => {
                let (topic, partition) = (&partition.topic, partition.index);
                tracing::warn!(event = "compaction_failed", %topic, partition, %error, "cannot determine what to compact in a log");
                (None, Some(now_ms))
            }
        };
        // The limit also ends with time, and when the disk fills up.
        let is_limited =
            found.is_some() && partition.log().is_ok_and(|log| log.is_compaction_limited());
        let limit_ms = is_limited
            .then(|| now_ms + dlog_broker_uploads::periods(&compaction.node).sign_of_life_ms());
        let next_ms = next_ms.into_iter().chain(limit_ms).min();
        agendas.visit_at(PeriodicTask::Compaction, key, next_ms);
        let mut inner = compaction.inner.lock();
        match found.filter(|found| found.dirty_bytes > 0) {
            Some(found) => inner.dirty.insert(key, found),
            None => inner.dirty.remove(&key),
        };
    }
}

/// Takes the next log to compact, and marks it as in progress.
fn take(compaction: &Compaction) -> Option<(CompactableLog, Cleanable)> {
    update_dirty(compaction);
    let (now_ms, level) = (
        compaction.node.monotonic_ms(),
        compaction.node.guard.level(),
    );
    let mut inner = compaction.inner.lock();
    if inner.stopping {
        return None;
    }
    let Inner {
        dirty,
        in_progress,
        uncleanable,
        ..
    } = &mut *inner;
    let mut candidates = Vec::new();
    dirty.retain(|key, found| {
        let topic = compaction.partitions.topic_by_id(key.0);
        let Some(taken) = topic.and_then(|topic| compacted(topic.partition(key.1)?)) else {
            return false;
        };
        let rests = uncleanable.get(key);
        let rests = rests.is_some_and(|(_, until_ms)| *until_ms > now_ms);
        if !rests && !in_progress.contains(key) {
            candidates.push((taken, *found));
        }
        true
    });
    let judged = candidates
        .iter()
        .map(|(taken, found)| candidate(taken, *found, level));
    let chosen = choose_to_compact(&judged.collect::<Vec<_>>())?;
    let (taken, found) = candidates.swap_remove(chosen);
    in_progress.insert(taken.key);
    Some((taken, found))
}

fn candidate(taken: &CompactableLog, cleanable: Cleanable, level: Level) -> Candidate {
    Candidate {
        cleanable,
        min_dirty_ratio: due_ratio(taken.log.config().min_cleanable_dirty_ratio, level),
    }
}

/// Whether a run over the log must not wait for clients.
fn is_behind(compaction: &Compaction, taken: &CompactableLog, found: &Cleanable) -> bool {
    let backlog = Backlog {
        dirty_ratio: found.dirty_ratio(),
        due_ratio: taken.log.config().min_cleanable_dirty_ratio,
        was_compacted: found.clean_bytes > 0,
        was_full: {
            let inner = compaction.inner.lock();
            inner.covered_in_part.contains(&taken.key)
        },
        is_overdue: found.overdue_ms > 0,
    };
    backlog.is_behind()
}

/// Whether this node leads a partition with a running replica outside the ISR. That replica starts over whenever the leader removes
/// a tombstone ahead of it, so a long copy finishes only if the tombstones stay.
fn has_follower_catching_up(image: &MetadataImage, partition: &Partition) -> bool {
    if !partition.leads() {
        return false;
    }
    let state = &partition.standing().state;
    let is_catching_up = |node: &i32| !state.isr.contains(node) && image.is_active(*node);
    state.replicas.iter().any(is_catching_up)
}

fn run(compaction: &Compaction, taken: &CompactableLog, found: &Cleanable, settings: &Settings) {
    let (topic, partition) = (&taken.partition.topic, taken.partition.index);
    let options = CompactionOptions {
        map_bytes: settings.dedupe_bytes / settings.threads.max(1),
        map_load_factor: settings.load_factor,
        hash_key: compaction.hash_key,
    };
    let needs_space = compaction.node.guard.level().needs_space();
    let meter = Meter {
        node: &compaction.node,
        pace: &compaction.pace,
        log: &taken.log,
        is_behind: is_behind(compaction, taken, found),
        reads_ahead: AtomicBool::new(false),
        keeps_tombstones: !needs_space
            && has_follower_catching_up(&compaction.cluster.image(), &taken.partition),
    };
    let begin = Instant::now();
    let times = compaction.node.time_bounds();
    let times = CompactionTimes {
        now_ms: times.earliest_ms,
        kept_since_ms: times.latest_ms,
    };
    let result = taken.log.compact_by(times, &options, &meter);
    // The dirty records are known again before a thread chooses the next log.
    taken.partition.changed();
    let took = begin.elapsed();
    compaction.node.metrics.compaction.ended(&result, took);
    match result {
        Ok(report) => {
            let mut inner = compaction.inner.lock();
            inner.uncleanable.remove(&taken.key);
            match report.end {
                CompactionEnd::MapFull => inner.covered_in_part.insert(taken.key),
                CompactionEnd::Complete => inner.covered_in_part.remove(&taken.key),
                CompactionEnd::Nothing | CompactionEnd::Interrupted => false,
            };
            drop(inner);
            log_report(topic, partition, &report, took);
        }
        // The topic was deleted, or the server ends.
        Err(StorageError::Closed { .. }) => {}
        Err(error) => {
            tracing::error!(event = "compaction_failed", %topic, partition, %error, "the log cannot be compacted; no record was removed");
            // Space or descriptors may become free at any time.
            let rest_ms = if error.is_disk_full() || error.is_shortage() {
                i64::try_from(settings.backoff.as_millis()).unwrap_or(i64::MAX)
            } else {
                RETRY_AFTER_MS
            };
            let until_ms = compaction.node.monotonic_ms().saturating_add(rest_ms);
            let mut inner = compaction.inner.lock();
            inner
                .uncleanable
                .insert(taken.key, (error.to_string(), until_ms));
        }
    }
}

fn log_report(topic: &str, partition: i32, report: &CompactionReport, took: Duration) {
    if report.end == CompactionEnd::Nothing {
        return;
    }
    let (before, after) = (report.bytes_before, report.bytes_after);
    let mib_per_s = before as f64 / f64::from(1 << 20) / took.as_secs_f64().max(1e-6);
    tracing::info!(
        topic,
        partition,
        result = ?report.end,
        records = report.records_read,
        records_kept = report.records_kept,
        bytes_before = before,
        bytes_after = after,
        segments_before = report.segments_before,
        segments_after = report.segments_after,
        took_ms = took.as_millis() as u64,
        mib_per_s = mib_per_s as u64,
        "log compacted"
    );
}

impl Compaction {
    /// Creates the state. Keys of records are hashed with a random key, so that clients cannot choose colliding keys.
    pub(crate) fn new(
        node: Arc<NodeState>,
        cluster: Arc<Cluster>,
        partitions: Arc<Partitions>,
        remote: Arc<Remote>,
    ) -> Self {
        let (high, low) = node.random.uuid().as_u64_pair();
        Self {
            node,
            cluster,
            partitions,
            remote,
            inner: Mutex::default(),
            changed: Condvar::new(),
            pace: Pace::default(),
            hash_key: [high, low],
        }
    }

    /// Notes that a client produces or fetches records now. A run under way slows down for it.
    pub fn client_served(&self) {
        self.pace.served();
    }

    /// Has the threads end, without waiting for them.
    pub fn end(&self) {
        self.inner.lock().stopping = true;
        self.changed.notify_all();
    }

    /// Number of threads that run.
    pub fn threads(&self) -> usize {
        self.inner.lock().threads.len()
    }

    /// Wakes threads that wait for work: the disk fills up, or settings changed.
    pub fn hurry(&self) {
        self.inner.lock().hurries += 1;
        self.changed.notify_all();
    }

    /// The partitions of this node that could not be compacted, of those that still exist.
    fn uncleanable(&self, hosted: &[CompactableLog]) -> usize {
        let hosted: HashSet<_> = hosted.iter().map(|log| log.key).collect();
        let mut inner = self.inner.lock();
        inner.uncleanable.retain(|key, _| hosted.contains(key));
        inner.covered_in_part.retain(|key| hosted.contains(key));
        inner.uncleanable.len()
    }
}
