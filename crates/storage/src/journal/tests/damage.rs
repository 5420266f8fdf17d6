//! Journals and logs that have lost something.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::node::{DATA, GUARD, Node, config, dir, roomy, values};
use crate::checkpoint;
use crate::disk::{Disk, SimDisk, SimFault};
use crate::journal::state;
use crate::offline::{convert_on, salvage_on};
use crate::record::Compression;
use crate::segment::log_file_name;
use crate::{History, Journal, Log, StorageError};

pub(super) const RECORDS: usize = 6;

pub(super) fn journal_folder() -> PathBuf {
    Path::new(DATA).join("journal")
}

pub(super) fn first_file() -> PathBuf {
    state::file_path(&journal_folder(), 0)
}

pub(super) fn segment(index: usize) -> PathBuf {
    dir(index).join(log_file_name(0))
}

/// The disk after a power loss. Two logs have six records each, of which four are only in the journal, in four frames.
pub(super) fn crashed() -> SimDisk {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(2);
    let synced = [0, 1].map(|index| disk.content(&segment(index)).unwrap());
    for value in 2..RECORDS {
        node.append_to_all(&logs, &[value as u8; 100]);
    }
    assert_eq!(node.journal.figures().frames, 4);
    let left = disk.power_loss(1);
    for (index, bytes) in synced.into_iter().enumerate() {
        left.set_content(&segment(index), bytes);
    }
    left
}

pub(super) fn shorten(disk: &SimDisk, path: &Path, len: usize) {
    disk.set_content(path, disk.content(path).unwrap()[..len].to_vec());
}

pub(super) fn remove(disk: &SimDisk, path: &Path) {
    disk.remove_file(path).unwrap();
    disk.sync_dir(path.parent().unwrap()).unwrap();
}

#[test]
pub(super) fn damage_is_found_by_each_start_until_the_loss_is_accepted() {
    type Harm = fn(&SimDisk);
    let harms: [(&str, Harm); 7] = [
        ("damaged frame at byte 4096", |disk| {
            disk.flip_bit(&first_file(), 4200 * 8);
        }),
        ("0000000000.journal is missing", |disk| {
            remove(disk, &first_file());
        }),
        ("has 8192 of its", |disk| shorten(disk, &first_file(), 8192)),
        ("state is damaged", |disk| {
            disk.flip_bit(&state::path(&journal_folder()), 200);
        }),
        ("state is missing", |disk| {
            remove(disk, &state::path(&journal_folder()));
        }),
        ("state is missing", |disk| {
            disk.remove_dir_all(&journal_folder()).unwrap();
            disk.sync_dir(Path::new(DATA)).unwrap();
        }),
        ("a release without a journal has run", |disk| {
            remove(disk, Path::new(GUARD));
        }),
    ];
    for (expected, harm) in harms {
        let mut disk = crashed();
        harm(&disk);
        for seed in 0..2 {
            let node = Node::start(&disk, roomy()).unwrap();
            let damage = node.report.damage.clone().unwrap_or_default();
            assert!(damage.contains(expected), "{expected}: {damage}");
            assert!(node.open(0).is_err() && node.journal.close().is_err());
            disk = disk.power_loss(seed);
        }
        let node = Node::start(&disk, roomy()).unwrap();
        node.journal.accept_loss().unwrap();
        assert!(node.journal.figures().was_damaged);
        let log = node.open(0).unwrap();
        assert!((2..RECORDS).contains(&values(&log).len()), "{expected}");
        node.append_to_all(&[log], b"it goes on");
        let node = Node::start(&disk.power_loss(3), roomy()).unwrap();
        assert_eq!(node.report.damage, None);
        assert_eq!(
            values(&node.open(0).unwrap()).last().unwrap(),
            b"it goes on"
        );
    }
}

