//! Damaged or missing files are errors that tell the operator what to do.

use std::path::{Path, PathBuf};

use dlog_storage::disk::{Disk, SimDisk};
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};

use super::{DIR, append, apply, entry, env, id, open};
use crate::{ControllerError, Start, Vote};

/// The disk of a voter that has voted, with entries before and after a snapshot.
async fn used_voter() -> SimDisk {
    let disk = SimDisk::new();
    let (mut log, mut states) = open(&disk).unwrap();
    log.save_vote(&Vote::new(1, 1.into())).await.unwrap();
    let entries: Vec<_> = (0..6).map(|i| entry(1, i)).collect();
    append(&mut log, entries.clone())
        .await
        .unwrap()
        .await
        .unwrap();
    apply(&mut states, entries[..4].to_vec()).await.unwrap();
    let mut builder = states.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    log.purge(id(1, 3)).await.unwrap();
    log.reader().close().unwrap();
    disk
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

fn refusal(disk: &SimDisk) -> ControllerError {
    match open(disk) {
        Ok(_) => panic!("it opened"),
        Err(error) => error,
    }
}

#[tokio::test]
async fn a_damaged_vote_does_not_count_as_a_missing_one() {
    let disk = used_voter().await;
    let sound = disk.content(&path("voter")).unwrap();
    for at in 0..sound.len() {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        disk.set_content(&path("voter"), bytes);
        let error = refusal(&disk);
        assert!(
            matches!(error, ControllerError::DamagedVote { .. }),
            "{error}"
        );
        assert!(
            error
                .to_string()
                .contains("start the node with an empty one"),
            "{error}"
        );
        disk.set_content(&path("voter"), sound[..at].to_vec());
        assert!(matches!(
            refusal(&disk),
            ControllerError::DamagedVote { .. }
        ));
    }
    disk.set_content(&path("voter"), sound);
    open(&disk).unwrap();
    disk.remove_file(&path("voter")).unwrap();
    assert!(matches!(
        refusal(&disk),
        ControllerError::MissingVote { .. }
    ));
}

#[test]
fn a_voter_that_has_run_before_does_not_start_without_its_vote() {
    let disk = SimDisk::new();
    let again = || crate::open(&env(&disk), Path::new(DIR), 1.into(), Start::Again);
    assert!(matches!(
        again().err(),
        Some(ControllerError::MissingVote { .. })
    ));
    assert_eq!(disk.changes(), 0);
    drop(open(&disk).unwrap());
    again().unwrap();
}

#[tokio::test]
async fn a_folder_belongs_to_one_voter() {
    let disk = used_voter().await;
    let error = crate::open(&env(&disk), Path::new(DIR), 2.into(), Start::Again).err();
    assert!(matches!(error, Some(ControllerError::OtherVoter { .. })));
}

#[tokio::test]
async fn a_lost_snapshot_or_log_does_not_become_an_empty_cluster() {
    let disk = used_voter().await;
    let entries = disk.list(Path::new(DIR)).unwrap();
    let mut snapshots = entries.iter().filter(|e| e.name.starts_with("snapshot-"));
    let snapshot = path(&snapshots.next().unwrap().name);
    assert!(snapshots.next().is_none());
    let sound = disk.content(&snapshot).unwrap();
    disk.set_content(&snapshot, sound[..sound.len() / 2].to_vec());
    assert!(matches!(refusal(&disk), ControllerError::Metadata(_)));
    disk.remove_file(&snapshot).unwrap();
    assert!(matches!(refusal(&disk), ControllerError::Incomplete { .. }));
    disk.set_content(&snapshot, sound);
    disk.remove_dir_all(&path("log")).unwrap();
    assert!(matches!(refusal(&disk), ControllerError::Storage(_)));
}

#[tokio::test]
async fn flushed_entries_that_are_missing_after_a_crash_are_not_taken_for_a_torn_write() {
    let disk = SimDisk::new();
    let (mut log, _) = open(&disk).unwrap();
    let entries: Vec<_> = (0..3).map(|i| entry(1, i)).collect();
    append(&mut log, entries).await.unwrap().await.unwrap();
    log.log().abandon();
    drop(log);
    disk.set_content(&path("log/00000000000000000000.log"), Vec::new());
    for _ in 0..2 {
        let error = refusal(&disk).to_string();
        assert!(error.contains("flushed entries 0 to 2"), "{error}");
    }
    // The runbook accepts the loss in this way.
    disk.remove_file(&path("durable-end")).unwrap();
    open(&disk).unwrap();
}
