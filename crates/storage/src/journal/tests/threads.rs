//! Real threads: appends, truncations and checkpoints race with the writer and with passes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use super::node::{DATA, buffering, config, dir, tiny, values};
use crate::disk::SimDisk;
use crate::{History, Journal, JournalOptions, Log, LogEnv};

const LOGS: usize = 4;

fn open(disk: &SimDisk) -> (Journal, Vec<Arc<Log>>) {
    let env = LogEnv {
        disk: Arc::new(disk.clone()),
        ..LogEnv::with_flusher_threads(2)
    };
    let options = JournalOptions {
        pass_interval: Duration::from_millis(5),
        ..buffering(&tiny())
    };
    let (journal, report) = Journal::open(&env, Path::new(DATA), options).unwrap();
    assert_eq!(report.damage, None);
    let open = |index| journal.open_log(&dir(index), config(), &History::Unknown);
    let logs = (0..LOGS).map(|index| open(index).unwrap().0).collect();
    (journal, logs)
}

/// Appends records whose value is their offset, until the log and the journal have enough. `kept` follows the end before which
/// no record is truncated any more.
fn write(journal: &Journal, log: &Log, kept: &AtomicI64) {
    while log.log_end_offset() < 300 || journal.figures().entries < 300 {
        let offset = log.log_end_offset();
        if offset % 37 == 36 {
            log.append(None, Some(b"to be truncated")).unwrap();
            log.truncate_to(offset).unwrap();
        } else if offset % 53 == 52 {
            log.checkpoint().unwrap();
        }
        log.append(None, Some(&offset.to_be_bytes())).unwrap();
        kept.store(offset + 1, Ordering::Release);
    }
}

#[test]
fn a_power_loss_at_any_moment_leaves_what_blocking_appends_have_returned() {
    let disk = SimDisk::new();
    let (journal, logs) = open(&disk);
    let kept = <[AtomicI64; LOGS]>::default();
    thread::scope(|scope| {
        let journal = &journal;
        let start = |(log, kept)| scope.spawn(move || write(journal, Arc::as_ref(log), kept));
        let writers: Vec<_> = logs.iter().zip(&kept).map(start).collect();
        for seed in 0.. {
            let is_last = writers.iter().all(|writer| writer.is_finished());
            let ends = kept.each_ref().map(|end| end.load(Ordering::Acquire));
            let (_journal, found) = open(&disk.power_loss(seed));
            for (log, end) in found.iter().zip(ends) {
                let expected = (0..end).map(|offset| offset.to_be_bytes().to_vec());
                assert!(values(log).into_iter().take(end as usize).eq(expected));
            }
            if is_last {
                break;
            }
        }
    });
    logs.iter().for_each(|log| log.close().unwrap());
    assert!(journal.close().unwrap());
}
