//! The metadata of releases without controllers, intact and damaged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_metadata::before_raft::{self, FOLDER};
use dlog_metadata::record::{PartitionState, encode_change};
use dlog_metadata::{MetadataImage, MetadataRecord, snapshot};
use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::{Log, LogConfig, LogEnv, NewRecord};
use uuid::Uuid;

const DATA: &str = "/data";

fn env(disk: &SimDisk) -> LogEnv {
    LogEnv {
        disk: Arc::new(disk.clone()),
        take_lock: false,
        ..LogEnv::with_flusher_threads(1)
    }
}

fn read(disk: &SimDisk) -> Result<Option<MetadataImage>, String> {
    before_raft::read(&env(disk), Path::new(DATA)).map_err(|error| error.to_string())
}

fn create(id: u128) -> Vec<MetadataRecord> {
    let topic_id = Uuid::from_u128(id);
    vec![
        MetadataRecord::TopicCreated {
            topic_id,
            name: format!("t{id}"),
            has_given_replicas: false,
        },
        MetadataRecord::PartitionsAdded {
            topic_id,
            first: 0,
            partitions: vec![PartitionState::new(vec![1]); 2],
        },
    ]
}

/// A folder with a snapshot of the first four changes, and a log with the later ones.
fn written() -> (SimDisk, PathBuf, MetadataImage) {
    let disk = SimDisk::new();
    let env = env(&disk);
    let dir = Path::new(DATA).join(FOLDER);
    disk.create_dir_all(Path::new(DATA)).unwrap();
    let (log, _) = Log::open_with(&env, &dir, LogConfig::default()).unwrap();
    let mut image = MetadataImage::default();
    for id in 0..6 {
        let change = create(id);
        let value = encode_change(&change).unwrap();
        log.append_records(&[NewRecord::new(None, Some(&value))])
            .unwrap();
        for record in &change {
            image.apply(record).unwrap();
        }
        if id == 3 {
            snapshot::write(&disk, &dir, &image, 4, None, || false).unwrap();
            log.delete_records_before(4).unwrap();
        }
    }
    log.close().unwrap();
    let found = snapshot::list(&disk, &dir).unwrap().pop().unwrap();
    (disk, found.path, image)
}

#[test]
fn snapshot_and_log_make_the_metadata() {
    assert_eq!(read(&SimDisk::new()).unwrap_or(None), None);
    let (disk, _, image) = written();
    assert_eq!(read(&disk), Ok(Some(image)));
}

/// Only the guard stays. It makes releases without controllers refuse the folder.
#[test]
fn the_guard_replaces_metadata_that_the_controller_took_over() {
    let (disk, _, _) = written();
    let dir = Path::new(DATA).join(FOLDER);
    for disk in [disk, SimDisk::new()] {
        for _ in 0..2 {
            before_raft::retire(&disk, Path::new(DATA)).unwrap();
            let left = disk.list(&dir).unwrap();
            let names: Vec<&str> = left.iter().map(|entry| entry.name.as_str()).collect();
            assert_eq!(names, ["snapshot-09223372036854775807.json"]);
            assert_eq!(read(&disk), Ok(None));
        }
    }
}

/// A power loss at any moment leaves the old metadata, or the guard.
#[test]
fn no_power_loss_leaves_neither_metadata_nor_guard() {
    for at in 0.. {
        let (disk, _, _) = written();
        disk.set_fault(SimFault {
            power_fails_after: Some(at),
            ..SimFault::default()
        });
        let retired = before_raft::retire(&disk, Path::new(DATA));
        let disk = disk.power_loss(at);
        let names = disk.list(&Path::new(DATA).join(FOLDER)).unwrap();
        let has_guard = names
            .iter()
            .any(|entry| entry.name.contains("92233720368547"));
        assert!(has_guard || read(&disk).is_ok_and(|image| image.is_some()));
        if retired.is_ok() {
            assert!(at > 3 && has_guard);
            return;
        }
    }
}

#[test]
fn a_missing_snapshot_does_not_become_an_empty_cluster() {
    let (disk, snapshot, _) = written();
    disk.remove_file(&snapshot).unwrap();
    let error = read(&disk).unwrap_err();
    assert!(error.contains("no snapshot"), "{error}");
    assert!(error.contains("backup"), "{error}");
}

#[test]
fn a_missing_log_is_not_replaced_by_an_empty_one() {
    let (disk, snapshot, _) = written();
    for entry in disk.list(snapshot.parent().unwrap()).unwrap() {
        let path = snapshot.with_file_name(&entry.name);
        if path != snapshot {
            disk.remove_file(&path).unwrap();
        }
    }
    let error = read(&disk).unwrap_err();
    assert!(error.contains("the newest snapshot ends at 4"), "{error}");
}

#[test]
fn a_damaged_snapshot_is_named() {
    let (disk, snapshot, image) = written();
    let whole = disk.content(&snapshot).unwrap();
    let mut flipped = whole.clone();
    let digit = whole.windows(7).position(|w| w == b"\"isr\":[").unwrap() + 7;
    flipped[digit] = b'2';
    for damaged in [flipped, whole[..whole.len() / 2].to_vec(), Vec::new()] {
        disk.set_content(&snapshot, damaged);
        let error = read(&disk).unwrap_err();
        assert!(error.contains(snapshot.to_str().unwrap()), "{error}");
        assert!(error.contains("damaged"), "{error}");
    }
    disk.set_content(&snapshot, whole);
    assert_eq!(read(&disk), Ok(Some(image)));
}
