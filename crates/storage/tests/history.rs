//! Logs whose owner remembers their history. Creating a new one does not wait for the disk, and a lost one is an error instead of
//! being created again.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use common::env;
use dlog_storage::disk::{Disk, OpenMode, SimDisk, SimFault};
use dlog_storage::{FlushPolicy, History, Log, LogConfig, StorageError};

const DIR: &str = "/data/t-0";

fn disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk
}

fn open(disk: &SimDisk, history: &History, flush: FlushPolicy) -> Result<Arc<Log>, StorageError> {
    let config = LogConfig {
        flush,
        segment_bytes: 300,
        ..LogConfig::default()
    };
    Ok(Log::open_known(&env(disk), Path::new(DIR), config, history)?.0)
}

/// Counts the notes, and makes the folder's name durable as an owner does.
fn noted(disk: &SimDisk) -> (History, Arc<AtomicUsize>) {
    let notes = Arc::new(AtomicUsize::new(0));
    let (counted, disk) = (notes.clone(), disk.clone());
    let note = move || {
        let data = Path::new("/data");
        let synced = disk.sync_dir(data);
        synced.map_err(|error| StorageError::io("sync", data, error))?;
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(())
    };
    (History::NeverFlushed(Arc::new(note)), notes)
}

#[test]
fn a_new_log_waits_for_no_disk_until_its_first_record() {
    let disk = disk();
    let (history, notes) = noted(&disk);
    let no_sync = SimFault {
        sync_fails_after: Some(0),
        ..SimFault::default()
    };
    disk.set_fault(no_sync);
    open(&disk, &history, FlushPolicy::Always)
        .unwrap()
        .close()
        .unwrap();
    let log = open(&disk, &history, FlushPolicy::Always).unwrap();
    assert_eq!(notes.load(Ordering::SeqCst), 0);
    disk.set_fault(SimFault::default());
    for _ in 0..3 {
        log.append(None, Some(b"a")).unwrap();
        assert_eq!(notes.load(Ordering::SeqCst), 1);
    }
    let lost_power = disk.power_loss(1);
    let log = open(&lost_power, &History::Flushed, FlushPolicy::Always).unwrap();
    assert_eq!(log.log_end_offset(), 3);
}

#[test]
fn nothing_is_acknowledged_that_the_owner_could_not_note() {
    let disk = disk();
    let note = || {
        Err(StorageError::io(
            "sync",
            Path::new("/data/list"),
            std::io::Error::other("broken"),
        ))
    };
    let history = History::NeverFlushed(Arc::new(note));
    let log = open(&disk, &history, FlushPolicy::Always).unwrap();
    assert!(log.append(None, Some(b"a")).is_err());
    assert_eq!(log.high_watermark(), 0);
}

#[test]
fn what_was_never_flushed_is_opened_whatever_a_power_loss_left() {
    for seed in 0..300 {
        let disk = disk();
        let (history, notes) = noted(&disk);
        let log = open(&disk, &history, FlushPolicy::Os).unwrap();
        for _ in 0..seed % 12 {
            log.append(None, Some(&[7; 60])).unwrap();
        }
        let after = disk.power_loss(seed);
        let was_noted = notes.load(Ordering::SeqCst) > 0;
        let history = if was_noted {
            History::Flushed
        } else {
            noted(&after).0
        };
        let log = open(&after, &history, FlushPolicy::Always)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        for record in log.read(0).unwrap() {
            assert_eq!(record.unwrap().value.as_deref(), Some(&[7; 60][..]));
        }
        log.append(None, Some(b"more")).unwrap();
    }
}

#[test]
fn a_lost_log_is_not_made_anew() {
    let disk = disk();
    let lost = |disk: &SimDisk| {
        let error = open(disk, &History::Flushed, FlushPolicy::Always).unwrap_err();
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        assert!(error.to_string().contains(DIR), "{error}");
    };
    lost(&disk);
    assert!(disk.list(Path::new(DIR)).is_err(), "nothing is made");
    disk.create_dir(Path::new(DIR)).unwrap();
    lost(&disk);
    assert!(disk.list(Path::new(DIR)).unwrap().is_empty());
}

#[test]
fn the_first_flush_restores_a_checkpoint_that_was_never_synced() {
    let path = Path::new(DIR).join("checkpoint");
    for seed in 0..50 {
        let disk = disk();
        let log = open(&disk, &noted(&disk).0, FlushPolicy::Always).unwrap();
        let expected = disk.content(&path).unwrap();
        let disk = if seed == 0 {
            disk.set_fault(SimFault {
                sync_loses_at: Some(0),
                ..SimFault::default()
            });
            disk.open(&path, OpenMode::ReadWrite)
                .unwrap()
                .sync_data()
                .unwrap_err();
            disk.process_kill()
        } else {
            disk.power_loss(seed)
        };
        drop(log);
        let log = open(&disk, &noted(&disk).0, FlushPolicy::Always).unwrap();
        log.append(None, Some(b"a")).unwrap();
        assert_eq!(
            disk.power_loss(seed).content(&path).unwrap(),
            expected,
            "seed {seed}"
        );
    }
}
