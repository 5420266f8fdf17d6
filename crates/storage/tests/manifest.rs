//! The manifest: what it names must be there, and what it knows needs no segment to be opened.

#![allow(clippy::unwrap_used)]

use crate::common;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::{
    CompactionOptions, FlushPolicy, Log, LogConfig, StorageError, Unhurried, offline,
};

use common::env;

const DIR: &str = "/data/t-0";

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 400,
        index_interval_bytes: 64,
        zero_ahead_bytes: 0,
        flush: FlushPolicy::Os,
        retention_ms: None,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDisk) -> Result<Arc<Log>, StorageError> {
    Ok(Log::open_with(&env(disk), DIR, config())?.0)
}

/// A closed log with so many sealed segments, and their files.
fn closed_log(sealed: usize) -> (SimDisk, Vec<PathBuf>) {
    let disk = SimDisk::new();
    let log = open(&disk).unwrap();
    while log.segment_count() <= sealed {
        log.append(Some(b"key"), Some(&[7; 90])).unwrap();
    }
    log.close().unwrap();
    let files = disk.list(Path::new(DIR)).unwrap();
    let names = files.into_iter().map(|file| file.name);
    let logs = names.filter(|name| name.ends_with(".log"));
    (disk, logs.map(|name| Path::new(DIR).join(name)).collect())
}

fn count_opens<T>(disk: &SimDisk, work: impl FnOnce() -> T) -> (u64, T) {
    disk.set_fault(SimFault::default());
    let done = work();
    (disk.opens(), done)
}

/// Rewrites the checkpoint as the version before the manifest had it.
fn forget_manifest(disk: &SimDisk) {
    let path = Path::new(DIR).join("checkpoint");
    let text = String::from_utf8(disk.content(&path).unwrap()).unwrap();
    let lines = text.lines();
    let known = lines.filter(|line| !line.starts_with("manifest") && !line.starts_with("crc"));
    let mut old: String = known.map(|line| format!("{line}\n")).collect();
    old += &format!("crc {:08x}\n", crc32c::crc32c(old.as_bytes()));
    disk.set_content(&path, old.into_bytes());
}

#[test]
fn a_sealed_segment_that_is_gone_or_short_is_named_and_nothing_is_changed() {
    let (disk, paths) = closed_log(4);
    for (at, path) in paths[..4].iter().enumerate() {
        let whole = disk.content(path).unwrap();
        for left in [None, Some(0), Some(whole.len() - 1)] {
            let disk = disk.process_kill();
            match left {
                Some(left) => disk.set_content(path, whole[..left].to_vec()),
                None => disk.remove_file(path).unwrap(),
            }
            let changes = disk.changes();
            let error = open(&disk).unwrap_err();
            assert!(
                matches!(&error, StorageError::Damaged { path: named, .. } if named == path),
                "segment {at}, {left:?} bytes left: {error}"
            );
            assert_eq!(disk.changes(), changes, "nothing was changed");
            disk.set_content(path, whole.clone());
            let log = open(&disk).unwrap();
            assert_eq!(log.read(0).unwrap().count() as i64, log.log_end_offset());
        }
    }
}

#[test]
fn the_loss_of_the_first_segment_is_reported_even_without_the_manifest() {
    let (disk, paths) = closed_log(3);
    disk.remove_file(&paths[0]).unwrap();
    disk.remove_file(&Path::new(DIR).join("manifest")).unwrap();
    let error = open(&disk).unwrap_err().to_string();
    assert!(error.contains("the segments with offsets 0 to"), "{error}");

    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mended = offline::mend_on(&shared, Path::new(DIR), offline::Behind::Keep, 0).unwrap();
    let log = open(&disk).unwrap();
    let kept = log.read(0).unwrap().count() as i64;
    assert_eq!(mended.losses[0].offsets, 0..log.log_end_offset() - kept);
}

#[test]
fn what_was_deleted_is_not_missed() {
    let (disk, _) = closed_log(6);
    let log = open(&disk).unwrap();
    log.delete_records_before(10).unwrap();
    drop(log);
    let log = open(&disk.power_loss(1)).unwrap();
    assert_eq!(log.log_start_offset(), 10);
}

#[test]
fn start_retention_and_lookups_by_time_open_no_sealed_segment() {
    let few = closed_log(3).0;
    let many = closed_log(80).0;
    let (opens_of_few, _) = count_opens(&few, || open(&few).unwrap());
    let (opens_of_many, log) = count_opens(&many, || open(&many).unwrap());
    assert_eq!(opens_of_many, opens_of_few);
    let young = LogConfig {
        retention_ms: Some(i64::MAX / 2),
        ..config()
    };
    log.set_config(young).unwrap();
    let (opens, kept) = count_opens(&many, || log.apply_retention(2_000).unwrap());
    assert_eq!((opens, kept.segments), (0, 0));
    // The active segment may be read for it.
    let (opens, found) = count_opens(&many, || log.offset_for_timestamp(i64::MAX).unwrap());
    assert_eq!(found, None);
    assert!(opens < 4, "{opens}");
}

