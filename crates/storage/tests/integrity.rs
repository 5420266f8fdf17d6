//! Scrubbing finds any flipped bit in a segment, and a repair restores the original bytes.

#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{DirEntry, DirLock, Disk, DiskFile, OpenMode, SimDisk, SimFault};
use dlog_storage::integrity::{
    DamagedSegment, Scrub, Scrubbed, SegmentRepair, repair_state_files, sound_batches,
};
use dlog_storage::record::{Batch, BatchBuilder};
use dlog_storage::{AppendMode, FlushPolicy, Log, LogConfig, LogEnv, ReadLimit};

use crate::common::env;

const DIR: &str = "/data/t-0";

fn open(disk: &SimDisk) -> Arc<Log> {
    let config = LogConfig {
        flush: FlushPolicy::Os,
        zero_ahead_bytes: 0,
        ..LogConfig::default()
    };
    Log::open_with(&env(disk), DIR, config).unwrap().0
}

fn append(log: &Log, leader_epoch: i32, bytes: usize) {
    log.lead(leader_epoch, true).unwrap();
    let mut batch = BatchBuilder::new();
    batch.push(1, None, Some(&vec![7; bytes]), &[]).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch,
        log_append_time: None,
    };
    log.append_batches(batch.build().unwrap(), mode).unwrap();
}

/// A log with one batch for each of these epochs.
fn replica(epochs: &[i32]) -> (SimDisk, Arc<Log>) {
    let disk = SimDisk::new();
    let log = open(&disk);
    epochs.iter().for_each(|epoch| append(&log, *epoch, 3));
    log.checkpoint().unwrap();
    (disk, log)
}

fn segment() -> PathBuf {
    Path::new(DIR).join("00000000000000000000.log")
}

fn flip(disk: &SimDisk, path: &Path, bit: usize) {
    let mut bytes = disk.content(path).unwrap();
    bytes[bit / 8] ^= 1 << (bit % 8);
    disk.set_content(path, bytes);
}

fn damage(log: &Log) -> Option<DamagedSegment> {
    let mut scrub = Scrub::new(0..log.log_end_offset());
    loop {
        match scrub.step(log).unwrap() {
            Scrubbed::Sound(_) => {}
            Scrubbed::Damaged(damage) => return Some(damage),
            Scrubbed::Finished => return None,
        }
    }
}

/// Repairs the first segment. Returns the number of fetched batches; `None` if the peer's batch is refused.
fn repair(log: &Arc<Log>, peer: &Log) -> Option<usize> {
    let (mut repair, mut fetched) = (SegmentRepair::of_open_log(log, 0).unwrap().unwrap(), 0);
    while repair.missing_bytes() > 0 {
        if !repair.copy_own().unwrap() {
            let batch = sound_batches(peer, repair.next_offset(), 1).unwrap();
            fetched += repair.append(&batch).unwrap().then_some(1)?;
        }
    }
    repair.finish().unwrap();
    Some(fetched)
}

#[test]
fn each_flipped_bit_is_found_and_repaired_with_one_batch() {
    let ((disk, log), (_, peer)) = (replica(&[2, 2, 3]), replica(&[2, 2, 3]));
    let sound = disk.content(&segment()).unwrap();
    for bit in 0..sound.len() * 8 {
        flip(&disk, &segment(), bit);
        let batch = (bit / 8 / (sound.len() / 3)) as i64;
        assert_eq!(
            damage(&log).map(|it| it.offsets),
            Some(batch..3),
            "bit {bit}"
        );
        assert_eq!(repair(&log, &peer), Some(1), "bit {bit}");
        assert_eq!(disk.content(&segment()).unwrap(), sound, "bit {bit}");
    }
    assert_eq!(sound_batches(&log, 0, 1 << 20).unwrap(), sound);
}

/// The holes end at offset 21, so a batch with a lower offset leaves a gap that compaction cannot have made.
#[test]
fn a_batch_that_has_moved_into_a_compacted_range_is_found() {
    for offsets in [&[21_i64][..], &[21, 22]] {
        let disk = SimDisk::new();
        let log = open(&disk);
        log.follow(0).unwrap();
        log.allow_holes_before(21).unwrap();
        for offset in offsets {
            let mut batch = BatchBuilder::new();
            batch.push(1, None, Some(b"value"), &[]).unwrap();
            let mut bytes = batch.build().unwrap().to_vec();
            bytes[..8].copy_from_slice(&offset.to_be_bytes());
            let mode = AppendMode::Follower { leader_epoch: 0 };
            log.append_batches(bytes.into(), mode).unwrap();
        }
        log.checkpoint().unwrap();
        assert_eq!(damage(&log), None);
        for bit in 0..64 {
            flip(&disk, &segment(), bit);
            assert!(damage(&log).is_some(), "{offsets:?}, bit {bit}");
            flip(&disk, &segment(), bit);
        }
    }
}

