//! Stored batches whose header has a wrong largest timestamp, or whose records cannot be decoded. Releases up to 0.4.0 accepted them.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dlog_storage::disk::{SimDisk, each_seed};
use dlog_storage::record::{BATCH_HEADER_BYTES, BatchBuilder, Compression, crc32c};
use dlog_storage::{
    AppendMode, CleanupPolicy, CompactionOptions, Flusher, Log, LogConfig, LogEnv, StorageError,
    Unhurried, integrity,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const DIR: &str = "/data/t-0";
const LEADER: AppendMode = AppendMode::Leader {
    leader_epoch: 0,
    log_append_time: None,
};

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1024,
        index_interval_bytes: 1,
        zero_ahead_bytes: 0,
        retention_ms: Some(1_000),
        ..LogConfig::default()
    }
}

fn open(disk: &SimDisk, config: LogConfig) -> Arc<Log> {
    let env = LogEnv {
        disk: Arc::new(disk.clone()),
        flusher: Arc::new(Flusher::manual()),
        clock: Arc::new(|| 5_000),
        threads: dlog_storage::Threads::System,
        take_lock: true,
        shared: Arc::default(),
    };
    Log::open_with(&env, DIR, config).unwrap().0
}

/// A batch with these timestamps, whose header has `header_ms`.
fn batch(times: &[i64], header_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::new().max_timestamp(header_ms);
    for time in times {
        builder.push(*time, Some(b"k"), Some(b"v"), &[]).unwrap();
    }
    builder.build().unwrap()
}

/// A batch of the keys `a` and `b` with a correct checksum. Its second record, or all its gzip data, is malformed.
fn malformed(time_ms: i64, compression: Compression) -> Bytes {
    let mut builder = BatchBuilder::new().compression(compression, None);
    for key in [b"a", b"b"] {
        builder.push(time_ms, Some(key), Some(b"bad"), &[]).unwrap();
    }
    let mut bytes = builder.build().unwrap().to_vec();
    let value_length_at = bytes.len() - 5;
    match compression {
        Compression::None => bytes[value_length_at] = 100,
        _ => bytes[BATCH_HEADER_BYTES..].fill(7),
    }
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// Stores batches as 0.4.0 did, with their headers in the indexes and the manifest, and opens the log again.
fn upgraded(
    disk: &SimDisk,
    config: LogConfig,
    batches: impl IntoIterator<Item = Bytes>,
) -> Arc<Log> {
    let log = open(disk, config.clone());
    for batch in batches {
        log.append_batches(batch, LEADER).unwrap();
    }
    log.close().unwrap();
    drop(log);
    let path = Path::new(DIR).join("checkpoint");
    disk.set_content(&path, as_of_old_release(disk.content(&path).unwrap()));
    open(disk, config)
}

fn as_of_old_release(checkpoint: Vec<u8>) -> Vec<u8> {
    let text = String::from_utf8(checkpoint).unwrap();
    let is_old = |line: &&str| !line.starts_with("unchecked_before") && !line.starts_with("crc");
    let text: String = text.split_inclusive('\n').filter(is_old).collect();
    let crc = crc32c(text.as_bytes());
    format!("{text}crc {crc:08x}\n").into_bytes()
}

fn offset_at(log: &Log, time_ms: i64) -> Option<i64> {
    let found = log.offset_for_timestamp(time_ms).unwrap();
    found.map(|it| it.offset)
}

fn count_failures(log: &Log) -> Arc<AtomicUsize> {
    let failures = Arc::new(AtomicUsize::new(0));
    let counted = failures.clone();
    let count = move |_, _: &StorageError| {
        counted.fetch_add(1, Ordering::Relaxed);
    };
    integrity::on_failure(log, Box::new(count));
    failures
}

#[test]
fn searches_follow_the_records() {
    each_seed(0..40, |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let mut all = Vec::new();
        let mut next = |is_checked: bool| {
            let from_ms = all.len() as i64 * 10;
            let count = random.random_range(1..4);
            let times: Vec<_> = (0..count)
                .map(|_| from_ms + random.random_range(0..400))
                .collect();
            let right_ms = *times.iter().max().unwrap();
            let headers = [right_ms, -1, right_ms / 2, right_ms + 900];
            all.extend(&times);
            batch(
                &times,
                headers[random.random_range(0..if is_checked { 1 } else { 4 })],
            )
        };
        let old: Vec<_> = (0..40).map(|_| next(false)).collect();
        let log = upgraded(&SimDisk::new(), config(), old);
        for _ in 0..seed % 3 * 10 {
            log.append_batches(next(true), LEADER).unwrap();
        }
        log.flush().unwrap();
        for start in [0, random.random_range(0..all.len())] {
            log.delete_records_before(start as i64).unwrap();
            let first_at = |time_ms| (start..all.len()).find(|at| all[*at] >= time_ms);
            for _ in 0..30 {
                let time_ms = random.random_range(0..2_000);
                let expected = first_at(time_ms).map(|at| at as i64);
                assert_eq!(offset_at(&log, time_ms), expected, "at {time_ms}");
            }
            let youngest_ms = *all[start..].iter().max().unwrap();
            let found = log.max_timestamp().unwrap().unwrap();
            assert_eq!(Some(found.offset as usize), first_at(youngest_ms));
        }
    });
}

