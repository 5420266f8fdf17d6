//! The maintenance thread, `dlog-upkeep`. It checks the clock and the disk, applies retention, expires idle producers, retries
//! partitions that could not be opened (`reopening`), and removes the directories of deleted topics (`deletion`).

mod deletion;
mod reopening;

use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use dlog_broker_node::disk_space::Level;
use dlog_broker_node::partitions::{Partition, PeriodicTask};
use dlog_broker_node::state::UpkeepWork;
use dlog_broker_node::state::disk_check_interval;
use dlog_env::task::boxed;
use dlog_storage::{Log, StorageError, Threads};
use tokio::time::Instant;

pub use crate::deletions::Deletions;
use crate::state::HostState;
pub use deletion::go_on as go_on_deleting;
pub use deletion::retire_topic;
pub(crate) use deletion::{close_for_upload, remove_later, retire_partition};
use reopening::retry_unopened;

/// Interval of retention and compaction while the disk is nearly full.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(10);

/// Opening partitions again takes at most one part in this many of the thread's time, since a disk may fail slowly.
const REOPENING_TIME_PART: u32 = 20;

/// The background thread. It ends with [`Upkeep::stop`], or when the server is gone.
#[derive(Debug)]
pub struct Upkeep {
    work: mpsc::Sender<UpkeepWork>,
    thread: Option<JoinHandle<()>>,
}

impl Upkeep {
    /// Starts the thread.
    ///
    /// # Errors
    /// When the operating system gives no thread.
    pub fn start(
        state: &Arc<HostState>,
        folders: mpsc::Receiver<UpkeepWork>,
        work: mpsc::Sender<UpkeepWork>,
    ) -> std::io::Result<Self> {
        let every = Duration::from_millis(state.settings().upkeep.log_retention_check_interval_ms);
        let weak = Arc::downgrade(state);
        let due = Timetable::new(every);
        let thread = match &state.env.threads {
            Threads::Simulated(_) => {
                tokio::spawn(boxed(run_in_turn(weak, folders, due)));
                None
            }
            system => system.spawn("dlog-upkeep", move || run(&weak, &folders, due))?,
        };
        Ok(Self { work, thread })
    }

    /// Ends the thread after what it is doing.
    pub fn stop(mut self) {
        // This fails only when the thread has ended already.
        drop(self.work.send(UpkeepWork::Stop));
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!(
                event = "thread_panicked",
                "the log maintenance thread panicked"
            );
        }
    }
}

/// The regular tasks of the thread, with the time when each is due.
struct Timetable {
    /// Interval of retention.
    every: Duration,
    retention: Instant,
    look: Instant,
    /// The next retention that does not wait for its time, because the disk is nearly full.
    pressure: Instant,
    /// The next attempt to open partitions that could not be opened.
    reopening: Instant,
    /// The next removal of folders, if any wait.
    deletion: Option<Instant>,
}

impl Timetable {
    fn new(every: Duration) -> Self {
        let now = Instant::now();
        Self {
            every,
            retention: now + every,
            look: now,
            pressure: now,
            reopening: now,
            deletion: Some(now),
        }
    }

    /// Time until something is due.
    fn wait(&self) -> Duration {
        let next = self.retention.min(self.look);
        let next = self.deletion.map_or(next, |deletion| deletion.min(next));
        next.saturating_duration_since(Instant::now())
    }
}