#[test]
fn a_batch_with_known_damage_is_not_served() {
    let (disk, log) = replica(&[0, 0, 0]);
    let read = |offset| log.read_range(offset, 1 << 20, ReadLimit::End);
    let batch_bytes = read(2).unwrap().len();
    flip(&disk, &segment(), 2 * batch_bytes * 8 - 1);
    damage(&log).unwrap();
    assert_eq!(read(0).unwrap().len(), batch_bytes);
    assert!(read(1).unwrap_err().is_damage());
    assert_eq!(read(2).unwrap().len(), batch_bytes);
}

/// Reads like a consumer. Returns the bytes of all whole batches, and whether damage ended the reads.
fn consume(log: &Log, max_bytes: usize, limit: ReadLimit) -> (Vec<u8>, bool) {
    let (mut consumed, mut offset) = (Vec::new(), 0);
    loop {
        let read = match limit {
            ReadLimit::Stable => log.read_committed(offset, max_bytes).map(|it| it.records),
            _ => log.read_range(offset, max_bytes, limit),
        };
        let mut bytes = match read {
            Ok(slice) if slice.is_empty() => return (consumed, false),
            Ok(slice) => slice.to_bytes().unwrap(),
            Err(error) => return (consumed, error.is_damage()),
        };
        while let Some(batch) = Batch::split_first(&mut bytes).unwrap() {
            consumed.extend_from_slice(batch.bytes());
            offset = batch.header().next_offset();
        }
    }
}

/// A follower with a batch at each offset, which has just started. The first `committed` batches are readable.
fn restarted(offsets: &[i64], value_bytes: usize, committed: usize) -> (SimDisk, Arc<Log>) {
    let disk = SimDisk::new();
    let log = open(&disk);
    log.follow(2).unwrap();
    let last = *offsets.last().unwrap();
    if last >= offsets.len() as i64 {
        log.allow_holes_before(last).unwrap();
    }
    for offset in offsets {
        let mut batch = BatchBuilder::new().base_offset(*offset).leader_epoch(2);
        batch
            .push(1, None, Some(&vec![7; value_bytes]), &[])
            .unwrap();
        let mode = AppendMode::Follower { leader_epoch: 2 };
        log.append_batches(batch.build().unwrap(), mode).unwrap();
    }
    log.close().unwrap();
    drop(log);
    let log = open(&disk);
    log.lead(3, true).unwrap();
    log.advance_high_watermark(offsets[committed - 1] + 1)
        .unwrap();
    (disk, log)
}

#[test]
fn a_read_ends_before_any_flipped_bit() {
    for (limit, committed) in [
        (ReadLimit::Stable, 4),
        (ReadLimit::Acknowledged, 3),
        (ReadLimit::End, 4),
    ] {
        let (disk, log) = restarted(&[0, 1, 2, 3], 3, committed);
        let sound = disk.content(&segment()).unwrap();
        let batch_bytes = sound.len() / 4;
        for bit in 0..committed * batch_bytes * 8 {
            flip(&disk, &segment(), bit);
            let before = sound[..bit / 8 / batch_bytes * batch_bytes].to_vec();
            for max_bytes in [0, 2 * batch_bytes - 1, 1 << 20] {
                let consumed = consume(&log, max_bytes, limit);
                let what = format!("bit {bit}, {max_bytes} bytes, {limit:?}");
                assert_eq!(consumed, (before.clone(), true), "{what}");
            }
            flip(&disk, &segment(), bit);
        }
        assert_eq!(consume(&log, 1 << 20, ReadLimit::End), (sound, false));
    }
}

#[test]
fn a_base_offset_in_a_compacted_range_cannot_pass_its_neighbours() {
    let offsets = [1, 4, 5, 9];
    let (disk, log) = restarted(&offsets, 3, 4);
    log.close().unwrap();
    drop(log);
    // Release 0.4.0 wrote no gap index.
    disk.remove_file(&segment().with_extension("gapindex"))
        .unwrap();
    let log = open(&disk);
    let sound = disk.content(&segment()).unwrap();
    let batch_bytes = sound.len() / 4;
    assert_eq!(consume(&log, 1, ReadLimit::End), (sound.clone(), false));
    for (at, gap) in [0..4, 2..5, 5..9, 6..10].into_iter().enumerate() {
        for bit in 0..63 {
            if gap.contains(&(offsets[at] ^ 1 << bit)) {
                continue;
            }
            let in_file = (at * batch_bytes + 7 - bit / 8) * 8 + bit % 8;
            flip(&disk, &segment(), in_file);
            for max_bytes in [0, 1 << 20] {
                let (consumed, is_damaged) = consume(&log, max_bytes, ReadLimit::End);
                let is_sound = sound[..at * batch_bytes].starts_with(&consumed);
                assert!(is_sound && is_damaged, "batch {at}, bit {bit}");
            }
            flip(&disk, &segment(), in_file);
        }
    }
}

