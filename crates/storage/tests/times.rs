//! Lookups by time against a plain list, with timestamps in no order, over rolls, reopenings, crashes
//! and trims.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use dlog_storage::disk::SimDisk;
use dlog_storage::{FlushPolicy, Flusher, Log, LogConfig, LogEnv, NewRecord, UnpackedTimes};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const DIR: &str = "/data/t-0";

fn open(disk: &SimDisk, segment_bytes: u64) -> Arc<Log> {
    let env = LogEnv {
        disk: Arc::new(disk.clone()),
        flusher: Arc::new(Flusher::manual()),
        clock: Arc::new(|| 5_000),
        threads: dlog_storage::Threads::System,
        take_lock: true,
        shared: Arc::default(),
    };
    let config = LogConfig {
        segment_bytes,
        index_interval_bytes: 1,
        zero_ahead_bytes: 0,
        retention_ms: None,
        ..LogConfig::default()
    };
    Log::open_with(&env, DIR, config).unwrap().0
}

#[test]
fn a_record_is_as_old_as_its_batch() {
    let log = open(&SimDisk::new(), 1 << 20);
    append(&log, &[10, 20]);
    append(&log, &[30]);
    log.flush().unwrap();
    let next = |offset| {
        let found = log.next_record(offset).unwrap();
        found.map(|found| (found.offset, found.timestamp_ms))
    };
    let ages = [0, 1, 2, 3].map(next);
    assert_eq!(ages, [Some((0, 20)), Some((1, 20)), Some((2, 30)), None]);
    log.delete_records_before(2).unwrap();
    assert!(log.next_record(1).is_err());
}

#[test]
fn an_estimate_spreads_the_records_of_a_batch_evenly() {
    let log = open(&SimDisk::new(), 1 << 20);
    assert_eq!(log.about_offset_at(5).unwrap(), 0);
    append(&log, &[100, 110, 120, 130, 140]);
    append(&log, &[0, i64::MAX]);
    log.flush().unwrap();
    let times = [i64::MIN, 100, 101, 120, 140, 141, i64::MAX];
    assert_eq!(
        times.map(|ms| log.about_offset_at(ms).unwrap()),
        [0, 0, 1, 2, 4, 6, 6]
    );
    log.delete_records_before(3).unwrap();
    assert_eq!(log.about_offset_at(0).unwrap(), 3);
    // A deleted record from the future has no effect.
    append(&log, &[200]);
    append(&log, &[300]);
    log.flush().unwrap();
    log.delete_records_before(7).unwrap();
    assert_eq!(
        [200, 201, 301].map(|ms| log.about_offset_at(ms).unwrap()),
        [7, 8, 9]
    );
}

fn append(log: &Log, timestamps: &[i64]) {
    let records: Vec<_> = timestamps
        .iter()
        .map(|timestamp| NewRecord {
            timestamp_ms: Some(*timestamp),
            ..NewRecord::new(None, Some(b"value"))
        })
        .collect();
    log.append_records(&records).unwrap();
}

