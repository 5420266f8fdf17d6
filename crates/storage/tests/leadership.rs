//! A replicated log: the appends that it accepts in each leader epoch, and the records that consumers see before other replicas
//! have them.
#![allow(missing_docs, clippy::unwrap_used)]

use crate::common;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use dlog_storage::disk::SimDisk;
use dlog_storage::record::{BatchBuilder, RecordError};
use dlog_storage::{
    AppendMode, Appended, EndMarker, Log, LogConfig, ReadLimit, Role, StorageError,
};

const DIR: &str = "/data/t-0";

fn open(disk: &SimDisk) -> Arc<Log> {
    let config = LogConfig {
        segment_bytes: 1_000,
        zero_ahead_bytes: 0,
        ..LogConfig::default()
    };
    Log::open_with(&common::env(disk), DIR, config).unwrap().0
}

fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for value in values {
        builder
            .push(5_000, None, Some(value.as_bytes()), &[])
            .unwrap();
    }
    builder.build().unwrap()
}

fn leader(leader_epoch: i32) -> AppendMode {
    AppendMode::Leader {
        leader_epoch,
        log_append_time: None,
    }
}

fn send(log: &Log, leader_epoch: i32) -> Result<Appended, StorageError> {
    log.append_batches(batch(&["one", "two"]), leader(leader_epoch))
}

fn poll(future: impl Future<Output = Result<(), StorageError>>) -> Poll<Result<(), StorageError>> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_deposed_leader_appends_nothing() {
    let log = open(&SimDisk::new());
    assert_eq!(log.lead(3, true).unwrap(), 0);
    send(&log, 3).unwrap();
    let fenced = |refused| {
        matches!(
            refused,
            Err(StorageError::Record(RecordError::FencedLeaderEpoch { .. }))
        )
    };
    assert!(fenced(send(&log, 2).map(drop)));
    assert_eq!(log.lead(5, true).unwrap(), 2, "where the epoch begins");
    assert!(fenced(send(&log, 3).map(drop)));
    assert!(fenced(log.append_end_marker(commit(1), 3).map(drop)));
    assert!(fenced(log.lead(4, true).map(drop)));
    log.follow(6).unwrap();
    assert!(fenced(send(&log, 5).map(drop)) && fenced(send(&log, 6).map(drop)));
    assert_eq!(
        (log.log_end_offset(), log.role()),
        (2, Role::Follower { epoch: 6 })
    );
}

#[test]
fn followers_ask_where_an_epoch_ended_that_has_no_records() {
    let log = open(&SimDisk::new());
    log.lead(1, true).unwrap();
    send(&log, 1).unwrap();
    log.lead(4, true).unwrap();
    assert_eq!(log.end_offset_for_epoch(1), Some((1, 2)));
    assert_eq!(log.end_offset_for_epoch(4), Some((4, 2)));
}

/// Otherwise its records would count as those of the epoch in which it wrote nothing, and its leader would ask it to truncate
/// them again and again.
#[test]
fn a_leader_that_wrote_nothing_copies_records_of_an_older_epoch() {
    let log = open(&SimDisk::new());
    log.lead(1, true).unwrap();
    send(&log, 1).unwrap();
    log.lead(4, true).unwrap();
    log.follow(5).unwrap();
    let copied = AppendMode::Follower { leader_epoch: 5 };
    let mut builder = BatchBuilder::new().base_offset(2).leader_epoch(1);
    builder.push(5_000, None, Some(b"old"), &[]).unwrap();
    log.append_batches(builder.build().unwrap(), copied)
        .unwrap();
    assert_eq!((log.epoch_at(2), log.latest_epoch()), (Some(1), Some(1)));
}

