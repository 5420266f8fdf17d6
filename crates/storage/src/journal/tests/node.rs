//! A data folder with a journal on a simulated disk. The test decides when background work runs.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::disk::{Disk, SimDisk, SplitMix, replace_file_named};
use crate::{
    Flusher, History, Journal, JournalOptions, LastUse, Log, LogConfig, LogEnv, NewRecord,
    ReplayReport, Result, SimThreads, Threads,
};

pub(super) const DATA: &str = "/data";
pub(super) const GUARD: &str = "/data/guard";
pub(super) const PASS_INTERVAL: Duration = Duration::from_secs(30);

type Work = Box<dyn FnOnce() + Send>;

/// Background work that waits for the test.
#[derive(Default)]
pub(super) struct Scheduler {
    now: Mutex<Duration>,
    waiting: Mutex<Vec<(Duration, Work)>>,
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scheduler")
    }
}

impl SimThreads for Scheduler {
    fn now(&self) -> Duration {
        *self.now.lock()
    }

    fn flush_later(&self, delay: Duration, flush: Work) {
        self.waiting.lock().push((self.now() + delay, flush));
    }
}

impl Scheduler {
    /// Runs any one piece of work that is due. Returns `false` if there is none.
    pub(super) fn run_one(&self, random: &mut SplitMix) -> bool {
        let mut waiting = self.waiting.lock();
        let is_due = |at: &usize| waiting[*at].0 <= self.now();
        let due: Vec<_> = (0..waiting.len()).filter(is_due).collect();
        let Some(at) = due.get(random.index(due.len())) else {
            return false;
        };
        let (_, work) = waiting.remove(*at);
        drop(waiting);
        work();
        true
    }

    /// Runs all work that is due, and the work that follows from it.
    pub(super) fn settle(&self) {
        let mut random = SplitMix(0);
        let is_endless = (0..100_000).all(|_| self.run_one(&mut random));
        assert!(!is_endless, "the background work does not end");
    }

    pub(super) fn advance(&self, time: Duration) {
        *self.now.lock() += time;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.lock().is_empty()
    }
}

/// A journal of four files with four frames each, which is used from the first flush on.
pub(super) fn tiny() -> JournalOptions {
    JournalOptions {
        max_bytes: 64 << 10,
        min_flushes_per_second: 0,
        pass_interval: PASS_INTERVAL,
        write_buffer_bytes: 0,
    }
}

/// A journal that the tests do not fill.
pub(super) fn roomy() -> JournalOptions {
    JournalOptions {
        max_bytes: 1 << 20,
        ..tiny()
    }
}

/// The same journal, with the largest write buffers that it allows.
pub(super) fn buffering(options: &JournalOptions) -> JournalOptions {
    JournalOptions {
        write_buffer_bytes: u64::MAX,
        ..*options
    }
}

pub(super) fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 6_000,
        index_interval_bytes: 256,
        zero_ahead_bytes: 1024,
        retention_ms: None,
        ..LogConfig::default()
    }
}

pub(super) fn dir(index: usize) -> PathBuf {
    Path::new(DATA).join(format!("t-{index}"))
}

/// One process.
pub(super) struct Node {
    pub(super) env: LogEnv,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) journal: Journal,
    pub(super) report: ReplayReport,
}

impl Node {
    pub(super) fn start(disk: &SimDisk, options: JournalOptions) -> Result<Self> {
        Self::start_on(Arc::new(disk.clone()), disk, options)
    }

    /// Opens the journal as a server does: with a guard that is there from the first file to the orderly stop.
    pub(super) fn start_on(
        used: Arc<dyn Disk>,
        disk: &SimDisk,
        options: JournalOptions,
    ) -> Result<Self> {
        let scheduler = Arc::new(Scheduler::default());
        let threads = Threads::Simulated(scheduler.clone());
        let env = LogEnv {
            disk: used,
            flusher: Arc::new(Flusher::on(threads.clone(), 1)),
            clock: Arc::new(|| 1_000),
            threads,
            take_lock: false,
            shared: Arc::default(),
        };
        let last_use = match disk.content(Path::new(GUARD)) {
            Ok(_) => LastUse::Guarded,
            Err(_) => LastUse::Unguarded,
        };
        let disk = disk.clone();
        let guard = Box::new(move || replace_file_named(&disk, Path::new(GUARD), b"guard"));
        let (journal, report) =
            Journal::open_guarded(&env, Path::new(DATA), options, last_use, guard)?;
        Ok(Self {
            env,
            scheduler,
            journal,
            report,
        })
    }

    pub(super) fn open(&self, index: usize) -> Result<Arc<Log>> {
        Ok(self
            .journal
            .open_log(&dir(index), config(), &History::Unknown)?
            .0)
    }

    /// Opens logs, and appends two records to each, so that its next flush is journaled.
    pub(super) fn enrolled(&self, count: usize) -> Vec<Arc<Log>> {
        let logs: Vec<_> = (0..count).map(|index| self.open(index).unwrap()).collect();
        self.journal.core.note_small_flush();
        self.scheduler.settle();
        logs.iter().for_each(|log| append(log, b"first").unwrap());
        self.append_to_all(&logs, b"second");
        logs
    }

    /// Appends a record to each log, and lets the flushes run.
    pub(super) fn append_to_all(&self, logs: &[Arc<Log>], value: &[u8]) {
        logs.iter().for_each(|log| append(log, value).unwrap());
        self.scheduler.settle();
        for log in logs {
            assert_eq!(log.durable_end(), log.log_end_offset());
        }
    }

    /// Lets the timer of a pass expire, and then its pauses.
    pub(super) fn pass(&self) {
        self.scheduler.advance(PASS_INTERVAL);
        self.scheduler.settle();
        while self.is_in_pass() {
            self.scheduler.advance(Duration::from_millis(1));
            self.scheduler.settle();
        }
    }

    pub(super) fn is_in_pass(&self) -> bool {
        self.journal.core.passing.lock().current.is_some()
    }
}

/// Appends a record, and asks for its flush.
pub(super) fn append(log: &Log, value: &[u8]) -> Result<()> {
    log.append_records_unacknowledged(&[NewRecord::new(None, Some(value))])?;
    log.request_flush();
    Ok(())
}

/// The values of all records.
pub(super) fn values(log: &Log) -> Vec<Vec<u8>> {
    let records = log.read(log.log_start_offset()).unwrap();
    records
        .map(|record| record.unwrap().value.unwrap().to_vec())
        .collect()
}