#[test]
fn a_segment_expires_with_its_youngest_record() {
    for header_ms in [-1, 100, 9_000_000] {
        for has_old_record in [false, true] {
            let old = has_old_record.then(|| batch(&[100], 100));
            let batches = old.into_iter().chain([batch(&[200, 5_000], header_ms)]);
            let log = upgraded(&SimDisk::new(), config(), batches);
            let report = log.apply_retention(6_000).unwrap();
            assert_eq!((log.log_start_offset(), report.next_ms), (0, Some(6_001)));
            log.apply_retention(6_001).unwrap();
            assert_eq!(log.log_start_offset(), log.log_end_offset());
        }
    }
}

#[test]
fn a_tombstone_with_an_extreme_timestamp_does_not_stop_compaction() {
    let mut config = config();
    config.cleanup = CleanupPolicy {
        delete: false,
        compact: true,
    };
    let mut tombstone = BatchBuilder::new();
    tombstone.push(i64::MIN, Some(b"a"), None, &[]).unwrap();
    let later = (0..40).map(|_| batch(&[100], 100));
    let batches = [tombstone.build().unwrap()].into_iter().chain(later);
    let log = upgraded(&SimDisk::new(), config, batches);
    let options = CompactionOptions::default();
    log.compact(5_000, &options, &Unhurried).unwrap();
    let records: Vec<_> = log.read(0).unwrap().map(Result::unwrap).collect();
    assert!(records.len() < 20 && records[0].key.as_deref() == Some(b"a"));
}

#[test]
fn damage_does_not_make_retention_trust_the_headers() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), config()).unwrap();
    for (time_ms, header_ms) in [(100, 100), (200, 200), (i64::MAX / 2, -1)] {
        log.append_batches(batch(&[time_ms], header_ms), LEADER)
            .unwrap();
    }
    log.close().unwrap();
    drop(log);
    let path = directory.path().join("checkpoint");
    std::fs::write(&path, as_of_old_release(std::fs::read(&path).unwrap())).unwrap();
    let path = directory.path().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[2 * batch(&[100], 100).len() - 1] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let log = Log::open(directory.path(), config()).unwrap();
    log.apply_retention(6_000).unwrap();
    assert_eq!(log.log_start_offset(), 0);
}

#[test]
fn retention_stops_at_the_first_segment_with_a_young_record() {
    let batches = (0..60).map(|at| batch(&[at * 100], -1));
    let log = upgraded(&SimDisk::new(), config(), batches);
    log.apply_retention(4_000).unwrap();
    assert!((15..=30).contains(&log.log_start_offset()));
    assert_eq!(offset_at(&log, 3_000), Some(30));
}

#[test]
fn a_follower_remembers_across_a_crash_that_its_leader_was_unchecked() {
    let disk = SimDisk::new();
    let log = open(&disk, config());
    assert_eq!(log.unchecked_before(), 0);
    log.expect_unchecked_before(i64::MAX).unwrap();
    let follower = AppendMode::Follower { leader_epoch: 0 };
    log.append_batches(batch(&[700], -1), follower).unwrap();
    log.flush().unwrap();
    drop(log);

    let log = open(&disk, config());
    assert_eq!(offset_at(&log, 700), Some(0));
    log.expect_unchecked_before(0).unwrap();
    assert_eq!(log.unchecked_before(), 1, "it keeps its own batches");

    // Other records replace those that were decoded.
    log.truncate_to(0).unwrap();
    log.expect_unchecked_before(i64::MAX).unwrap();
    log.append_batches(batch(&[900], -1), follower).unwrap();
    log.append_batches(batch(&[800], 800), LEADER).unwrap();
    log.flush().unwrap();
    assert_eq!(offset_at(&log, 850), Some(0));
    log.close().unwrap();
    drop(log);
    assert_eq!(open(&disk, config()).unchecked_before(), 1);
}