#[test]
fn an_empty_or_truncated_epoch_does_not_return_after_two_restarts() {
    for is_truncated in [false, true] {
        let disk = SimDisk::new();
        let log = open(&disk);
        log.lead(1, true).unwrap();
        send(&log, 1).unwrap();
        log.lead(4, true).unwrap();
        if is_truncated {
            send(&log, 4).unwrap();
            log.follow(5).unwrap();
            log.truncate_to(2).unwrap();
        } else {
            log.close().unwrap();
        }
        let disk = disk.process_kill();
        let log = open(&disk);
        log.follow(5).unwrap();
        let mut builder = BatchBuilder::new().base_offset(2).leader_epoch(1);
        builder.push(5_000, None, Some(b"old"), &[]).unwrap();
        let copied = AppendMode::Follower { leader_epoch: 5 };
        log.append_batches(builder.build().unwrap(), copied)
            .unwrap();
        log.close().unwrap();
        assert_eq!(open(&disk).leader_epochs(), [(1, 0)], "{is_truncated}");
    }
}

#[test]
fn a_follower_deletes_only_what_its_leader_deletes() {
    let log = open(&SimDisk::new());
    let config = LogConfig {
        retention_ms: Some(1),
        ..LogConfig::clone(&log.config())
    };
    log.set_config(config).unwrap();
    log.lead(1, false).unwrap();
    for _ in 0..20 {
        send(&log, 1).unwrap();
    }
    log.flush().unwrap();
    log.follow(2).unwrap();
    log.advance_high_watermark(40).unwrap();
    assert_eq!(log.apply_retention(i64::MAX / 2).unwrap().segments, 0);
    log.lead(3, false).unwrap();
    assert!(log.apply_retention(i64::MAX / 2).unwrap().segments > 0);
}

#[test]
fn records_are_shown_and_acknowledged_once_replicas_have_them() {
    let log = open(&SimDisk::new());
    log.lead(0, true).unwrap();
    let all: Vec<_> = (0..30).map(|_| send(&log, 0).unwrap()).collect();
    log.flush().unwrap();
    let size = |limit| log.read_range(0, usize::MAX, limit).unwrap().len();
    assert_eq!(
        (log.high_watermark(), size(ReadLimit::Acknowledged)),
        (0, 0)
    );
    assert!(size(ReadLimit::End) > 0, "followers read it");
    for (sent, appended) in all.iter().enumerate() {
        assert!(poll(log.committed_append(appended)).is_pending());
        // The position of an offset comes from earlier waiters, or from a lookup.
        let high_watermark = log.advance_high_watermark(2 * sent as i64 + 2).unwrap();
        assert_eq!(high_watermark, 2 * sent as i64 + 2);
        assert!(matches!(
            poll(log.committed_append(appended)),
            Poll::Ready(Ok(()))
        ));
        let seen: Vec<_> = log
            .read(0)
            .unwrap()
            .map(|record| record.unwrap().offset)
            .collect();
        assert_eq!(seen.len() as i64, high_watermark);
    }
    assert_eq!(log.advance_high_watermark(7).unwrap(), 60, "it never falls");
    assert_eq!(
        log.advance_high_watermark(99).unwrap(),
        60,
        "nor is it ahead of the log"
    );
}

/// The high watermark of a leader may lie inside of what a follower got as one batch.
#[test]
fn the_high_watermark_lies_between_batches() {
    let disk = SimDisk::new();
    let log = open(&disk);
    log.lead(0, true).unwrap();
    for _ in 0..3 {
        send(&log, 0).unwrap();
    }
    assert_eq!(log.advance_high_watermark(3).unwrap(), 2);
    log.close().unwrap();
    drop(log);
    let log = open(&disk);
    log.follow(1).unwrap();
    assert_eq!(log.high_watermark(), 0, "after a start nobody knows it yet");
    assert_eq!(log.advance_high_watermark(4).unwrap(), 4, "it is looked up");
}

#[test]
fn who_waits_is_told_when_the_log_follows_another_leader() {
    let log = open(&SimDisk::new());
    log.lead(0, true).unwrap();
    let appended = send(&log, 0).unwrap();
    let kept = log.committed_append(&appended);
    log.follow(1).unwrap();
    assert!(matches!(
        poll(kept),
        Poll::Ready(Err(StorageError::Record(RecordError::NotLeader {
            epoch: 1
        })))
    ));
    log.truncate_to(0).unwrap();
    let copied = AppendMode::Follower { leader_epoch: 1 };
    log.append_batches(batch(&["another"]), copied).unwrap();
    log.advance_high_watermark(1).unwrap();
    let cut = poll(log.committed_append(&appended));
    assert!(matches!(
        cut,
        Poll::Ready(Err(StorageError::OffsetOutOfRange { .. }))
    ));
}

