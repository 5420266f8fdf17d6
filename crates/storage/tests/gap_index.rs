//! A batch next to offsets that compaction has removed cannot move into them unnoticed.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{Disk, SimDisk};
use dlog_storage::integrity::{Scrub, Scrubbed};
use dlog_storage::offline::{Behind, mend_on};
use dlog_storage::record::{Batch, BatchBuilder, BatchHeader};
use dlog_storage::{
    AppendMode, CleanupPolicy, CompactionOptions, Log, LogConfig, ReadLimit, Unhurried,
};

use crate::common::env;

const DIR: &str = "/data/t-0";

/// The offsets that compaction keeps. The others have the key of offset 19. Offset 20 begins the second segment.
const KEPT: [i64; 8] = [2, 3, 4, 8, 12, 13, 19, 20];

fn open(disk: &SimDisk) -> Arc<Log> {
    let config = LogConfig {
        zero_ahead_bytes: 0,
        cleanup: CleanupPolicy {
            delete: false,
            compact: true,
        },
        ..LogConfig::default()
    };
    Log::open_with(&env(disk), DIR, config).unwrap().0
}

fn reopen(disk: &SimDisk, log: Arc<Log>) -> Arc<Log> {
    log.close().unwrap();
    drop(log);
    open(disk)
}

fn file(extension: &str) -> PathBuf {
    Path::new(DIR).join(format!("00000000000000000000.{extension}"))
}

/// Appends a record to a new segment, and compacts the others without merging them.
fn compact(log: &Log) -> dlog_storage::Result<()> {
    log.set_config(LogConfig {
        segment_bytes: 128,
        ..LogConfig::clone(&log.config())
    })?;
    log.append(Some(&log.log_end_offset().to_be_bytes()), Some(b"value"))?;
    log.checkpoint()?;
    (log.compact(i64::MAX / 2, &CompactionOptions::default(), &Unhurried)).map(drop)
}

fn compacted() -> (SimDisk, Arc<Log>) {
    let disk = SimDisk::new();
    let log = open(&disk);
    for offset in 0..=19 {
        let key = if KEPT.contains(&offset) { offset } else { 19 };
        log.append(Some(&key.to_be_bytes()), Some(b"value"))
            .unwrap();
    }
    compact(&log).unwrap();
    (disk, log)
}

fn follow(log: &Log, offsets: &[i64]) {
    log.follow(0).unwrap();
    for &offset in offsets {
        if offset > log.log_end_offset() {
            log.allow_holes_before(19).unwrap();
        }
        let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(0);
        batch.push(1, Some(b"key"), Some(b"value"), &[]).unwrap();
        let mode = AppendMode::Follower { leader_epoch: 0 };
        log.append_batches(batch.build().unwrap(), mode).unwrap();
    }
}

/// The base offsets that a consumer receives, and whether damage ended its reads.
fn consume(log: &Log, max_bytes: usize) -> (Vec<i64>, bool) {
    let mut offsets = Vec::new();
    loop {
        let from = offsets.last().map_or(0, |last| last + 1);
        let mut bytes = match log.read_range(from, max_bytes, ReadLimit::End) {
            Ok(slice) if slice.is_empty() => return (offsets, false),
            Ok(slice) => slice.to_bytes().unwrap(),
            Err(error) => return (offsets, error.is_damage()),
        };
        while let Some(batch) = Batch::split_first(&mut bytes).unwrap() {
            offsets.push(batch.header().base_offset);
        }
    }
}

fn scrubber_finds_damage(log: &Log) -> bool {
    let mut scrub = Scrub::new(0..log.log_end_offset());
    let mut steps = std::iter::repeat_with(|| scrub.step(log).unwrap());
    steps.find(|it| !matches!(it, Scrubbed::Sound(_))) != Some(Scrubbed::Finished)
}

fn flip(disk: &SimDisk, path: &Path, byte: usize, bit: usize) {
    let mut bytes = disk.content(path).unwrap();
    bytes[byte] ^= 1 << bit;
    disk.set_content(path, bytes);
}

