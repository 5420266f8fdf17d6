//! A temporary lack of file descriptors. Operations that cannot open a file return an error, no acknowledged record is
//! lost, and the log continues when descriptors are available again.

#![allow(clippy::unwrap_used)]

use crate::common;

use std::path::Path;
use std::sync::Arc;

use dlog_storage::disk::{BoundedDisk, Disk, SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{
    AppendMode, CompactionOptions, FlushPolicy, Log, LogConfig, LogEnv, NewRecord, ReadLimit,
    StorageError, Unhurried,
};

use common::env;

const DIR: &str = "/data/t-0";

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 400,
        index_interval_bytes: 64,
        zero_ahead_bytes: 256,
        flush: FlushPolicy::Always,
        retention_ms: None,
        ..LogConfig::default()
    }
}

/// On a disk that keeps few files open, or all.
fn env_on(disk: &SimDisk, is_bounded: bool) -> LogEnv {
    let env = env(disk);
    if !is_bounded {
        return env;
    }
    let disk: Arc<dyn Disk> = Arc::new(BoundedDisk::with_limits(env.disk.clone(), 4, 12));
    LogEnv { disk, ..env }
}

fn no_descriptors(disk: &SimDisk, from: u64, to: u64) {
    disk.set_fault(SimFault {
        no_descriptors: Some((from, to)),
        ..SimFault::default()
    });
}

/// Tries again while something is short, as clients do; any other error is one.
fn patiently<T>(what: &str, mut work: impl FnMut() -> Result<T, StorageError>) -> T {
    for _ in 0..100 {
        match work() {
            Ok(done) => return done,
            Err(error) if error.is_shortage() => {
                let text = error.to_string();
                assert!(text.contains("out of open files: limit "), "{what}: {text}");
            }
            Err(error) => panic!("{what}: {error}"),
        }
    }
    panic!("{what}: it never goes on");
}

fn values(log: &Log, what: &str) -> Vec<Vec<u8>> {
    let records = patiently(what, || {
        let records = log.read(log.log_start_offset())?;
        records.collect::<Result<Vec<_>, _>>()
    });
    let value = |record: dlog_storage::record::Record| record.value.unwrap().to_vec();
    records.into_iter().map(value).collect()
}

/// Appends, flushes, rolls, checkpoints and both trims; returns what is acknowledged in the end.
fn history(log: &Log, what: &str) -> Vec<Vec<u8>> {
    let mut expected = Vec::new();
    let mut put = |count: usize| {
        for _ in 0..count {
            let value = vec![expected.len() as u8; 60 + expected.len() % 5 * 30];
            let record = NewRecord::new(None, Some(&value));
            patiently(what, || log.append_records_unacknowledged(&[record]));
            patiently(what, || log.flush());
            expected.push(value);
        }
        expected.clone()
    };
    put(9);
    patiently(what, || log.checkpoint());
    put(4);
    assert_eq!(values(log, what), put(0));
    patiently(what, || log.delete_records_before(5));
    let expected = put(6).split_off(5);
    patiently(what, || log.checkpoint());
    assert_eq!(values(log, what), expected);
    expected
}

/// One shortage at each opening that the history makes, for one or several openings.
#[test]
fn a_shortage_at_any_opening_is_over_when_it_is_over() {
    for is_bounded in [false, true] {
        let mut from = 0;
        loop {
            let disk = SimDisk::new();
            let what = format!("no descriptors from opening {from}, bounded: {is_bounded}");
            let (log, _) = Log::open_with(&env_on(&disk, is_bounded), DIR, config()).unwrap();
            no_descriptors(&disk, from, from + 1 + from % 7);
            let expected = history(&log, &what);
            assert_eq!(log.offline_reason(), None, "{what}");
            let is_through = disk.opens() < from;
            for seed in 0..4 {
                let disk = disk.power_loss(seed);
                let (log, _) = Log::open_with(&env(&disk), DIR, config())
                    .unwrap_or_else(|error| panic!("{what}: {error}"));
                assert_eq!(values(&log, &what), expected, "{what}, power lost {seed}");
            }
            if is_through {
                break;
            }
            from += 1;
        }
        assert!(from > 40, "the history opens {from} times");
    }
}

/// If a flush cannot open a file, the next flush must sync the same sealed segments and folder entries.
#[test]
fn a_flush_that_was_put_off_is_made_up_for() {
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config()).unwrap();
    let mut count = 0;
    while log.segment_count() < 3 {
        let record = NewRecord::new(None, Some(&[7; 90]));
        log.append_records_unacknowledged(&[record]).unwrap();
        count += 1;
    }
    no_descriptors(&disk, 0, 2);
    for _ in 0..2 {
        let error = log.flush().unwrap_err();
        assert!(error.is_shortage(), "{error}");
        assert_eq!(log.durable_end(), 0);
    }
    log.flush().unwrap();
    assert_eq!(log.durable_end(), count);
    for seed in 0..50 {
        let (log, _) = Log::open_with(&env(&disk.power_loss(seed)), DIR, config()).unwrap();
        assert_eq!(log.log_end_offset(), count, "seed {seed}");
    }
}

