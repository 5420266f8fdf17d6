//! The usual operations of a follower (truncate, reset, append with the leader's offsets) while disk space or file descriptors
//! are missing. Afterwards the log must match the results that the callers got.

#![allow(clippy::unwrap_used)]

use crate::common;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dlog_storage::disk::{BoundedDisk, Disk, SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{
    AppendMode, CompactionOptions, Log, LogConfig, LogEnv, ReadLimit, StorageError, Unhurried,
};

use common::env;

const DIR: &str = "/data/t-0";

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 600,
        index_interval_bytes: 100,
        zero_ahead_bytes: 0,
        retention_ms: None,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDisk) -> Arc<Log> {
    Log::open_with(&env(disk), DIR, config()).unwrap().0
}

fn batch(builder: BatchBuilder, value: &[u8]) -> Bytes {
    let mut builder = builder;
    builder.push(1, None, Some(value), &[]).unwrap();
    builder.build().unwrap()
}

/// Appends one record as the leader of an epoch.
fn lead(log: &Log, leader_epoch: i32, value: &[u8]) {
    let mode = AppendMode::Leader {
        leader_epoch,
        log_append_time: None,
    };
    let batch = batch(BatchBuilder::new(), value);
    log.append_batches(batch, mode).unwrap();
}

/// Appends one record of an idempotent producer.
fn produce(log: &Log, producer_id: i64, sequence: i32) {
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    let builder = BatchBuilder::new().producer(producer_id, 0, sequence);
    log.append_batches(batch(builder, b"value"), mode).unwrap();
}

fn values(log: &Log) -> Vec<Vec<u8>> {
    let records = log.read(log.log_start_offset()).unwrap();
    records
        .map(|record| record.unwrap().value.unwrap().to_vec())
        .collect()
}

/// Keeps hardly any file open.
fn few_files(disk: &SimDisk) -> LogEnv {
    let env = env(disk);
    let disk: Arc<dyn Disk> = Arc::new(BoundedDisk::with_limits(env.disk.clone(), 1, 12));
    LogEnv { disk, ..env }
}

/// Other logs take the descriptors: files that may be closed are.
fn use_descriptors(env: &LogEnv) {
    for i in 0..4 {
        let other = format!("/data/other-{i}");
        let other = Log::open_with(env, other, config()).unwrap().0;
        other.append(None, Some(b"value")).unwrap();
    }
}

/// One that was refused for want of descriptors must not happen later: the log had gone on.
fn refused_is_not_done_later(shorten: impl Fn(&Log) -> Result<(), StorageError>) {
    let mut refused = 0;
    for from in 0.. {
        let disk = SimDisk::new();
        let log = open(&disk);
        for i in 0..30 {
            lead(&log, i / 10, &[i as u8; 60]);
        }
        log.checkpoint().unwrap();
        disk.set_fault(SimFault {
            no_descriptors: Some((from, from + 1)),
            ..SimFault::default()
        });
        let result = shorten(&log);
        let is_through = disk.opens() <= from;
        disk.set_fault(SimFault::default());
        if let Err(error) = &result {
            assert!(error.is_shortage(), "opening {from}: {error}");
            assert_eq!(values(&log).len(), 30, "opening {from}");
            refused += 1;
        }
        lead(&log, 3, b"acknowledged later");
        log.flush().unwrap();
        let expected = values(&log);
        drop(log);
        for disk in [disk.process_kill(), disk.power_loss(from)] {
            assert_eq!(values(&open(&disk)), expected, "opening {from}");
        }
        if is_through {
            break;
        }
    }
    assert!(refused > 0);
}

#[test]
fn a_refused_truncation_is_not_done_by_the_next_start() {
    refused_is_not_done_later(|log| log.truncate_to(12).map(drop));
}

#[test]
fn a_refused_new_beginning_is_not_done_by_the_next_start() {
    refused_is_not_done_later(|log| log.reset_to(40));
}

