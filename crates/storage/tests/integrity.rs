//! Scrubbing finds any flipped bit in a segment, and a repair restores the original bytes.

#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{DirEntry, DirLock, Disk, DiskFile, OpenMode, SimDisk, SimFault};
use dlog_storage::integrity::{
    DamagedSegment, Scrub, Scrubbed, SegmentRepair, repair_state_files, sound_batches,
};
use dlog_storage::record::BatchBuilder;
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