#[test]
fn whoever_waits_for_a_flush_that_is_put_off_is_acknowledged_in_the_end() {
    let disk = SimDisk::new();
    let env = env(&disk);
    let (log, _) = Log::open_with(&env, DIR, config()).unwrap();
    while log.segment_count() < 2 {
        let record = NewRecord::new(None, Some(&[7; 90]));
        log.append_records_unacknowledged(&[record]).unwrap();
    }
    let acknowledged = log.acknowledged(log.log_end_offset() - 1);
    let mut builder = BatchBuilder::new();
    builder.push(1, None, Some(b"asks"), &[]).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    no_descriptors(&disk, 0, 3);
    log.append_batches(builder.build().unwrap(), mode).unwrap();
    assert!(!acknowledged.is_ready());
    env.flusher.run_pending();
    assert!(acknowledged.is_ready());
}

/// However many segments are read and written, few files are open; and none with unsynced bytes is closed.
#[test]
fn few_files_are_open_however_many_segments_there_are() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let (log, _) = Log::open_with(&env, DIR, config()).unwrap();
    let mut expected = Vec::new();
    for i in 0..200_u8 {
        let value = vec![i; 90];
        log.append(None, Some(&value)).unwrap();
        expected.push(value);
    }
    log.checkpoint().unwrap();
    assert!(log.segment_count() > 60);
    assert_eq!(values(&log, "all"), expected);
    assert!(log.max_timestamp().unwrap().is_some());
    let kept = env.disk.kept().unwrap();
    assert_eq!(kept.files.most(), 2);
    assert!(disk.open_files() <= 3, "{} files", disk.open_files());
    assert!(kept.indexes.count() <= kept.indexes.most() + 1, "{kept:?}");
}

/// Also where flushing is left to the operating system, idle logs need no file.
#[test]
fn many_idle_logs_need_few_files() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let config = LogConfig {
        flush: FlushPolicy::Os,
        ..config()
    };
    let open = |i: usize| {
        let dir = format!("/data/t-{i}");
        Log::open_with(&env, dir, config.clone()).unwrap().0
    };
    let logs: Vec<_> = (0..20).map(open).collect();
    for log in &logs {
        log.append(None, Some(b"value")).unwrap();
    }
    for _ in 0..2 {
        logs.iter().for_each(|log| {
            log.apply_retention(0).unwrap();
        });
    }
    let another: Vec<_> = (20..24).map(open).collect();
    assert!(disk.open_files() <= 4, "{} files", disk.open_files());
    for log in logs.iter().chain(&another) {
        log.append(None, Some(b"more")).unwrap();
    }
}

/// Logs that never flush still share the descriptors, and closing a file loses none of its records.
#[test]
fn unsynced_logs_need_a_bounded_number_of_files_and_abandoned_ones_none() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let config = LogConfig {
        flush: FlushPolicy::Os,
        ..config()
    };
    let open = |i| Log::open_with(&env, format!("/data/t-{i}"), config.clone());
    let logs: Vec<_> = (0..100).map(|i| open(i).unwrap().0).collect();
    for value in [b"one", b"two"] {
        for log in &logs {
            log.append(None, Some(value)).unwrap();
            assert!(disk.open_files() <= 20, "{} files", disk.open_files());
        }
    }
    env.flusher.run_pending();
    assert!(disk.open_files() <= 2, "{} files", disk.open_files());
    for log in &logs {
        assert_eq!(values(log, "all"), [b"one", b"two"]);
        log.abandon();
        let read = log.read_range(0, 100, ReadLimit::End).map(drop);
        assert!(matches!(read, Err(StorageError::Closed { .. })), "{read:?}");
    }
    assert_eq!(disk.open_files(), 0);
}

#[test]
fn a_sync_that_fails_before_a_file_is_closed_takes_the_log_offline() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let config = LogConfig {
        flush: FlushPolicy::Os,
        ..config()
    };
    let open = |i| Log::open_with(&env, format!("/data/t-{i}"), config.clone());
    let logs: Vec<_> = (0..5).map(|i| open(i).unwrap().0).collect();
    for log in &logs {
        log.append(None, Some(b"value")).unwrap();
    }
    disk.set_fault(SimFault {
        sync_loses_at: Some(0),
        ..SimFault::default()
    });
    env.flusher.run_pending();
    disk.set_fault(SimFault::default());
    let has_failed = |log: &&Arc<Log>| log.flush().is_err() && log.offline_reason().is_some();
    assert_eq!(logs.iter().filter(has_failed).count(), 1);
}