#[test]
fn a_log_alone_commits_what_it_has_and_goes_on_from_there_with_replicas() {
    let log = open(&SimDisk::new());
    log.lead(0, false).unwrap();
    let first = send(&log, 0).unwrap();
    log.flush().unwrap();
    assert!(matches!(
        poll(log.committed_append(&first)),
        Poll::Ready(Ok(()))
    ));
    // Replicas are added: the leader epoch stays.
    log.lead(0, true).unwrap();
    let second = send(&log, 0).unwrap();
    log.flush().unwrap();
    assert_eq!(log.high_watermark(), 2, "what was shown stays");
    let waits = log.committed_append(&second);
    assert_eq!(log.high_watermark(), 2);
    log.lead(0, false).unwrap();
    assert!(
        matches!(poll(waits), Poll::Ready(Ok(()))),
        "the last other one is removed"
    );
}

fn transactional(producer_id: i64, sequence: i32) -> Bytes {
    let builder = BatchBuilder::new().producer(producer_id, 0, sequence);
    let mut builder = builder.transactional(true);
    builder.push(5_000, None, Some(b"value"), &[]).unwrap();
    builder.build().unwrap()
}

fn commit(producer_id: i64) -> EndMarker {
    EndMarker {
        producer_id,
        producer_epoch: 0,
        committed: true,
        coordinator_epoch: 0,
        timestamp_ms: 5_000,
        strict_epoch: false,
    }
}

/// A commit that other replicas do not have may still be taken back.
#[test]
fn a_transaction_is_shown_once_its_marker_is_committed_also_after_a_restart() {
    let disk = SimDisk::new();
    let log = open(&disk);
    log.lead(0, true).unwrap();
    log.append_batches(transactional(7, 0), leader(0)).unwrap();
    log.append_end_marker(commit(7), 0).unwrap();
    send(&log, 0).unwrap();
    log.flush().unwrap();
    log.advance_high_watermark(1).unwrap();
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (1, 0));
    log.advance_high_watermark(2).unwrap();
    assert_eq!(log.last_stable_offset(), 2);
    log.close().unwrap();
    drop(log);
    let log = open(&disk);
    log.lead(1, true).unwrap();
    log.advance_high_watermark(1).unwrap();
    assert_eq!((log.high_watermark(), log.last_stable_offset()), (1, 0));
    log.advance_high_watermark(4).unwrap();
    assert_eq!(log.last_stable_offset(), 4);
}

/// The log remembers where its uncommitted batches are. A log without replicas looks them up in its segments.
#[test]
fn followers_read_the_same_bytes_as_a_lookup_finds() {
    let logs = [true, false].map(|is_replicated| {
        let log = open(&SimDisk::new());
        log.lead(1, is_replicated).unwrap();
        log
    });
    let read = |log: &Log, from, max_bytes| {
        let slice = log.read_range(from, max_bytes, ReadLimit::End).unwrap();
        let bytes = slice.to_bytes().unwrap();
        (slice.base_offset, slice.first_batch_bytes, bytes)
    };
    for step in 1..=60 {
        // An append has up to three batches of up to four records.
        let batches = (0..=step % 3).map(|more| batch(&vec!["value"; (step + more) % 4 + 1]));
        let batches = Bytes::from(batches.collect::<Vec<_>>().concat());
        for log in &logs {
            log.append_batches(batches.clone(), leader(1)).unwrap();
            let end = log.log_end_offset();
            if step % 7 == 0 {
                log.truncate_to(end - 5).unwrap();
            } else if step % 11 == 0 {
                log.advance_high_watermark(end - 9).unwrap();
            }
        }
        for from in 0..=logs[0].log_end_offset() {
            for max_bytes in [0, 150, 10_000] {
                let [remembered, found] = logs.each_ref().map(|log| read(log, from, max_bytes));
                assert_eq!(remembered, found, "offset {from} in step {step}");
            }
        }
    }
}
