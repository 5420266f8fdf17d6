//! Gaps of more than 2³¹ offsets. Followers, mirrors and restores of compacted topics append batches behind such gaps.

use std::fs;
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use dlog_storage::disk::{SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{AppendMode, CompactionOptions, Log, LogConfig, Unhurried, offline};

use crate::common::env;

const DIR: &str = "/data/t-0";

/// The offsets of one append each. They exceed 31 and 32 bits, in one step and in several.
const APPENDS: [&[i64]; 5] = [
    &[1 << 31, (1 << 31) + 1, (1 << 31) + 2],
    &[5 << 31, (5 << 31) + 1, (5 << 31) + 2],
    &[0, 1, 2, 5 << 31, (5 << 31) + 1, (5 << 31) + 2],
    &[0, 1 << 30, 2 << 30, 3 << 30, 4 << 30, 5 << 30, 6 << 30],
    &[3 << 31, 6 << 31, 9 << 31],
];

fn config() -> LogConfig {
    LogConfig {
        index_interval_bytes: 1,
        zero_ahead_bytes: 0,
        segment_age_ms: i64::MAX,
        ..LogConfig::default()
    }
}

/// A batch for each offset. The offset is also the timestamp and the key.
fn batches(offsets: &[i64]) -> Bytes {
    let batch = |offset: &i64| {
        let mut builder = BatchBuilder::new().base_offset(*offset);
        builder
            .push(*offset, Some(&offset.to_be_bytes()), Some(b"value"), &[])
            .unwrap();
        builder.build().unwrap()
    };
    offsets.iter().flat_map(batch).collect()
}

fn copy(log: &Log, offsets: &[i64]) {
    log.allow_holes_before(*offsets.last().unwrap()).unwrap();
    log.append_batches(batches(offsets), AppendMode::Follower { leader_epoch: 0 })
        .unwrap();
}

fn offsets_from(log: &Log, from: i64) -> Vec<i64> {
    log.read(from)
        .unwrap()
        .map(|it| it.unwrap().offset)
        .collect()
}

fn assert_contains(log: &Log, offsets: &[i64]) {
    log.flush().unwrap();
    assert_eq!(offsets_from(log, 0), offsets);
    for (at, offset) in offsets.iter().enumerate() {
        assert_eq!(offsets_from(log, *offset), offsets[at..]);
        let by_time = log.offset_for_timestamp(*offset).unwrap();
        assert_eq!(by_time.map(|it| it.offset), Some(*offset));
    }
    let youngest = log.max_timestamp().unwrap();
    assert_eq!(youngest.map(|it| it.offset), offsets.last().copied());
}

#[test]
fn a_distant_batch_begins_a_segment_that_earlier_releases_can_read() {
    for offsets in APPENDS {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path(), config()).unwrap();
        copy(&log, offsets);
        assert_contains(&log, offsets);
        log.close().unwrap();
        for segment in offline::verify(dir.path(), |_| ()).unwrap() {
            let (base, end) = segment.offsets;
            assert!(
                segment.damage.is_none() && end - base <= 1 << 31,
                "{segment:?}"
            );
        }
        assert_contains(&Log::open(dir.path(), config()).unwrap(), offsets);
    }
}

#[test]
fn a_power_loss_keeps_a_prefix_of_distant_batches_and_all_flushed_ones() {
    let open = |disk: &SimDisk| Log::open_with(&env(disk), DIR, config()).unwrap().0;
    for offsets in APPENDS {
        for seed in 0..20 {
            let (disk, is_flushed) = (SimDisk::new(), seed % 2 == 0);
            let log = open(&disk);
            copy(&log, offsets);
            if is_flushed {
                log.flush().unwrap();
            }
            let recovered = open(&disk.power_loss(seed));
            let missing = &offsets[offsets_from(&recovered, 0).len()..];
            if !missing.is_empty() {
                assert!(!is_flushed, "seed {seed} lost {missing:?}");
                copy(&recovered, missing);
            }
            assert_contains(&recovered, offsets);
        }
    }
}

#[test]
fn lower_offsets_can_follow_a_distant_batch_whose_write_failed() {
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config()).unwrap();
    log.allow_holes_before(1 << 31).unwrap();
    disk.set_fault(SimFault {
        capacity_bytes: Some(0),
        ..SimFault::default()
    });
    let failed = log.append_batches(
        batches(&[1 << 31]),
        AppendMode::Follower { leader_epoch: 0 },
    );
    assert!(failed.unwrap_err().is_disk_full());
    disk.set_fault(SimFault::default());
    copy(&log, &[5]);
    assert_contains(&log, &[5]);
    let (recovered, _) = Log::open_with(&env(&disk.power_loss(1)), DIR, config()).unwrap();
    assert_contains(&recovered, &[5]);
}

/// Writes all batches into the first segment, as 0.3.0 did.
fn write_overflowed_segment(dir: &Path, offsets: &[i64]) {
    let log = Log::open(dir, config()).unwrap();
    log.allow_holes_before(*offsets.last().unwrap()).unwrap();
    log.close().unwrap();
    fs::write(dir.join(format!("{:020}.log", 0)), batches(offsets)).unwrap();
}

#[test]
fn an_overflowed_segment_is_recovered_sealed_compacted_and_truncated() {
    for offsets in APPENDS {
        let dir = tempfile::tempdir().unwrap();
        let check = |offsets: &[i64], change: &dyn Fn(&Log)| {
            let log = Log::open(dir.path(), config()).unwrap();
            change(&log);
            assert_contains(&log, offsets);
            log.close().unwrap();
            let reports = offline::verify(dir.path(), |_| ()).unwrap();
            assert!(reports.iter().all(|it| it.damage.is_none()), "{reports:?}");
        };
        write_overflowed_segment(dir.path(), offsets);
        check(offsets, &|_| ());
        let (last, earlier) = offsets.split_last().unwrap();
        let longer = [offsets, &[last + 1]].concat();
        check(&longer, &|log| copy(log, &[last + 1]));
        offline::repair_index(dir.path(), 1, |_| ()).unwrap();
        let options = CompactionOptions {
            map_bytes: 1 << 16,
            map_load_factor: 0.9,
            hash_key: [1, 2],
        };
        check(&longer, &|log| {
            let report = log.compact(i64::MAX, &options, &Unhurried).unwrap();
            assert_eq!(report.compacted_before, last + 1);
        });
        check(earlier, &|log| {
            assert_eq!(log.truncate_to(*last).unwrap(), *last);
        });
        check(earlier, &|_| ());
    }
}

/// The archive contains a log for each of [`APPENDS`], with the indexes and checkpoints of that release. In `sealed-N` one more
/// record has rolled the segment. That release has also tried to read each log.
#[test]
fn the_overflowed_segments_of_a9d0fbaf_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/released/a9d0fbaf/overflowed.tar.gz"
    );
    let mut tar = Command::new("tar");
    tar.args(["xzf", archive, "--no-same-owner"])
        .current_dir(&dir);
    assert!(tar.status().unwrap().success());
    for (number, offsets) in APPENDS.into_iter().enumerate() {
        let open = |kind| Log::open(dir.path().join(format!("{kind}-{number}")), config()).unwrap();
        assert_contains(&open("active"), offsets);
        assert_contains(
            &open("sealed"),
            &[offsets, &[offsets.last().unwrap() + 1]].concat(),
        );
    }
}