#[test]
fn a_damaged_file_is_kept() {
    let disk = crashed();
    disk.flip_bit(&first_file(), 100);
    let damaged = disk.content(&first_file()).unwrap();
    let node = Node::start(&disk, roomy()).unwrap();
    node.journal.accept_loss().unwrap();
    node.enrolled(1);
    node.pass();
    assert_eq!(
        disk.content(&first_file().with_extension("damaged"))
            .unwrap(),
        damaged
    );
}

#[test]
fn the_last_frame_of_a_closed_file_cannot_pass_for_a_torn_one() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    // A file has 32 blocks, and its last four have no room for the largest entry.
    (0..30).for_each(|_| node.append_to_all(&logs, b"x"));
    let left = disk.power_loss(1);
    left.flip_bit(&first_file(), 27 * 4096 * 8);
    let damage = Node::start(&left, roomy()).unwrap().report.damage;
    assert!(damage.unwrap().ends_with(&format!("at byte {}", 27 * 4096)));
}

#[test]
fn a_journal_of_a_newer_version_stops_the_start_and_nothing_changes() {
    let disk = crashed();
    let text = checkpoint::with_checksum("dlog-journal 2\n".to_owned());
    disk.set_content(&state::path(&journal_folder()), text.into_bytes());
    disk.set_fault(SimFault::default());
    assert!(Node::start(&disk, roomy()).is_err());
    assert_eq!(disk.changes(), 0);
}

/// The ways in which the first log loses a file, or a part of one.
fn harms() -> [(PathBuf, Option<usize>); 4] {
    let checkpoint = checkpoint::path(&dir(0));
    [
        (segment(0), Some(10)),
        (segment(0), None),
        (checkpoint.clone(), Some(10)),
        (checkpoint, None),
    ]
}

fn harm(disk: &SimDisk, path: &Path, len: Option<usize>) {
    match len {
        Some(len) => shorten(disk, path, len),
        None => remove(disk, path),
    }
}

#[test]
pub(super) fn a_log_that_cannot_be_replayed_is_refused_until_it_is_restored() {
    for (path, len) in harms() {
        let disk = crashed();
        let sound = disk.content(&path).unwrap();
        harm(&disk, &path, len);
        let node = Node::start(&disk, roomy()).unwrap();
        assert_eq!(node.report.damage, None);
        node.journal.free_replayed(|_| true).unwrap();
        let refused = node.open(0).unwrap_err();
        assert!(matches!(refused, StorageError::Damaged { .. }), "{refused}");
        let other = node.open(1).unwrap();
        assert_eq!(values(&other).len(), RECORDS);
        node.pass();
        assert_eq!(node.journal.figures().held_files, 1);
        other.close().unwrap();
        assert!(!node.journal.close().unwrap(), "its entries stay");

        let disk = disk.power_loss(2);
        let node = Node::start(&disk, roomy()).unwrap();
        node.journal.free_replayed(|_| true).unwrap();
        assert_eq!(node.journal.unreplayed_logs(), [dir(0)]);
        disk.set_content(&path, sound);
        assert_eq!(values(&node.open(0).unwrap()).len(), RECORDS);
        node.scheduler.settle();
        node.pass();
        assert!(!node.journal.lists_files());
    }
}

#[test]
fn the_entries_of_a_log_that_cannot_be_replayed_are_salvaged() {
    for (path, len) in harms() {
        let disk = crashed();
        harm(&disk, &path, len);
        let node = Node::start(&disk, roomy()).unwrap();
        let file = node
            .journal
            .salvage_log(&dir(0), "a test")
            .unwrap()
            .unwrap();
        assert!(node.journal.close().unwrap());
        let mut offsets = Vec::new();
        let left: Arc<dyn Disk> = Arc::new(disk.power_loss(2));
        let found = salvage_on(&left, &file, |frame| {
            offsets.push(frame.offsets.0);
            true
        });
        found.unwrap();
        assert_eq!(offsets, [2, 3, 4, 5]);
        let node = Node::start(&disk.power_loss(2), roomy()).unwrap();
        assert!(values(&node.open(0).unwrap()).len() <= 2);
    }
}