fn run(state: &Weak<HostState>, folders: &mpsc::Receiver<UpkeepWork>, mut due: Timetable) {
    loop {
        let work = match folders.recv_timeout(due.wait()) {
            Ok(work) => Some(work),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if !do_due_work(state, work.as_ref(), &mut due) {
            return;
        }
    }
}

/// As [`run`], in a simulation: one piece of work at a time, between other tasks.
async fn run_in_turn(
    state: Weak<HostState>,
    folders: mpsc::Receiver<UpkeepWork>,
    mut due: Timetable,
) {
    /// Nothing wakes this task, so it checks for work at this interval.
    const CHECK_INTERVAL: Duration = Duration::from_millis(20);
    loop {
        let work = match folders.try_recv() {
            Ok(work) => Some(work),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => return,
        };
        if !do_due_work(&state, work.as_ref(), &mut due) {
            return;
        }
        tokio::time::sleep(due.wait().min(CHECK_INTERVAL)).await;
    }
}

/// Does the requested work, if any, and the tasks that are due. Returns `false` when the server ends.
fn do_due_work(state: &Weak<HostState>, work: Option<&UpkeepWork>, due: &mut Timetable) -> bool {
    let Some(state) = state.upgrade() else {
        return false;
    };
    if state.stopping.is_cancelled() {
        return false;
    }
    // This comes first, since retention uses the clock.
    if state.expiry_clock.check(&state) {
        // The next visits were planned by another time, and may be far away now.
        let topics = state.partitions.topics();
        for partition in topics.iter().flat_map(|topic| topic.partitions()) {
            partition.changed();
        }
    }
    match work {
        Some(UpkeepWork::Stop) => return false,
        Some(UpkeepWork::CheckDisk { rose }) => check_disk(&state, due, *rose),
        Some(UpkeepWork::DeletionsChanged) | None => {}
    }
    deletion::remove_due(&state);
    due.deletion = state.deletions.next_due();
    // The disk is also checked between other work, of which there may be much.
    if due.look <= Instant::now() {
        check_disk(&state, due, false);
        due.look = Instant::now() + disk_check_interval(&state);
    }
    if due.retention <= Instant::now() {
        let began = Instant::now();
        // Unfinished work gets half of this thread's time.
        let is_unfinished = apply_retention(&state);
        let pause = if is_unfinished {
            began.elapsed().min(due.every)
        } else {
            due.every
        };
        due.retention = Instant::now() + pause;
    }
    true
}

/// Checks the disk. When it becomes full, retention, compaction and waiting deletions run at once, and again while it
/// stays nearly full.
fn check_disk(state: &Arc<HostState>, due: &mut Timetable, rose: bool) {
    let rose = state.guard.check(state) || rose;
    let pressed = state.guard.level().needs_space() && due.pressure <= Instant::now();
    if rose || pressed {
        apply_retention(state);
        state.compaction.hurry();
        state.deletions.hurry();
        due.pressure = Instant::now() + FULL_DISK_INTERVAL;
        // There may be room now.
        state.guard.check(state);
    }
    if state.guard.level() < Level::Refuse && due.reopening <= Instant::now() {
        let begin = Instant::now();
        retry_unopened(state);
        due.reopening = Instant::now() + begin.elapsed() * REOPENING_TIME_PART;
    }
}

/// Deletes old segments and idle producers, in partitions that changed or whose next visit is due. Returns whether it has
/// left work for another run.
fn apply_retention(state: &HostState) -> bool {
    let mut is_unfinished = false;
    let now_ms = state.expiry_ms();
    let agendas = &state.partitions.agendas;
    for partition in agendas.take(PeriodicTask::Retention, now_ms, &state.partitions) {
        if state.stopping.is_cancelled() {
            break;
        }
        if let Ok(log) = partition.log() {
            let next_ms = visit(state, &partition, log, now_ms, &mut is_unfinished);
            agendas.visit_at(PeriodicTask::Retention, partition.key(), next_ms);
        }
    }
    is_unfinished
}

/// Applies retention to a partition. Returns when to visit it again if it does not change.
fn visit(
    state: &HostState,
    partition: &Partition,
    log: &Log,
    now_ms: i64,
    is_unfinished: &mut bool,
) -> Option<i64> {
    let idle_ms = state.settings().upkeep.producer_id_expiration_ms;
    let producer_ms = log.expire_idle_producers(now_ms, idle_ms);
    if !partition.may_delete_records() {
        return Some(now_ms);
    }
    let segment_ms = match state.remote.apply_retention(partition, log, now_ms) {
        Ok(report) => {
            if report.segments > 0 {
                let cost_bytes = report.segments as u64 * deletion::REMOVAL_COST_BYTES;
                state.env.flusher.pacer().spend(cost_bytes);
                tracing::info!(topic = %partition.topic, partition = partition.index, segments = report.segments, bytes = report.bytes, "old segments deleted");
            }
            *is_unfinished |= report.is_unfinished;
            report.next_ms
        }
        // Its topic was deleted meanwhile.
        Err(StorageError::Closed { .. }) => None,
        Err(error) => {
            tracing::warn!(event = "retention_failed", topic = %partition.topic, partition = partition.index, %error, "retention failed");
            Some(now_ms)
        }
    };
    [producer_ms, segment_ms].into_iter().flatten().min()
}
