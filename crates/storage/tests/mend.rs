//! A log with damage is mended offline: what is sound stays at its offsets, and no lost offset is given again.

#![allow(clippy::unwrap_used)]

use crate::common;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::offline::{Behind, Mended, mend_on, salvage_on};
use dlog_storage::record::{BatchBuilder, BatchHeader};
use dlog_storage::{AppendMode, EndMarker, Format, Log, LogConfig, ReadLimit};

use common::env;

const DIR: &str = "/data/t-0";
const RECORDS: u8 = 7;

fn config(format: Format) -> LogConfig {
    LogConfig {
        segment_bytes: 600,
        zero_ahead_bytes: 0,
        format,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDisk) -> Arc<Log> {
    open_as(disk, Format::V2)
}

fn open_as(disk: &SimDisk, format: Format) -> Arc<Log> {
    Log::open_with(&env(disk), DIR, config(format)).unwrap().0
}

/// Records of which each has its own batch, in several segments; all are known to be on the disk.
fn closed_log() -> SimDisk {
    closed_log_as(Format::V2)
}

fn closed_log_as(format: Format) -> SimDisk {
    let disk = SimDisk::new();
    let log = open_as(&disk, format);
    for i in 0..RECORDS {
        log.append(Some(b"key"), Some(&[b'a' + i; 200])).unwrap();
    }
    log.close().unwrap();
    drop(log);
    disk.process_kill()
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let files = disk.list(Path::new(DIR)).unwrap().into_iter();
    let named = files.filter(|file| file.name.ends_with(".log"));
    named.map(|file| Path::new(DIR).join(file.name)).collect()
}

fn mend(disk: &SimDisk, behind: Behind) -> Mended {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    mend_on(&shared, Path::new(DIR), behind, 77).unwrap()
}

/// The log takes a new record behind all that it ever had; returns the others.
fn records(disk: &SimDisk, what: &str) -> Vec<(i64, u8)> {
    let log = open(disk);
    assert_eq!(
        log.append(None, Some(b"new")).unwrap(),
        i64::from(RECORDS),
        "{what}"
    );
    log.flush().unwrap();
    let read = log.read(0).unwrap().map(|record| {
        let record = record.unwrap_or_else(|error| panic!("{what}: {error}"));
        (record.offset, record.value.unwrap()[0])
    });
    let mut read: Vec<_> = read.collect();
    assert_eq!(read.pop(), Some((i64::from(RECORDS), b'n')), "{what}");
    for (offset, value) in &read {
        assert_eq!(*offset, i64::from(*value - b'a'), "{what}");
    }
    read
}

#[test]
fn one_damaged_byte_costs_one_batch() {
    let whole = closed_log();
    let files = segments(&whole);
    assert!(files.len() > 2, "{files:?}");
    for path in &files {
        let bytes = whole.content(path).unwrap();
        for at in 0..bytes.len() {
            let what = format!("byte {at} of {}", path.display());
            let disk = whole.process_kill();
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x41;
            disk.set_content(path, damaged);
            let mended = mend(&disk, Behind::Keep);
            let left = records(&disk, &what).len();
            let lost = usize::from(!mended.losses.is_empty());
            assert_eq!(left + lost, usize::from(RECORDS), "{what}: {mended:?}");
            assert_eq!(mended.kept.is_some(), lost > 0, "{what}");
        }
    }
}

#[test]
fn shortened_and_missing_segments_are_passed_over() {
    let whole = closed_log();
    for path in segments(&whole) {
        let bytes = whole.content(&path).unwrap();
        for len in [None, Some(0), Some(40), Some(bytes.len() - 1)] {
            let what = format!("{}: {len:?} bytes are left", path.display());
            let disk = whole.process_kill();
            match len {
                None => disk.remove_file(&path).unwrap(),
                Some(len) => disk.set_content(&path, bytes[..len].to_vec()),
            }
            let mended = mend(&disk, Behind::Keep);
            let lost: i64 = mended
                .losses
                .iter()
                .map(|loss| loss.offsets.end - loss.offsets.start)
                .sum();
            assert!(lost > 0, "{what}");
            let left = records(&disk, &what).len();
            assert_eq!(left + lost as usize, usize::from(RECORDS), "{what}");
        }
    }
}

#[test]
fn what_is_behind_damage_can_be_given_up() {
    let disk = closed_log();
    let path = &segments(&disk)[1];
    let mut bytes = disk.content(path).unwrap();
    bytes[100] ^= 1;
    disk.set_content(path, bytes);
    let mended = mend(&disk, Behind::Remove);
    let first = mended.losses[0].offsets.start;
    let left = records(&disk, "cut");
    assert_eq!(left.len() as i64, first);
    assert!(first > 0 && first < 5, "{first}");
    // All but the damaged batch is in the file, and can be produced again.
    let shared: Arc<dyn Disk> = Arc::new(disk);
    let mut offsets = Vec::new();
    salvage_on(&shared, &mended.kept.unwrap(), |frame| {
        offsets.push(frame.offsets.0);
        true
    })
    .unwrap();
    assert_eq!(offsets, (first + 1..i64::from(RECORDS)).collect::<Vec<_>>());
}

/// Mending must not change records after the recovery point, which recovery may still find.
#[test]
fn the_end_that_is_not_known_to_be_there_is_left_to_recovery() {
    let disk = SimDisk::new();
    let log = open(&disk);
    log.append(None, Some(b"one")).unwrap();
    log.append(None, Some(b"two")).unwrap();
    drop(log);
    let disk = disk.process_kill();
    let path = &segments(&disk)[0];
    let mut bytes = disk.content(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.set_content(path, bytes.clone());
    assert_eq!(mend(&disk, Behind::Keep), Mended::default());
    assert_eq!(disk.content(path).unwrap(), bytes);
}

/// The power goes at every change that mending makes; then it is done once more.
#[test]
fn no_crash_while_mending_loses_more() {
    let whole = closed_log();
    for path in segments(&whole) {
        let mut bytes = whole.content(&path).unwrap();
        bytes[100] ^= 1;
        for power in 0.. {
            let mut ended = false;
            for seed in 0..6 {
                let disk = whole.process_kill();
                disk.set_content(&path, bytes.clone());
                disk.set_fault(SimFault {
                    power_fails_after: Some(power),
                    ..SimFault::default()
                });
                let shared: Arc<dyn Disk> = Arc::new(disk.clone());
                ended |= mend_on(&shared, Path::new(DIR), Behind::Keep, 77).is_ok();
                let disk = match seed {
                    0 => disk.process_kill(),
                    seed => disk.power_loss(seed),
                };
                mend(&disk, Behind::Keep);
                let what = format!("{}: change {power}, seed {seed}", path.display());
                assert_eq!(
                    records(&disk, &what).len(),
                    usize::from(RECORDS) - 1,
                    "{what}"
                );
            }
            if ended {
                assert!(power > 6, "{power} changes");
                break;
            }
        }
    }
}

/// Messages of the original format have no offsets: what is behind damage in the same segment goes, too.
#[test]
fn segments_in_the_original_format_keep_what_is_before_the_damage() {
    let whole = closed_log_as(Format::V1);
    let files = segments(&whole);
    for (i, path) in files.iter().enumerate() {
        let bytes = whole.content(path).unwrap();
        for at in 0..bytes.len() {
            let what = format!("byte {at} of {}", path.display());
            let disk = whole.process_kill();
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x41;
            disk.set_content(path, damaged);
            let mended = mend(&disk, Behind::Keep);
            assert!(mended.kept.is_some(), "{what}: {mended:?}");
            let log = open(&disk);
            let next = log.append(None, Some(b"new")).unwrap();
            // The end of the last segment is unknown.
            let is_last = i + 1 == files.len();
            assert!(next >= i64::from(RECORDS) && (is_last || next == i64::from(RECORDS)));
            log.flush().unwrap();
            let read: Vec<_> = log.read(0).unwrap().map(Result::unwrap).collect();
            let lost = &mended.losses[0].offsets;
            let left = (0..i64::from(RECORDS)).filter(|offset| !lost.contains(offset));
            let found: Vec<_> = read.iter().map(|record| record.offset).collect();
            assert_eq!(found, left.chain([next]).collect::<Vec<_>>(), "{what}");
            for record in &read[..read.len() - 1] {
                let value = record.value.as_ref().unwrap();
                assert_eq!(i64::from(value[0] - b'a'), record.offset, "{what}");
            }
        }
    }
}

const LEADER: AppendMode = AppendMode::Leader {
    leader_epoch: 4,
    log_append_time: None,
};

/// Transactions of three producers: committed, aborted, and one that stays open. Returns how many offsets there are.
fn transactions(disk: &SimDisk) -> i64 {
    let log = open(disk);
    let mut sequences = [0; 3];
    let mut record = |producer: usize| {
        let mut batch = BatchBuilder::new()
            .producer(producer as i64, 5, sequences[producer])
            .transactional(true);
        sequences[producer] += 1;
        batch.push(500, None, Some(&[7; 50]), &[]).unwrap();
        log.append_batches(batch.build().unwrap(), LEADER).unwrap();
    };
    let end = |producer_id, committed| {
        let marker = EndMarker {
            producer_id,
            producer_epoch: 5,
            committed,
            coordinator_epoch: 0,
            timestamp_ms: 600,
            strict_epoch: false,
        };
        log.append_end_marker(marker, 4).unwrap();
    };
    for round in 0..6 {
        record(0);
        record(1);
        record(0);
        end(0, round % 2 == 0);
        if round % 3 == 2 {
            end(1, round == 2);
        }
    }
    record(0);
    end(0, true);
    record(2);
    log.close().unwrap();
    log.log_end_offset()
}

/// The batch with this offset.
fn header(log: &Log, offset: i64) -> BatchHeader {
    let slice = log.read_range(offset, 1, ReadLimit::End).unwrap();
    BatchHeader::parse(&slice.to_bytes().unwrap()).unwrap()
}

/// The offsets of records that readers of committed records see.
fn committed(log: &Log) -> Vec<i64> {
    log.flush().unwrap();
    let stable = log.last_stable_offset();
    let aborted = log.aborted_transactions(0, stable).unwrap();
    let mut seen = Vec::new();
    let mut next = 0;
    while next < stable {
        let header = header(log, next);
        next = header.last_offset() + 1;
        let is_aborted = aborted.iter().any(|one| {
            one.producer_id == header.producer_id
                && (one.first_offset..one.last_offset).contains(&header.base_offset)
        });
        if !header.is_control() && header.record_count > 0 && !is_aborted {
            seen.push(header.base_offset);
        }
    }
    seen
}

/// Even if end markers are lost, the transactions of the remaining records keep their state: committed, aborted or open.
#[test]
fn transactions_keep_their_outcome() {
    let whole = SimDisk::new();
    let end = transactions(&whole);
    let whole = whole.process_kill();
    let before = committed(&open(&whole.process_kill()));
    assert!(before.len() > 8, "{before:?}");
    for path in segments(&whole) {
        let bytes = whole.content(&path).unwrap();
        for at in (0..bytes.len()).step_by(30) {
            for len in 1..3 {
                let what = format!("bytes {at}, {len} times 100 on, of {}", path.display());
                let disk = whole.process_kill();
                let mut damaged = bytes.clone();
                for at in (at..bytes.len()).step_by(100).take(len) {
                    damaged[at] ^= 0x41;
                }
                disk.set_content(&path, damaged);
                let mended = mend(&disk, Behind::Keep);
                let is_lost =
                    |offset: &i64| mended.losses.iter().any(|one| one.offsets.contains(offset));
                let expected: Vec<_> = before.iter().copied().filter(|at| !is_lost(at)).collect();
                for is_rebuilt in [false, true] {
                    if is_rebuilt {
                        // A replica, or an open without these files, has only the log to learn from.
                        for file in disk.list(Path::new(DIR)).unwrap() {
                            if !file.name.ends_with(".log") && file.name != ".lock" {
                                disk.remove_file(&Path::new(DIR).join(file.name)).unwrap();
                            }
                        }
                    }
                    let log = open(&disk);
                    assert_eq!(
                        committed(&log),
                        expected,
                        "{what}, {is_rebuilt}: {mended:?}"
                    );
                    assert_eq!(log.log_end_offset(), end, "{what}");
                    log.close().unwrap();
                }
            }
        }
    }
}

#[test]
fn a_transaction_that_began_in_offloaded_records_gets_its_marker_again() {
    let whole = SimDisk::new();
    transactions(&whole);
    let whole = whole.process_kill();
    // Each segment in turn is the first one on the disk, and is lost.
    for lost in 1..segments(&whole).len() - 1 {
        let disk = whole.process_kill();
        let path = segments(&disk).remove(lost);
        let local_start = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        let log = open(&disk);
        log.offload_before(local_start).unwrap();
        let prefix = log.offloaded_prefix().unwrap().unwrap();
        let aborted = |log: &Log| {
            let mut all = log.aborted_transactions(local_start, i64::MAX).unwrap();
            all.retain(|it| it.first_offset < local_start);
            all.iter()
                .map(|it| (it.first_offset, it.last_offset))
                .collect::<Vec<_>>()
        };
        let before = aborted(&log);
        log.close().unwrap();
        let disk = disk.process_kill();
        disk.set_content(&path, vec![0x41; disk.content(&path).unwrap().len()]);
        mend(&disk, Behind::Keep);

        // A new replica learns the outcomes only from the log.
        let (log, replica) = (open(&disk), open(&SimDisk::new()));
        replica.reset_after(&prefix).unwrap();
        while replica.log_end_offset() < log.log_end_offset() {
            let batches = log.read_range(replica.log_end_offset(), 1, ReadLimit::End);
            let mode = AppendMode::Follower { leader_epoch: 9 };
            replica
                .append_batches(batches.unwrap().to_bytes().unwrap(), mode)
                .unwrap();
        }
        replica.flush().unwrap();
        assert_eq!(aborted(&replica), before, "segment {lost}");
    }
}

/// Two segments are damaged, and the program is killed between them.
#[test]
fn transactions_keep_their_outcome_when_mending_is_interrupted() {
    let whole = SimDisk::new();
    transactions(&whole);
    let whole = whole.process_kill();
    let before = committed(&open(&whole.process_kill()));
    let files = segments(&whole);
    let pairs = (0..files.len()).flat_map(|i| (i + 1..files.len()).map(move |j| (i, j)));
    for (first, second) in pairs {
        for behind in [Behind::Keep, Behind::Remove] {
            for power in (0..).step_by(3) {
                let disk = whole.process_kill();
                for path in [&files[first], &files[second]] {
                    let mut bytes = disk.content(path).unwrap();
                    let last = bytes.len() - 10;
                    bytes[last] ^= 1;
                    disk.set_content(path, bytes);
                }
                disk.set_fault(SimFault {
                    power_fails_after: Some(power),
                    ..SimFault::default()
                });
                let shared: Arc<dyn Disk> = Arc::new(disk.clone());
                let ended = mend_on(&shared, Path::new(DIR), behind, 77).is_ok();
                let disk = disk.process_kill();
                mend(&disk, behind);
                let log = open(&disk);
                let left = committed(&log);
                let is_there = |offset: &i64| header(&log, *offset).record_count > 0;
                let expected: Vec<_> = before.iter().copied().filter(is_there).collect();
                assert_eq!(
                    left, expected,
                    "segments {first} and {second}, {behind:?}, change {power}"
                );
                if ended {
                    break;
                }
            }
        }
    }
}