/// `known[i]` is the timestamp of offset `i`.
fn check(log: &Log, known: &[i64], what: &str) {
    let start = log.log_start_offset() as usize;
    let readable = &known[start..];
    let first = |wanted: i64| {
        readable
            .iter()
            .position(|timestamp| *timestamp >= wanted)
            .map(|i| ((start + i) as i64, readable[i]))
    };
    let found = |found: Option<dlog_storage::TimestampOffset>| {
        found.map(|found| (found.offset, found.timestamp_ms))
    };
    let estimates = (0..1_100)
        .step_by(97)
        .map(|ms| log.about_offset_at(ms).unwrap());
    let estimates: Vec<_> = estimates.collect();
    let range = start as i64..=known.len() as i64;
    assert!(
        estimates.is_sorted() && estimates.iter().all(|it| range.contains(it)),
        "{what}: {estimates:?}"
    );
    let mut last = UnpackedTimes::default();
    for wanted in (0..1_100).step_by(97) {
        // The records of a batch before the start of the log count for its times.
        if start == 0 {
            assert_eq!(
                log.offset_at_with(wanted, &mut last, |_, _| true).unwrap(),
                first(wanted).map_or(known.len() as i64, |it| it.0),
                "{what}: {wanted}"
            );
        }
        assert_eq!(
            found(log.offset_for_timestamp(wanted).unwrap()),
            first(wanted),
            "{what}: {wanted}"
        );
    }
    let youngest = readable.iter().max().and_then(|youngest| first(*youngest));
    assert_eq!(found(log.max_timestamp().unwrap()), youngest, "{what}: max");
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let segment_bytes = random.random_range(600..6_000);
    let mut disk = SimDisk::new();
    let mut known: Vec<i64> = Vec::new();
    for life in 0..5 {
        let log = open(&disk, segment_bytes);
        let what = format!("seed {seed}, life {life}");
        check(&log, &known, &what);
        for _ in 0..random.random_range(0..40) {
            let count = random.random_range(1..4);
            let some: Vec<i64> = (0..count).map(|_| random.random_range(0..1_000)).collect();
            append(&log, &some);
            known.extend(some);
            match random.random_range(0..20) {
                0 => log.checkpoint().unwrap(),
                1 => {
                    let end = log.log_end_offset();
                    let from = log.log_start_offset();
                    let to = random.random_range((end - 6).max(from)..=end);
                    known.truncate(log.truncate_to(to).unwrap() as usize);
                }
                2 => {
                    let range = log.log_start_offset()..=log.log_end_offset();
                    log.delete_records_before(random.random_range(range))
                        .unwrap();
                }
                3 => check(&log, &known, &what),
                _ => {}
            }
        }
        check(&log, &known, &what);
        match random.random_range(0..3) {
            0 => log.close().unwrap(),
            1 => {}
            _ => drop(log),
        }
        disk = if random.random_bool(0.5) {
            disk.power_loss(random.random())
        } else {
            disk.process_kill()
        };
    }
}

#[test]
fn lookups_agree_with_a_plain_list() {
    let seeds: Vec<u64> = match std::env::var("DLOG_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        // 249 once found a truncation that left the youngest timestamp of what it cut behind.
        Err(_) => (0..120).chain([249]).collect(),
    };
    for seed in seeds {
        if let Err(panic) = std::panic::catch_unwind(|| run(seed)) {
            eprintln!("failed with DLOG_SEED={seed}");
            std::panic::resume_unwind(panic);
        }
    }
}

/// The youngest record is among those that no time entry tells of when the log is closed.
#[test]
fn a_reopened_log_knows_its_youngest_record() {
    let disk = SimDisk::new();
    let log = open(&disk, 400);
    append(&log, &[1_000]);
    append(&log, &[10]);
    log.close().unwrap();
    drop(log);
    let log = open(&disk, 400);
    let mut known = vec![1_000, 10];
    for timestamp in 20..40 {
        append(&log, &[timestamp]);
        known.push(timestamp);
    }
    assert!(log.segment_count() > 3);
    check(&log, &known, "after rolls");
    // Retention by time keeps the segment as long as its youngest record.
    log.set_config(LogConfig {
        retention_ms: Some(100),
        ..(*log.config()).clone()
    })
    .unwrap();
    assert_eq!(log.apply_retention(1_050).unwrap().segments, 0);
}

/// A record without an acknowledgement does not count, and does not hide acknowledged ones.
#[test]
fn the_youngest_record_is_one_that_can_be_read() {
    let disk = SimDisk::new();
    let log = open(&disk, 4_000);
    assert_eq!(log.config().flush, FlushPolicy::Always);
    append(&log, &[100]);
    append(&log, &[50]);
    let younger = NewRecord {
        timestamp_ms: Some(500),
        ..NewRecord::new(None, Some(b"pending"))
    };
    log.append_records_unacknowledged(&[younger]).unwrap();
    let found = log.max_timestamp().unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp_ms), (0, 100));
    log.flush().unwrap();
    assert_eq!(log.max_timestamp().unwrap().unwrap().offset, 2);
}