/// A snapshot at the new start of a reset log would have producers whose records no longer exist.
#[test]
fn a_log_that_began_anew_does_not_remember_the_producers_before() {
    for is_restarted in [false, true] {
        let disk = SimDisk::new();
        let mut log = open(&disk);
        (0..10).for_each(|i| produce(&log, 7, i));
        log.checkpoint().unwrap();
        log.reset_to(10).unwrap();
        if is_restarted {
            drop(log);
            log = open(&disk.process_kill());
        }
        (0..4).for_each(|i| produce(&log, 8, i));
        log.checkpoint().unwrap();
        log.truncate_to(12).unwrap();
        let known: Vec<_> = log.producers().iter().map(|one| one.producer_id).collect();
        assert_eq!(known, [8], "restarted: {is_restarted}");
    }
}

/// If the start cannot store its findings, the next checkpoint must store them.
#[test]
fn epochs_and_segments_found_on_a_full_disk_are_not_forgotten() {
    let disk = SimDisk::new();
    let log = open(&disk);
    for i in 0..40 {
        lead(&log, i / 10, &[i as u8; 60]);
    }
    log.flush().unwrap();
    let epochs = |log: &Log| -> Vec<_> { (0..41).map(|at| log.epoch_at(at)).collect() };
    let expected = epochs(&log);
    drop(log);
    let disk = disk.process_kill();
    disk.set_fault(SimFault {
        capacity_bytes: Some(0),
        ..SimFault::default()
    });
    let log = open(&disk);
    assert_eq!(epochs(&log), expected);
    disk.set_fault(SimFault::default());
    lead(&log, 3, b"there is room again");
    log.checkpoint().unwrap();
    let expected = epochs(&log);
    drop(log);
    let (disk, other) = (disk.process_kill(), disk.process_kill());
    assert_eq!(epochs(&open(&disk)), expected);
    let first = Path::new(DIR).join("00000000000000000000.log");
    other.remove_file(&first).unwrap();
    let error = Log::open_with(&env(&other), DIR, config()).unwrap_err();
    assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
}

/// Without its epochs a follower cannot tell where it is apart from its leader.
#[test]
fn epochs_are_found_in_the_log_when_their_file_is_lost_or_damaged() {
    let disk = SimDisk::new();
    let log = open(&disk);
    for i in 0..40 {
        lead(&log, i / 10, &[i as u8; 60]);
    }
    log.flush().unwrap();
    log.delete_records_before(15).unwrap();
    log.close().unwrap();
    let epochs = |log: &Log| -> Vec<_> { (15..40).map(|at| log.epoch_at(at)).collect() };
    let expected = epochs(&log);
    drop(log);
    let file = Path::new(DIR).join("leader-epoch-checkpoint");
    disk.remove_file(&file).unwrap();
    assert_eq!(epochs(&open(&disk)), expected);
    assert!(disk.content(&file).is_ok(), "the next start finds it again");
    disk.set_content(&file, b"0\n4\n0 0\n".to_vec());
    assert_eq!(epochs(&open(&disk)), expected);
}

/// The leader of epoch 0 may return with uncommitted records, and must then be told to truncate all of them.
#[test]
fn the_copy_of_a_compacted_log_knows_where_its_first_epoch_begins() {
    let mut config = config();
    config.cleanup.compact = true;
    let open = || {
        Log::open_with(&env(&SimDisk::new()), DIR, config.clone())
            .unwrap()
            .0
    };
    let (leader, follower) = (open(), open());
    for _ in 0..40 {
        let mut batch = BatchBuilder::new();
        batch.push(1, Some(b"key"), Some(b"value"), &[]).unwrap();
        let mode = AppendMode::Leader {
            leader_epoch: 1,
            log_append_time: None,
        };
        leader.append_batches(batch.build().unwrap(), mode).unwrap();
    }
    leader.flush().unwrap();
    let report = leader.compact(10, &CompactionOptions::default(), &Unhurried);
    assert!(report.unwrap().compacted_before > 1);

    let batches = leader.read_range(0, 10_000, ReadLimit::End).unwrap();
    let mode = AppendMode::Follower { leader_epoch: 1 };
    follower.allow_holes_before(40).unwrap();
    follower
        .append_batches(batches.to_bytes().unwrap(), mode)
        .unwrap();
    assert_eq!(follower.end_offset_for_epoch(0), Some((0, 0)));
}

