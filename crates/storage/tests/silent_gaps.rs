//! Damage that looks like the end of a log, or like the result of compaction. Readers get an error, and no record is
//! skipped silently.

#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;

use std::path::{Path, PathBuf};

use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{AppendMode, Format, Log, LogConfig, ReadLimit, StorageError};

use common::env;

const DIR: &str = "/data/t-0";

fn config(format: Format, segment_bytes: u64) -> LogConfig {
    LogConfig {
        format,
        segment_bytes,
        zero_ahead_bytes: 0,
        index_interval_bytes: 64,
        ..LogConfig::default()
    }
}

/// A closed log of ten records, with the file and the position of each.
fn closed_log(config: &LogConfig) -> (SimDisk, Vec<(PathBuf, usize)>) {
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config.clone()).unwrap();
    let mut places = Vec::new();
    let mut end = (PathBuf::new(), 0);
    for i in 0..10 {
        log.append(None, Some(&[i; 100])).unwrap();
        let files = disk.list(Path::new(DIR)).unwrap();
        let mut logs = files.iter().filter(|file| file.name.ends_with(".log"));
        let path = Path::new(DIR).join(&logs.next_back().unwrap().name);
        let start = if end.0 == path { end.1 } else { 0 };
        places.push((path.clone(), start));
        end = (path.clone(), disk.content(&path).unwrap().len());
    }
    log.close().unwrap();
    (disk, places)
}

/// Opens the log and reads it: all before `offset` is there, and then comes the damage, with its place.
fn check(disk: &SimDisk, config: &LogConfig, offset: usize, place: &(PathBuf, usize)) {
    let error = match Log::open_with(&env(disk), DIR, config.clone()) {
        Err(error) => error,
        Ok((log, _)) => {
            let mut records = log.read(0).unwrap();
            let sound = records.by_ref().take(offset);
            let sound: Vec<_> = sound.map(|record| record.unwrap().offset).collect();
            assert!(sound.into_iter().eq(0..offset as i64));
            let range = log.read_range(offset as i64, 1000, ReadLimit::Acknowledged);
            assert!(range.is_err(), "{offset} in {place:?}: {range:?}");
            let next = records.next();
            let next = next.unwrap_or_else(|| panic!("{offset} in {place:?}: no damage"));
            next.unwrap_err()
        }
    };
    assert!(
        matches!(&error, StorageError::Damaged { path, position, .. }
            if *path == place.0 && *position == place.1 as u64),
        "{offset} in {place:?}: {error}"
    );
}

/// Zeros end a log behind the recovery point only: before it there were records.
#[test]
fn zeros_in_the_place_of_the_last_records_are_not_the_end() {
    for format in [Format::V1, Format::V2] {
        let config = config(format, 1 << 20);
        let (disk, places) = closed_log(&config);
        for (offset, place) in places.iter().enumerate() {
            for has_index in [true, false] {
                let disk = disk.process_kill();
                let mut bytes = disk.content(&place.0).unwrap();
                bytes[place.1..].fill(0);
                disk.set_content(&place.0, bytes);
                if !has_index {
                    let index = place.0.with_extension("index");
                    disk.remove_file(&index).unwrap();
                }
                check(&disk, &config, offset, place);
            }
        }
    }
}

/// Compaction leaves offsets out, but neither zeros nor offsets that belong to another segment.
#[test]
fn damage_in_a_compacted_log_is_not_the_work_of_compaction() {
    let mut config = config(Format::V2, 550);
    config.cleanup.compact = true;
    let (disk, places) = closed_log(&config);
    let firsts = places.iter().enumerate().filter(|(_, place)| place.1 == 0);
    let firsts: Vec<_> = firsts.collect();
    assert!(firsts.len() > 2);
    for (offset, place) in firsts {
        for is_zeroed in [true, false] {
            let disk = disk.process_kill();
            let mut bytes = disk.content(&place.0).unwrap();
            if is_zeroed {
                bytes.fill(0);
            } else {
                // The base offset of the first batch, which no checksum covers.
                bytes[0] ^= 0x40;
            }
            disk.set_content(&place.0, bytes);
            check(&disk, &config, offset, place);
        }
    }
}

/// Base offsets have no checksum, and a compacted log may have gaps: one flipped bit must not move the log's end by
/// trillions of records.
#[test]
fn recovery_of_a_compacted_log_does_not_jump_to_an_impossible_offset() {
    let mut config = config(Format::V2, 1 << 20);
    config.cleanup.compact = true;
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config.clone()).unwrap();
    for i in 0..10 {
        log.append(None, Some(&[i; 100])).unwrap();
    }
    drop(log);
    let disk = disk.process_kill();
    let path = Path::new(DIR).join("00000000000000000000.log");
    let mut bytes = disk.content(&path).unwrap();
    bytes[0] ^= 0x40;
    disk.set_content(&path, bytes);
    let (log, _) = Log::open_with(&env(&disk), DIR, config).unwrap();
    assert_eq!(log.log_end_offset(), 0);
}

/// Copies eight records into four segments with one append, in a section that may have gaps.
fn copy_with_fault(fault: SimFault) -> SimDisk {
    let disk = SimDisk::new();
    let (log, _) = Log::open_with(&env(&disk), DIR, config(Format::V2, 400)).unwrap();
    log.allow_holes_before(100).unwrap();
    let batch = |offset| {
        let mut builder = BatchBuilder::new().base_offset(offset).leader_epoch(0);
        builder.push(1, None, Some(&[7; 100]), &[]).unwrap();
        builder.build().unwrap()
    };
    disk.set_fault(fault);
    let copied = log.append_batches(
        (0..8).flat_map(batch).collect(),
        AppendMode::Follower { leader_epoch: 0 },
    );
    assert_eq!(copied.is_ok(), fault == SimFault::default(), "{fault:?}");
    disk.process_kill()
}

fn assert_no_gap_after_power_loss(disk: &SimDisk, fault: SimFault) {
    for seed in 0..10 {
        let after = disk.power_loss(seed);
        let (log, _) = Log::open_with(&env(&after), DIR, config(Format::V2, 400)).unwrap();
        let offsets: Vec<_> = log.read(0).unwrap().map(|it| it.unwrap().offset).collect();
        assert_eq!(
            offsets,
            Vec::from_iter(0..log.log_end_offset()),
            "{fault:?}, seed {seed}"
        );
    }
}

#[test]
fn a_power_loss_after_a_failed_append_leaves_no_gap() {
    for power_fails_after in (0..45).map(Some).chain([None]) {
        for (sync_loses_at, capacity_bytes) in [(Some(2), None), (None, Some(1_200))] {
            let fault = SimFault {
                power_fails_after,
                sync_loses_at,
                capacity_bytes,
                ..SimFault::default()
            };
            assert_no_gap_after_power_loss(&copy_with_fault(fault), fault);
        }
    }
}

#[test]
fn a_power_loss_while_recovery_cuts_a_log_leaves_no_gap() {
    let damaged = copy_with_fault(SimFault::default());
    damaged.flip_bit(&Path::new(DIR).join("00000000000000000000.log"), 300 * 8);
    for changes in 0.. {
        let disk = damaged.process_kill();
        let fault = SimFault {
            power_fails_after: Some(changes),
            ..SimFault::default()
        };
        disk.set_fault(fault);
        let opened = Log::open_with(&env(&disk), DIR, config(Format::V2, 400));
        assert_no_gap_after_power_loss(&disk, fault);
        if opened.is_ok() {
            break;
        }
    }
}