/// A folder of the version before opens, learns what it needs once, and keeps it.
#[test]
fn a_folder_without_a_manifest_gets_one() {
    let (disk, paths) = closed_log(20);
    forget_manifest(&disk);
    disk.remove_file(&Path::new(DIR).join("manifest")).unwrap();
    let log = open(&disk).unwrap();
    let young = LogConfig {
        retention_ms: Some(i64::MAX / 2),
        ..config()
    };
    log.set_config(young).unwrap();
    log.apply_retention(2_000).unwrap();
    drop(log);
    let disk = disk.power_loss(3);
    let (opens, log) = count_opens(&disk, || open(&disk).unwrap());
    assert!(opens < 20, "{opens}");
    log.set_config(LogConfig {
        retention_ms: Some(i64::MAX / 2),
        ..config()
    })
    .unwrap();
    let (opens, _) = count_opens(&disk, || log.apply_retention(2_000).unwrap());
    assert_eq!(opens, 1, "the headers of that version are unchecked");
    drop(log);
    disk.remove_file(&paths[5]).unwrap();
    assert!(matches!(open(&disk), Err(StorageError::Damaged { .. })));
}

/// A version that does not know the manifest changes the log, and this one comes back.
#[test]
fn a_manifest_that_was_passed_over_is_not_believed() {
    let (disk, paths) = closed_log(6);
    let whole = disk.content(&paths[2]).unwrap();
    forget_manifest(&disk);
    // It compacted this one.
    let frames = whole.len() / 2;
    disk.set_content(&paths[2], whole[..frames].to_vec());
    open(&disk).unwrap();
    disk.set_content(&paths[2], whole[..frames - 1].to_vec());
    assert!(matches!(open(&disk), Err(StorageError::Damaged { .. })));
}

#[test]
fn no_damage_to_the_manifest_loses_a_record() {
    let (disk, _) = closed_log(4);
    let path = Path::new(DIR).join("manifest");
    let whole = disk.content(&path).unwrap();
    let end = open(&disk.process_kill()).unwrap().log_end_offset();
    for bit in 0..whole.len() * 8 {
        let disk = disk.process_kill();
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        disk.set_content(&path, bytes);
        let log = open(&disk).unwrap();
        assert_eq!(log.read(0).unwrap().count() as i64, end, "bit {bit}");
        drop(log);
        assert_eq!(disk.content(&path).unwrap().len(), whole.len(), "anew");
    }
}

/// Many short lives of segments leave a manifest that is no longer than they need.
#[test]
fn the_manifest_does_not_grow_for_ever() {
    let disk = SimDisk::new();
    let log = open(&disk).unwrap();
    for _ in 0..300 {
        let end = log.log_end_offset();
        while log.log_end_offset() < end + 9 {
            log.append(Some(b"key"), Some(&[7; 90])).unwrap();
        }
        log.checkpoint().unwrap();
        log.delete_records_before(end).unwrap();
    }
    let len = disk
        .content(&Path::new(DIR).join("manifest"))
        .unwrap()
        .len();
    assert!(len < 100 * 64, "{len} bytes for {}", log.segment_count());
}

/// A log of 60 records that was compacted and not closed, with its settings and its number of segments.
fn compacted_log() -> (SimDisk, LogConfig, usize) {
    let disk = SimDisk::new();
    let mut config = config();
    config.cleanup.compact = true;
    let (log, _) = Log::open_with(&env(&disk), DIR, config.clone()).unwrap();
    for i in 0..60_u8 {
        log.append(Some(&[i % 3]), Some(&[i; 60])).unwrap();
    }
    let options = CompactionOptions {
        map_bytes: 1 << 16,
        ..CompactionOptions::default()
    };
    log.compact(i64::MAX, &options, &Unhurried).unwrap();
    let count = log.segment_count();
    (disk, config, count)
}

/// Without the entry of a compacted segment those of its originals seem to hold.
#[test]
fn a_compacted_log_opens_whatever_is_wrong_with_its_manifest() {
    let (disk, config, _) = compacted_log();
    let path = Path::new(DIR).join("manifest");
    let whole = disk.content(&path).unwrap();
    // Between two entries nothing would tell a cut.
    let cuts = (0..whole.len()).filter(|len| len % 64 != 8);
    let cuts = cuts.map(|len| whole[..len].to_vec());
    let flips = (0..whole.len()).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    });
    for (case, bytes) in cuts.chain(flips).enumerate() {
        let disk = disk.process_kill();
        disk.set_content(&path, bytes);
        let opened = Log::open_with(&env(&disk), DIR, config.clone());
        let (log, _) = opened.unwrap_or_else(|error| panic!("case {case}: {error}"));
        let last = log.read(0).unwrap().last().unwrap().unwrap();
        assert_eq!(last.offset, 59, "case {case}");
    }
}

#[test]
fn compacted_segments_are_listed_as_they_are() {
    let (disk, config, count) = compacted_log();
    for seed in 0..20 {
        let disk = disk.power_loss(seed);
        let (log, _) = Log::open_with(&env(&disk), DIR, config.clone()).unwrap();
        assert_eq!(log.segment_count(), count, "seed {seed}");
        let last = log.read(0).unwrap().last().unwrap().unwrap();
        assert_eq!(last.offset, 59);
    }
}