#[test]
fn a_full_disk_delays_the_replay_of_a_log() {
    let disk = crashed();
    (0..2).for_each(|index| shorten(&disk, &segment(index), 147));
    disk.set_fault(SimFault {
        capacity_bytes: Some(0),
        ..SimFault::default()
    });
    let node = Node::start(&disk, roomy()).unwrap();
    assert!(node.open(0).unwrap_err().is_disk_full());
    disk.set_fault(SimFault::default());
    assert_eq!(values(&node.open(0).unwrap()).len(), RECORDS);
}

#[test]
fn a_log_opens_on_a_full_disk_after_a_kill_and_its_stream_id_does_no_harm() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    node.append_to_all(&logs, b"third");
    let disk = disk.process_kill();
    disk.set_fault(SimFault {
        capacity_bytes: Some(0),
        ..SimFault::default()
    });
    let node = Node::start(&disk, roomy()).unwrap();
    let log = node.open(0).unwrap();
    assert_eq!(values(&log).len(), 3);
    disk.set_fault(SimFault::default());
    log.truncate_to(2).unwrap();
    let node = Node::start(&disk.power_loss(1), roomy()).unwrap();
    assert_eq!(values(&node.open(0).unwrap()).len(), 2);
}

#[test]
fn one_reading_of_the_journal_serves_an_attempt_to_open_each_log() {
    let disk = crashed();
    (0..2).for_each(|index| remove(&disk, &segment(index)));
    let node = Node::start(&disk, roomy()).unwrap();
    assert!(node.open(0).is_err());
    disk.set_fault(SimFault::default());
    assert!(node.open(1).is_err());
    assert_eq!(disk.opens(), 0);
    assert!(node.open(1).is_err());
    assert!(disk.opens() > 0, "the next attempt reads again");
}

#[test]
fn entries_of_a_deleted_log_are_dropped_and_never_reach_a_new_log_of_its_name() {
    let disk = crashed();
    disk.remove_dir_all(&dir(0)).unwrap();
    let node = Node::start(&disk.process_kill(), roomy()).unwrap();
    assert_eq!(node.journal.unreplayed_logs(), [dir(0)]);
    node.journal
        .free_replayed(|folder| folder != "t-0")
        .unwrap();
    assert!(!node.journal.lists_files());

    let node = Node::start(&disk, roomy()).unwrap();
    let new = History::NeverFlushed(Arc::new(|| Ok(())));
    let (log, _) = node.journal.open_log(&dir(0), config(), &new).unwrap();
    let logs = [log];
    (0..3).for_each(|_| node.append_to_all(&logs, b"new"));
    let node = Node::start(&disk.power_loss(1), roomy()).unwrap();
    assert_eq!(values(&node.open(0).unwrap()), [b"new"; 3]);
}

#[test]
fn a_log_with_a_stream_id_opens_only_with_its_journal_until_it_is_detached() {
    let disk = crashed();
    let node = Node::start(&disk, roomy()).unwrap();
    let open_alone = || Log::open_with(&node.env, dir(0), config());
    let refused = open_alone().unwrap_err().to_string();
    assert!(refused.contains("dlog log replay /data"), "{refused}");
    assert!(convert_on(&node.env.disk, &dir(0), Compression::None, |_| {}).is_err());
    node.journal.detach_log(&dir(0)).unwrap();
    assert_eq!(values(&open_alone().unwrap().0).len(), RECORDS);
}

#[test]
fn a_program_without_a_guard_notices_that_the_journal_was_removed() {
    let disk = crashed();
    disk.remove_dir_all(&journal_folder()).unwrap();
    let env = Node::start(&disk, roomy()).unwrap().env;
    let (journal, _) = Journal::open(&env, Path::new(DATA), roomy()).unwrap();
    assert!(journal.detach_log(&dir(0)).is_err());
    assert!(
        journal.figures().has_failed,
        "a new state would hide the loss"
    );
    let refused = journal.open_log(&dir(0), config(), &History::Unknown);
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("state is missing")
    );
}
