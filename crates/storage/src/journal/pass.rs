//! Passes, which sync the logs of closed journal files so that these files become free.
//!
//! A pass syncs a few logs at a time, and pauses in between as the [pacer](crate::pacer) asks. Its pauses shrink as the journal fills.
//! When half of the journal is in use, or disk space or file descriptors are short, it syncs all remaining logs at once.
//!
//! Invariant: a file is freed only after each of its logs was synced, by a sync that began after the file was closed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::stream::Stream;
use super::{JournalCore, Mode};
use crate::journal_faults::{JournalFault, is_planted};

/// Number of logs that an urgent pass syncs at a time. More would delay the syncs of the writer.
const URGENT_THREADS: usize = 4;

/// A step ends when it has written this many bytes. Small journals take smaller steps.
const STEP_BYTES: u64 = 512 << 10;

/// A sync costs as much as this many further bytes, for the metadata of its file and the flush of the disk.
const SYNC_COST_BYTES: u64 = 32 << 10;

/// The state that `passing` protects.
#[derive(Default)]
pub(super) struct Passing {
    pub(super) current: Option<Pass>,
    /// Whether the timer of the next step runs.
    is_timer_running: bool,
}

pub(super) struct Pass {
    /// The streams that are not synced yet. The last one is next.
    remaining: Vec<Arc<Stream>>,
    /// The addresses of the streams whose sync has failed. Their files keep them alive.
    failed: BTreeSet<usize>,
    deadline: Duration,
}

impl JournalCore {
    /// Runs when the timer of a pass expires, so that no entry stays live for long.
    pub(super) fn tick(&self) {
        self.state.lock().tick_at = None;
        self.pass_all_files();
    }

    /// Closes the current file, and begins a pass.
    fn pass_all_files(&self) {
        self.close_file(&mut self.writer.lock());
        self.jobs.pass.request();
    }

    /// Once the process has run out of descriptors, limits the unsynced logs to an eighth of them, and has all logs synced. Their
    /// segments can then be closed. Connections take up to three quarters, so an eighth stays for other files.
    pub(super) fn release_descriptors(&self) {
        let files = self.env.disk.kept().map(|kept| &kept.files);
        let Some(files) = files.filter(|files| dlog_disk::has_run_short(files)) else {
            return;
        };
        let max_logs = files.most() / 4;
        if self.unsynced_logs.lower_to(max_logs) {
            tracing::warn!(
                event = "journal_limited",
                max_logs,
                "out of open files: fewer partitions use the journal until the next start; raise `ulimit -n`, or LimitNOFILE= of the service"
            );
            self.pass_all_files();
        }
    }

    /// Finishes a running pass, and begins the next one.
    pub(super) fn pass(&self) {
        let mut passing = self.passing.lock();
        if let Some(overdue) = passing.current.take() {
            self.finish_pass(overdue);
            self.jobs.prepare.request();
        }
        passing.current = self.begin_pass();
        self.take_step(&mut passing);
    }

    /// Runs when the pause of a pass is over.
    pub(super) fn continue_pass(&self) {
        let mut passing = self.passing.lock();
        passing.is_timer_running = false;
        if passing.current.is_some() {
            self.take_step(&mut passing);
        }
    }

    /// Syncs the logs of the closed and the held files without pauses. Files whose logs are all synced become free.
    pub(super) fn sync_logs(&self) {
        let mut passing = self.passing.lock();
        if let Some(running) = passing.current.take() {
            self.finish_pass(running);
        }
        if let Some(pass) = self.begin_pass() {
            self.finish_pass(pass);
        }
    }

    fn begin_pass(&self) -> Option<Pass> {
        let mut state = self.state.lock();
        // The files are the proof of the damage until the owner has accepted the loss.
        if state.damage.is_some() {
            return None;
        }
        let mut remaining = state.files.begin_pass();
        remaining.reverse();
        Some(Pass {
            remaining,
            failed: BTreeSet::new(),
            deadline: self.env.threads.now() + self.options.pass_interval / 2,
        })
    }

    /// Syncs the next logs. Starts the timer of the next step, or has the files freed after the last one.
    fn take_step(&self, passing: &mut Passing) {
        if let Some(mut pass) = passing.current.take() {
            if let Some(pause) = self.sync_some(&mut pass) {
                passing.current = Some(pass);
                if !std::mem::replace(&mut passing.is_timer_running, true) {
                    self.jobs.pass_step.request_after(pause);
                }
                return;
            }
            self.finish_pass(pass);
        }
        self.jobs.prepare.request();
        if self.state.lock().files.needs_pass() {
            self.jobs.pass.request();
        }
    }

    /// Takes one step. Returns the pause before the next one, or `None` if the pass must be finished now.
    fn sync_some(&self, pass: &mut Pass) -> Option<Duration> {
        let step_bytes = STEP_BYTES.min(self.sizes.file_bytes / 8);
        let (mut bytes, mut synced) = (0, 0);
        while bytes < step_bytes {
            self.time_left(pass)?;
            let stream = pass.remaining.pop()?;
            let cost = self.sync(&stream).unwrap_or_else(|| {
                pass.failed.insert(Arc::as_ptr(&stream).addr());
                SYNC_COST_BYTES
            });
            (bytes, synced) = (bytes + cost, synced + 1);
        }
        if pass.remaining.is_empty() {
            return None;
        }
        let share = f64::from(synced) / (f64::from(synced) + pass.remaining.len() as f64);
        let pause = self.env.flusher.pacer().pause();
        Some(pause.min(self.time_left(pass)?.mul_f64(share)))
    }

    /// The time over which the rest of a pass may be spread. `None` if the pass is urgent.
    fn time_left(&self, pass: &Pass) -> Option<Duration> {
        let kept = self.env.disk.kept();
        if self.mode() != Mode::Open
            || self.env.shared.saves_space.load(Ordering::Relaxed)
            || kept.is_some_and(|kept| dlog_disk::has_run_short(&kept.files))
        {
            return None;
        }
        let left = pass.deadline.saturating_sub(self.env.threads.now());
        let left = left.mul_f64(self.state.lock().files.headroom());
        (!left.is_zero()).then_some(left)
    }

    /// Syncs all remaining logs, and ends the pass.
    fn finish_pass(&self, pass: Pass) {
        let (next, failed) = (AtomicUsize::new(0), Mutex::new(pass.failed));
        let sync_next = || {
            let take = || {
                pass.remaining
                    .iter()
                    .nth_back(next.fetch_add(1, Ordering::Relaxed))
            };
            while let Some(stream) = take() {
                if self.sync(stream).is_none() {
                    failed.lock().insert(Arc::as_ptr(stream).addr());
                }
            }
        };
        let threads = pass.remaining.len().min(URGENT_THREADS);
        self.env
            .threads
            .side_by_side(threads, "dlog-pass", sync_next);
        let failed = failed.into_inner();
        let has_failed = |stream: &Arc<Stream>| failed.contains(&Arc::as_ptr(stream).addr());
        self.state.lock().files.end_pass(has_failed);
    }

    /// Syncs the segments of a stream. Returns the cost in bytes, or `None` if its entries are still needed.
    fn sync(&self, stream: &Stream) -> Option<u64> {
        if stream.is_released() || is_planted(JournalFault::FreedBeforeSync) {
            return Some(0);
        }
        let cost = SYNC_COST_BYTES + stream.take_dirty_bytes();
        self.env.flusher.pacer().spend(cost);
        let is_synced = stream.log().is_some_and(|log| log.sync_journaled().is_ok());
        (is_synced || is_planted(JournalFault::FreedForOfflineLog)).then_some(cost)
    }
}