/// The positions of the batches in the first segment, which have equal sizes.
fn positions(disk: &SimDisk) -> Vec<usize> {
    let bytes = disk.content(&file("log")).unwrap();
    let batch_bytes = BatchHeader::parse(&bytes).unwrap().total_bytes();
    (0..bytes.len()).step_by(batch_bytes).collect()
}

/// Flips a bit in the base offset of a batch.
fn move_batch(disk: &SimDisk, at: usize, bit: usize) {
    flip(disk, &file("log"), positions(disk)[at] + 7, bit);
}

fn assert_every_move_is_found(disk: &SimDisk, log: &Log, offsets: &[i64]) {
    assert_eq!(consume(log, 1), (offsets.to_vec(), false));
    for at in 0..positions(disk).len() {
        for bit in 0..5 {
            move_batch(disk, at, bit);
            assert!(scrubber_finds_damage(log), "batch {at}, bit {bit}");
            for max_bytes in [1, 1 << 20] {
                let (consumed, is_damaged) = consume(log, max_bytes);
                let is_sound = offsets[..at].starts_with(&consumed);
                assert!(
                    is_sound && is_damaged,
                    "batch {at}, bit {bit}: {consumed:?}"
                );
            }
            move_batch(disk, at, bit);
        }
    }
}

#[test]
fn a_compacted_segment_is_protected() {
    let (disk, log) = compacted();
    assert_every_move_is_found(&disk, &log, &KEPT);
    assert_every_move_is_found(&disk, &reopen(&disk, log), &KEPT);
}

#[test]
fn a_follower_protects_the_gaps_that_it_copies() {
    let offsets = [0, 1, 2, 8, 9, 10, 12, 19, 20];
    for restart_at in 0..offsets.len() {
        let disk = SimDisk::new();
        let log = open(&disk);
        follow(&log, &offsets[..restart_at]);
        let log = reopen(&disk, log);
        follow(&log, &offsets[restart_at..]);
        log.flush().unwrap();
        let killed = disk.process_kill();
        assert_every_move_is_found(&killed, &open(&killed), &offsets);
    }
}

#[test]
fn a_truncation_removes_the_entries_of_its_batches() {
    let disk = SimDisk::new();
    let log = open(&disk);
    follow(&log, &[0, 1, 8, 9]);
    log.checkpoint().unwrap();
    log.truncate_to(2).unwrap();
    // These batches have the positions and checksums of the removed ones.
    follow(&log, &[2, 3]);
    log.flush().unwrap();
    assert!(!scrubber_finds_damage(&log));
    let killed = disk.process_kill();
    assert_eq!(consume(&open(&killed), 1), (vec![0, 1, 2, 3], false));
}

#[test]
fn a_damaged_gap_index_rejects_no_batch() {
    let (disk, mut log) = compacted();
    for bit in 0..disk.content(&file("gapindex")).unwrap().len() * 8 {
        flip(&disk, &file("gapindex"), bit / 8, bit % 8);
        log = reopen(&disk, log);
        assert_eq!(consume(&log, 1), (KEPT.to_vec(), false), "bit {bit}");
        flip(&disk, &file("gapindex"), bit / 8, bit % 8);
    }
}

#[test]
fn compaction_restores_a_missing_gap_index() {
    let (disk, log) = compacted();
    let stored = disk.content(&file("gapindex")).unwrap();
    disk.remove_file(&file("gapindex")).unwrap();
    let log = reopen(&disk, log);
    compact(&log).unwrap();
    assert_eq!(disk.content(&file("gapindex")).unwrap(), stored);
}

#[test]
fn compaction_does_not_copy_a_moved_batch() {
    let (disk, log) = compacted();
    move_batch(&disk, 3, 0);
    assert!(compact(&log).unwrap_err().is_damage());
}

#[test]
fn a_salvage_drops_only_the_moved_batch() {
    let (disk, log) = compacted();
    log.close().unwrap();
    drop(log);
    move_batch(&disk, 3, 0);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    mend_on(&shared, Path::new(DIR), Behind::Keep, 0).unwrap();
    let log = open(&disk);
    let records = log.read(0).unwrap().map(|it| it.unwrap().offset);
    assert_eq!(records.collect::<Vec<_>>(), [2, 3, 4, 12, 13, 19, 20]);
}