/// Readers keep what compaction replaced, also while files are closed for others.
#[test]
fn compaction_under_a_bound_keeps_every_last_value() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let mut config = config();
    config.cleanup.compact = true;
    let (log, _) = Log::open_with(&env, DIR, config).unwrap();
    for i in 0..200_u8 {
        log.append(Some(&[i % 10]), Some(&[i; 60])).unwrap();
    }
    let options = CompactionOptions {
        map_bytes: 1 << 16,
        ..CompactionOptions::default()
    };
    log.compact(i64::MAX, &options, &Unhurried).unwrap();
    let mut last = [0; 10];
    for record in log.read(0).unwrap() {
        let record = record.unwrap();
        last[usize::from(record.key.unwrap()[0])] = record.value.unwrap()[0];
    }
    assert_eq!(last.to_vec(), (190..200_u8).collect::<Vec<_>>());
}

/// The log's file was closed and cannot be opened at first; then the disk is full in the middle of an append that
/// takes several segments.
#[test]
fn an_append_over_segments_is_whole_or_not_there_also_when_something_was_short() {
    let batch = |value: &[u8]| {
        let mut builder = BatchBuilder::new();
        builder.push(1, None, Some(value), &[]).unwrap();
        builder.build().unwrap().to_vec()
    };
    let many: Vec<u8> = (0..8).flat_map(|_| batch(&[b'x'; 60])).collect();
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    let (mut refused, mut appended) = (0, 0);
    for (short, capacity_bytes) in
        (0..4).flat_map(|to| (2_000..5_000).step_by(20).map(move |c| (to, c)))
    {
        let what = format!("{short} openings fail, {capacity_bytes} bytes");
        let disk = SimDisk::new();
        let env = env(&disk);
        let bounded: Arc<dyn Disk> = Arc::new(BoundedDisk::with_limits(env.disk.clone(), 1, 12));
        let env = LogEnv {
            disk: bounded,
            ..env
        };
        let (log, _) = Log::open_with(&env, DIR, config()).unwrap();
        log.append(None, Some(b"first")).unwrap();
        let (other, _) = Log::open_with(&env, "/data/other-0", config()).unwrap();
        for _ in 0..8 {
            other.append(None, Some(&[b'o'; 200])).unwrap();
        }
        disk.set_fault(SimFault {
            no_descriptors: Some((0, short)),
            capacity_bytes: Some(capacity_bytes),
            ..SimFault::default()
        });
        let is_there = log.append_batches(many.clone().into(), mode).is_ok();
        disk.set_fault(SimFault::default());
        log.append(None, Some(b"next")).unwrap();
        let values = values(&log, &what);
        assert_eq!(values.len(), if is_there { 10 } else { 2 }, "{what}");
        assert_eq!(values.last().unwrap(), b"next", "{what}");
        *(if is_there {
            &mut appended
        } else {
            &mut refused
        }) += 1;
    }
    assert!(
        refused > 0 && appended > 0,
        "{refused} refused, {appended} appended"
    );
}

/// Otherwise a caller that blocks until an append is durable would get an error, and find the record in the log later.
#[test]
fn a_blocking_wait_outlasts_a_shortage() {
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config()).unwrap();
    while log.segment_count() < 2 {
        let record = NewRecord::new(None, Some(&[7; 90]));
        log.append_records_unacknowledged(&[record]).unwrap();
    }
    no_descriptors(&disk, 0, 2);
    let end = log.log_end_offset();
    log.acknowledged(end - 1).wait().unwrap();
    assert_eq!(log.durable_end(), end);
}

/// A deleted topic's folder is renamed, and another topic may have the name at once. A fetch that still has the old
/// log, whose file was closed for others meanwhile, must not get the new topic's records.
#[test]
fn an_abandoned_log_does_not_read_what_has_its_name() {
    let disk = SimDisk::new();
    let env = env_on(&disk, true);
    let open = |dir: &str| Log::open_with(&env, dir, config()).unwrap().0;
    let old = open(DIR);
    old.append(None, Some(b"old")).unwrap();
    for i in 0..4 {
        let other = open(&format!("/data/other-{i}"));
        other.append(None, Some(b"value")).unwrap();
    }
    old.abandon();
    disk.rename(Path::new(DIR), Path::new("/data/deleted"))
        .unwrap();
    open(DIR).append(None, Some(b"new")).unwrap();
    let read = old.read_range(0, 1_000, ReadLimit::Acknowledged);
    assert!(read.is_err(), "{read:?}");
}
