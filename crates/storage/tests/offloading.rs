//! Logs whose oldest records have left the disk.

use std::path::Path;
use std::sync::Arc;

use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{
    AppendMode, FlushPolicy, LocalRetention, Log, LogConfig, OffloadedSegment, ReadLimit,
    StorageError,
};

use crate::common::env;

const DIR: &str = "/data/t-0";

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 500,
        zero_ahead_bytes: 512,
        flush: FlushPolicy::Always,
        retention_ms: None,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDisk) -> Result<Arc<Log>, StorageError> {
    Ok(Log::open_with(&env(disk), DIR, config())?.0)
}

/// A disk with 30 records. Each has its offset as its timestamp and as its producer, and a tenth of it as its leader epoch.
fn filled() -> SimDisk {
    let disk = SimDisk::new();
    let log = open(&disk).unwrap();
    for offset in 0..30 {
        let mut batch = BatchBuilder::new();
        batch.push(offset, None, Some(&[b'x'; 30]), &[]).unwrap();
        let mode = AppendMode::Leader {
            leader_epoch: offset as i32 / 10,
            log_append_time: None,
        };
        log.append_batches(batch.producer(offset, 0, 0).build().unwrap(), mode)
            .unwrap();
    }
    log.close().unwrap();
    disk
}

/// Asserts that a log has the records of [`filled`] up to `end`, on its disk or offloaded.
fn assert_is_whole(log: &Log, end: i64, what: &str) {
    let local_start = log.local_start_offset();
    assert_eq!(
        (log.log_start_offset(), log.log_end_offset()),
        (0, end),
        "{what}"
    );
    assert_eq!(
        log.read(local_start).unwrap().map(Result::unwrap).count() as i64,
        end - local_start,
        "{what}"
    );
    assert_eq!(log.producer_count() as i64, end, "{what}");
    assert!(
        (0..end).all(|offset| log.epoch_at(offset) == Some(offset as i32 / 10)),
        "{what}"
    );
    if local_start > 0 {
        assert!(
            log.read_range(local_start - 1, 1, ReadLimit::End)
                .unwrap_err()
                .is_offloaded(),
            "{what}"
        );
        assert_eq!(
            log.offloaded_max_timestamp(),
            Some(local_start - 1),
            "{what}"
        );
    }
}

/// Runs `change` with a loss of power at each of its writes, and passes the log after each to `check`.
fn crash_at_each_change(
    disk: &SimDisk,
    change: impl Fn(&Log) -> Result<(), StorageError>,
    check: impl Fn(&Log, bool, &str),
) {
    for at in 0.. {
        let disk = disk.process_kill();
        let log = open(&disk).unwrap();
        disk.set_fault(SimFault {
            power_fails_after: Some(disk.changes() + at),
            ..SimFault::default()
        });
        let is_done = change(&log).is_ok();
        for seed in 0..4 {
            let what = format!("change {at}, seed {seed}");
            check(&open(&disk.power_loss(seed)).expect(&what), is_done, &what);
        }
        if is_done {
            assert!(at > 3, "no crash was tried");
            return;
        }
    }
}

#[test]
fn a_crash_while_segments_are_offloaded_loses_no_record_producer_or_epoch() {
    for offset in [17, 30] {
        let offload = |log: &Log| log.offload_before(offset).map(drop);
        crash_at_each_change(&filled(), offload, |log, is_done, what| {
            assert_is_whole(log, 30, what);
            assert!(
                !is_done || (offset - 5..=offset).contains(&log.local_start_offset()),
                "{what}"
            );
        });
    }
}

#[test]
fn a_crash_while_a_replica_begins_after_offloaded_records_leaves_no_mixture() {
    let leader = open(&filled()).unwrap();
    leader.offload_before(25).unwrap();
    let prefix = leader.offloaded_prefix().unwrap().unwrap();
    let disk = filled();
    let follower = open(&disk).unwrap();
    follower.truncate_to(7).unwrap();
    follower.close().unwrap();
    drop(follower);
    crash_at_each_change(
        &disk,
        |log| log.reset_after(&prefix),
        |log, is_done, what| {
            let end = log.log_end_offset();
            assert!(
                end == prefix.local_start || (!is_done && end <= 7),
                "{what}"
            );
            assert_is_whole(log, end, what);
        },
    );
}

