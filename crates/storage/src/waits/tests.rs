use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{DiskWaits, INDIRECT_GRACE, counted_time};
use crate::disk::SimDisk;
use crate::record::BatchBuilder;
use crate::{
    AppendMode, FlushPolicy, Flusher, History, Log, LogConfig, LogEnv, SimThreads, Threads,
};

const SECOND: Duration = Duration::from_secs(1);

/// A clock that the test moves, and a disk whose flushes never end.
#[derive(Debug, Default)]
struct Hanging(Mutex<Duration>);

impl Hanging {
    fn pass(&self, time: Duration) {
        *self.0.lock() += time;
    }
}

impl SimThreads for Hanging {
    fn now(&self) -> Duration {
        *self.0.lock()
    }

    fn flush_later(&self, _: Duration, _: Box<dyn FnOnce() + Send>) {}
}

fn env(flusher: Flusher, threads: Threads) -> LogEnv {
    LogEnv {
        disk: Arc::new(SimDisk::new()),
        flusher: Arc::new(flusher),
        threads,
        ..LogEnv::real()
    }
}

fn open(env: &LogEnv, dir: &str, flush: FlushPolicy) -> Arc<Log> {
    let config = LogConfig {
        flush,
        ..LogConfig::default()
    };
    let opened = Log::open_known(env, Path::new(dir), config, &History::Unknown);
    opened.unwrap().0
}

fn append(log: &Log) {
    let mut batch = BatchBuilder::new();
    batch.push(1, None, Some(b"x"), &[]).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    log.append_batches(batch.build().unwrap(), mode).unwrap();
}

#[test]
fn the_oldest_running_operation_counts_after_its_grace() {
    let time = Arc::new(Hanging::default());
    let waits = DiskWaits::new(Threads::Simulated(time.clone()));
    let (first, second) = (waits.direct(100), waits.direct(100));
    let (indirect, _large) = (waits.indirect(), waits.direct(1 << 30));
    time.pass(SECOND);
    drop(first);
    assert_eq!(waits.reading().stalled_for, SECOND);
    drop(second);
    assert_eq!(waits.reading().stalled_for, Duration::ZERO);
    time.pass(INDIRECT_GRACE);
    assert_eq!(waits.reading().stalled_for, SECOND);
    drop(indirect);
    assert_eq!(waits.reading().stalled_for, Duration::ZERO);
}

#[test]
fn the_size_of_a_sync_does_not_make_it_slow() {
    let ms = Duration::from_millis;
    assert_eq!(counted_time(ms(100), 4096), ms(100));
    assert_eq!(counted_time(ms(2_000), 200 << 20), ms(10));
    assert_eq!(counted_time(ms(2_000), 2 << 20), ms(1_940));
}

#[test]
fn only_syncs_that_commits_wait_for_are_counted() {
    let env = env(Flusher::manual(), Threads::System);
    let timed = open(&env, "/timed", FlushPolicy::Interval(SECOND));
    append(&timed);
    env.flusher.run_pending();
    let log = open(&env, "/always", FlushPolicy::Always);
    append(&log);
    log.checkpoint().unwrap();
    assert_eq!(env.flusher.reading().syncs, 0);
    append(&log);
    env.flusher.run_pending();
    let reading = env.flusher.reading();
    assert_eq!((reading.syncs, reading.stalled_for), (1, Duration::ZERO));
}

#[test]
fn a_simulated_flush_that_hangs_is_a_stall_if_a_commit_waits_for_it() {
    let time = Arc::new(Hanging::default());
    let threads = Threads::Simulated(time.clone());
    let env = env(Flusher::on(threads.clone(), 1), threads);
    let lazy = open(&env, "/os", FlushPolicy::Os);
    append(&lazy);
    lazy.request_flush();
    time.pass(SECOND);
    let log = open(&env, "/always", FlushPolicy::Always);
    append(&log);
    time.pass(SECOND);
    assert_eq!(env.flusher.reading().stalled_for, SECOND);
}