#[test]
fn batches_that_need_several_reads_are_verified() {
    let (disk, log) = restarted(&[0, 1, 2], 150_000, 3);
    let sound = disk.content(&segment()).unwrap();
    assert!(consume(&log, 1 << 20, ReadLimit::End) == (sound.clone(), false));
    let batch_bytes = sound.len() / 3;
    for byte in (0..sound.len()).step_by(20_011) {
        flip(&disk, &segment(), byte * 8);
        let (consumed, is_damaged) = consume(&log, 1 << 20, ReadLimit::End);
        let expected = byte / batch_bytes * batch_bytes;
        assert_eq!((consumed.len(), is_damaged), (expected, true));
        flip(&disk, &segment(), byte * 8);
    }
}

#[test]
fn only_recent_appends_are_trusted() {
    let (_disk, log) = restarted(&[0], 3, 1);
    append(&log, 3, 3);
    let is_trusted = |offset| {
        let located = log.locate_range(offset, 1 << 20, ReadLimit::End).unwrap();
        located.unverified.is_none()
    };
    assert_eq!([0, 1].map(is_trusted), [false, true]);
    // Each reading advances the clock of the test by 1 ms.
    assert!((0..4_000).any(|_| !is_trusted(1)));
}

#[test]
fn a_truncation_before_the_verification_is_not_damage() {
    let (_disk, log) = restarted(&[0, 1, 2], 3, 1);
    let mut located = log.locate_range(1, 1 << 20, ReadLimit::End).unwrap();
    log.follow(4).unwrap();
    log.truncate_to(1).unwrap();
    log.verify(&mut located, i64::MAX).unwrap();
    assert!(located.is_empty());
}

#[test]
fn a_diverged_replica_is_not_used_for_a_repair() {
    let ((disk, log), (_, peer)) = (replica(&[2]), replica(&[3]));
    flip(&disk, &segment(), 500);
    let damaged = disk.content(&segment()).unwrap();
    assert_eq!(repair(&log, &peer), None);
    assert_eq!(disk.content(&segment()).unwrap(), damaged);
}

#[test]
fn a_flipped_bit_in_the_stored_epochs_does_not_change_them() {
    let (disk, log) = replica(&[2, 2, 6]);
    log.close().unwrap();
    let path = Path::new(DIR).join("leader-epoch-checkpoint");
    for bit in 0..disk.content(&path).unwrap().len() * 8 {
        flip(&disk, &path, bit);
        assert_eq!(open(&disk).leader_epochs(), [(2, 0), (6, 2)], "bit {bit}");
    }
}

#[test]
fn recovery_does_not_build_on_pages_that_a_failed_sync_left_in_the_cache() {
    let (disk, log) = replica(&[1]);
    append(&log, 1, 20_000);
    disk.set_fault(SimFault {
        sync_loses_at: Some(0),
        ..SimFault::default()
    });
    log.flush().unwrap_err();
    log.abandon();
    assert_eq!(open(&disk).log_end_offset(), 1);
}

fn log_of_three_segments(env: &LogEnv) -> Arc<Log> {
    let config = LogConfig {
        segment_bytes: 2_000,
        zero_ahead_bytes: 0,
        ..LogConfig::default()
    };
    let log = Log::open_with(env, DIR, config).unwrap().0;
    (0..3).for_each(|epoch| append(&log, epoch, 1_500));
    log.checkpoint().unwrap();
    log
}

#[test]
fn damaged_state_files_are_rewritten_from_memory() {
    let damages: [fn(&SimDisk, &Path); 3] = [
        |disk, path| flip(disk, path, 200),
        |disk, path| disk.set_content(path, disk.content(path).unwrap()[..8].to_vec()),
        |disk, path| disk.remove_file(path).unwrap(),
    ];
    for file in ["checkpoint", "manifest"] {
        for damage in damages {
            let disk = SimDisk::new();
            let log = log_of_three_segments(&env(&disk));
            let path = Path::new(DIR).join(file);
            let sound = disk.content(&path).unwrap();
            assert!(repair_state_files(&log).unwrap().is_empty());
            damage(&disk, &path);
            assert_eq!(repair_state_files(&log).unwrap(), [path.as_path()]);
            assert_eq!(disk.power_loss(1).content(&path).unwrap(), sound, "{file}");
        }
    }
}

/// A disk that cannot read files with the content `BAD_SECTOR`.
#[derive(Debug)]
struct BadSectorDisk(SimDisk);

const BAD_SECTOR: &[u8] = b"bad sector";

impl Disk for BadSectorDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if self.0.content(path).is_ok_and(|it| it == BAD_SECTOR) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        self.0.open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.list(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.0.try_lock(path)
    }
}

#[test]
fn unreadable_state_files_are_rewritten_from_memory() {
    for file in ["checkpoint", "manifest", "leader-epoch-checkpoint"] {
        let disk = SimDisk::new();
        let env = LogEnv {
            disk: Arc::new(BadSectorDisk(disk.clone())),
            ..env(&disk)
        };
        let log = log_of_three_segments(&env);
        let path = Path::new(DIR).join(file);
        let sound = disk.content(&path).unwrap();
        disk.set_content(&path, BAD_SECTOR.to_vec());
        assert_eq!(repair_state_files(&log).unwrap(), [path.as_path()]);
        assert_eq!(disk.power_loss(1).content(&path).unwrap(), sound, "{file}");
    }
}