#[test]
fn a_log_without_its_checkpoint_does_not_take_offloaded_records_for_deleted() {
    let disk = filled();
    let log = open(&disk).unwrap();
    log.offload_before(17).unwrap();
    let local_start = log.local_start_offset();
    log.close().unwrap();
    drop(log);
    disk.remove_file(&Path::new(DIR).join("checkpoint"))
        .unwrap();
    let log = open(&disk).unwrap();
    assert_eq!(
        (log.log_start_offset(), log.local_start_offset()),
        (0, local_start)
    );
}

#[test]
fn retention_deletes_offloaded_segments_first_and_local_retention_ignores_them() {
    let log = open(&filled()).unwrap();
    log.offload_before(17).unwrap();
    let (local_start, local_bytes) = (log.local_start_offset(), log.size_bytes());
    let limit = |bytes| LocalRetention {
        ms: None,
        bytes: Some(bytes),
    };
    assert_eq!(log.overdue(limit(local_bytes), 0).unwrap().bytes, 0);
    assert!(log.overdue(limit(1), 0).unwrap().end > local_start);

    let offloaded = [0..4, 4..8, 8..local_start].map(|offsets| OffloadedSegment {
        base_offset: offsets.start,
        end_offset: offsets.end,
        size_bytes: 1_000,
        max_timestamp_ms: offsets.end - 1,
    });
    log.set_config(LogConfig {
        retention_bytes: Some(local_bytes + 2_000),
        ..config()
    })
    .unwrap();
    log.apply_retention_with(&[], None, 0).unwrap();
    assert_eq!(log.log_start_offset(), 0, "their sizes are unknown");
    let hold_all = Some(dlog_storage::RetentionHold {
        from_offset: 0,
        extension_ms: i64::MAX,
    });
    log.apply_retention_with(&offloaded, hold_all, 0).unwrap();
    assert_eq!(log.log_start_offset(), 4);

    log.set_config(LogConfig {
        retention_ms: Some(100),
        ..config()
    })
    .unwrap();
    let hold = Some(dlog_storage::RetentionHold {
        from_offset: 7,
        extension_ms: 10,
    });
    log.apply_retention_with(&offloaded, hold, 117).unwrap();
    assert_eq!(log.log_start_offset(), 4, "the hold delays 4..8");
    log.apply_retention_with(&offloaded, None, 108).unwrap();
    assert_eq!(
        (log.log_start_offset(), log.local_start_offset()),
        (8, local_start)
    );
    log.apply_retention_with(&[], None, 100 + local_start)
        .unwrap();
    assert_eq!(
        (log.log_start_offset(), log.has_offloaded()),
        (local_start, false)
    );
}

#[test]
fn a_segment_with_a_future_timestamp_or_none_is_as_old_as_its_last_append() {
    const HOUR_MS: i64 = 3_600_000;
    let retention = LocalRetention {
        ms: Some(HOUR_MS),
        bytes: None,
    };
    for timestamp_ms in [-1, i64::MAX] {
        let folder = tempfile::tempdir().unwrap();
        let open = || Log::open(folder.path(), config()).unwrap();
        let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let check = |log: &Log| {
            let early = log.overdue(retention, now_ms + HOUR_MS / 2).unwrap();
            assert!(early.bytes == 0 && early.next_ms.is_some_and(|ms| ms < now_ms + 2 * HOUR_MS));
            let late = log.overdue(retention, now_ms + 2 * HOUR_MS).unwrap();
            assert_eq!((late.end, late.bytes), (3, log.size_bytes()));
            log.close().unwrap();
        };
        let log = open();
        for _ in 0..3 {
            let mut batch = BatchBuilder::new();
            batch
                .push(timestamp_ms, None, Some(&[b'x'; 300]), &[])
                .unwrap();
            let mode = AppendMode::Leader {
                leader_epoch: 0,
                log_append_time: None,
            };
            log.append_batches(batch.build().unwrap(), mode).unwrap();
        }
        check(&log);
        drop(log);
        check(&open());
    }
}