#[test]
fn an_undecodable_batch_is_found_and_expires_without_a_disk_fault() {
    for compression in [Compression::None, Compression::Gzip] {
        let batches = [
            batch(&[100], 100),
            malformed(200, compression),
            batch(&[300], 300),
        ];
        let log = upgraded(&SimDisk::new(), config(), batches);
        let failures = count_failures(&log);
        let found = [100, 150, 250].map(|time_ms| offset_at(&log, time_ms));
        assert_eq!(found, [Some(0), Some(1), Some(3)]);
        assert_eq!(log.max_timestamp().unwrap().unwrap().offset, 3);
        let error = log.read(0).unwrap().find_map(Result::err).unwrap();
        assert!(!error.is_damage());
        assert!(error.to_string().contains("offsets 1 to 2 in /data/t-0"));
        assert_eq!(log.read(3).unwrap().count(), 1);
        log.apply_retention(1_301).unwrap();
        assert_eq!(log.log_start_offset(), 4);
        assert_eq!(failures.load(Ordering::Relaxed), 0);
    }
}

#[test]
fn compaction_keeps_an_undecodable_batch_and_the_values_that_it_seems_to_replace() {
    for compression in [Compression::None, Compression::Gzip] {
        let config = LogConfig {
            cleanup: CleanupPolicy {
                delete: false,
                compact: true,
            },
            ..config()
        };
        let mut good = BatchBuilder::new();
        good.push(100, Some(b"a"), Some(b"good"), &[]).unwrap();
        let first = [good.build().unwrap(), malformed(100, compression)];
        let later = (0..40).map(|_| batch(&[100], 100));
        let log = upgraded(&SimDisk::new(), config, first.into_iter().chain(later));
        let failures = count_failures(&log);
        let options = CompactionOptions::default();
        log.compact(5_000, &options, &Unhurried).unwrap();
        let mut records = log.read(0).unwrap();
        assert_eq!(records.next().unwrap().unwrap().value.unwrap(), "good");
        assert!(records.next().unwrap().is_err());
        assert!(log.read(3).unwrap().count() < 20);
        assert_eq!(failures.load(Ordering::Relaxed), 0);
    }
}

#[test]
fn a_search_does_not_decode_beyond_the_limit() {
    let config = LogConfig {
        max_decompressed_bytes: 1_000,
        ..config()
    };
    let log = open(&SimDisk::new(), config);
    let failures = count_failures(&log);
    let mut builder = BatchBuilder::new().compression(Compression::Zstd, None);
    for time_ms in [100, 200] {
        builder.push(time_ms, None, Some(&[0; 5_000]), &[]).unwrap();
    }
    for batch in [builder.build().unwrap(), batch(&[300], 300)] {
        log.append_batches(batch, LEADER).unwrap();
    }
    log.flush().unwrap();
    let found = log.offset_for_timestamp(200);
    assert!(matches!(found, Err(StorageError::Undecodable { .. })));
    assert_eq!(offset_at(&log, 201), Some(2));
    assert_eq!(failures.load(Ordering::Relaxed), 0);
}

#[test]
fn a_wrong_header_does_not_shorten_the_compaction_lag() {
    let config = LogConfig {
        cleanup: CleanupPolicy {
            delete: false,
            compact: true,
        },
        min_compaction_lag_ms: 1_000,
        ..config()
    };
    let log = open(&SimDisk::new(), config);
    for _ in 0..30 {
        log.append_batches(batch(&[5_000], -1), LEADER).unwrap();
    }
    log.expect_unchecked_before(30).unwrap();
    log.flush().unwrap();
    assert_eq!(log.cleanable(5_500).unwrap().end, 0);
    assert!(log.cleanable(6_500).unwrap().end > 0);
}