/// A truncation writes down what is known of the segments that it leaves. Compaction may then replace them before the
/// next checkpoint, which must not list them as they were.
#[test]
fn compaction_behind_a_truncation_leaves_a_log_that_opens() {
    let mut config = config();
    config.cleanup.compact = true;
    let disk = SimDisk::new();
    let log = Log::open_with(&env(&disk), DIR, config.clone()).unwrap().0;
    for i in 0..40 {
        log.append(Some(&[i % 3]), Some(&[i; 60])).unwrap();
    }
    log.truncate_to(35).unwrap();
    let options = CompactionOptions {
        map_bytes: 1 << 16,
        ..CompactionOptions::default()
    };
    let report = log.compact(i64::MAX, &options, &Unhurried).unwrap();
    assert!(report.bytes_after < report.bytes_before, "{report:?}");
    log.checkpoint().unwrap();
    let expected = values(&log);
    drop(log);
    let log = Log::open_with(&env(&disk), DIR, config).unwrap().0;
    assert_eq!(values(&log), expected);
}

/// The next flush must not sync the files that a truncation has already synced, because retention may have removed them.
#[test]
fn a_flush_behind_a_truncation_does_not_look_for_removed_segments() {
    let disk = SimDisk::new();
    let env = few_files(&disk);
    let log = Log::open_with(&env, DIR, config()).unwrap().0;
    for i in 0..40 {
        lead(&log, 0, &[i; 60]);
    }
    log.truncate_to(35).unwrap();
    log.delete_records_before(30).unwrap();
    use_descriptors(&env);
    lead(&log, 0, b"next");
    log.flush().unwrap();
}

/// Behind the recovery point nothing was ever compacted. A record that a power loss took there ends the log, also where
/// the policy is to compact: what came after it must not be found without it.
#[test]
fn a_compacted_log_has_no_holes_that_a_power_loss_made() {
    let mut config = config();
    config.cleanup.compact = true;
    for seed in 0..100 {
        let disk = SimDisk::new();
        let log = Log::open_with(&env(&disk), DIR, config.clone()).unwrap().0;
        (0..20).for_each(|i| lead(&log, 0, &[i; 60]));
        let disk = disk.power_loss(seed);
        let log = Log::open_with(&env(&disk), DIR, config.clone()).unwrap().0;
        let expected = (0..log.log_end_offset()).map(|i| vec![i as u8; 60]);
        assert_eq!(values(&log), expected.collect::<Vec<_>>(), "seed {seed}");
    }
}

/// Compaction took the first records of a segment and a truncation the others: offsets are not given twice.
#[test]
fn a_compacted_log_that_was_truncated_goes_on_at_its_end_after_a_restart() {
    let mut config = config();
    config.cleanup.compact = true;
    let disk = SimDisk::new();
    let log = Log::open_with(&env(&disk), DIR, config.clone()).unwrap().0;
    for i in 0..40 {
        log.append(Some(b"key"), Some(&[i; 60])).unwrap();
    }
    let options = CompactionOptions {
        map_bytes: 1 << 16,
        ..CompactionOptions::default()
    };
    log.compact(i64::MAX, &options, &Unhurried).unwrap();
    assert_eq!(log.truncate_to(10).unwrap(), 10);
    drop(log);
    let log = Log::open_with(&env(&disk), DIR, config).unwrap().0;
    assert_eq!(log.log_end_offset(), 10);
}

/// The recovery point still lay in a segment before the log start, so that one was still there.
#[test]
fn a_log_that_was_trimmed_can_be_truncated_again_and_again() {
    let disk = SimDisk::new();
    let env = few_files(&disk);
    let log = Log::open_with(&env, DIR, config()).unwrap().0;
    (0..40).for_each(|i| lead(&log, 0, &[i; 60]));
    log.flush().unwrap();
    let files = disk.list(Path::new(DIR)).unwrap();
    let bases = files
        .iter()
        .filter_map(|file| file.name.strip_suffix(".log"));
    let third: i64 = bases.map(|base| base.parse().unwrap()).nth(2).unwrap();
    log.delete_records_before(third).unwrap();
    for end in (third..third + 3).rev() {
        assert_eq!(log.truncate_to(end).unwrap(), end);
        use_descriptors(&env);
    }
}
