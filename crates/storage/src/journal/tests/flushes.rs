//! Which flushes are journaled, and what a running journal does with its files.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::node::{DATA, Node, append, config, dir, roomy, tiny, values};
use crate::disk::{BoundedDisk, Disk, SimDisk, SimFault, SplitMix};
use crate::{FlushPolicy, JournalOptions, LogConfig};

fn journal_files(disk: &SimDisk) -> Vec<String> {
    let entries = disk
        .list(&Path::new(DATA).join("journal"))
        .unwrap_or_default();
    entries.into_iter().map(|entry| entry.name).collect()
}

fn lose_next_sync(disk: &SimDisk) {
    disk.set_fault(SimFault {
        sync_loses_at: Some(0),
        ..SimFault::default()
    });
}

#[test]
fn one_sync_acknowledges_the_appends_of_many_logs() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(50);
    // The first frame has the next file prepared.
    node.append_to_all(&logs, b"third");
    disk.set_fault(SimFault::default());
    node.append_to_all(&logs, b"fourth");
    assert_eq!(
        disk.changes(),
        50 + 2,
        "a write for each log; a write and a sync for all"
    );
    let node = Node::start(&disk.power_loss(1), roomy()).unwrap();
    for index in 0..50 {
        assert_eq!(values(&node.open(index).unwrap()).len(), 4);
    }
}

#[test]
fn zeros_are_written_ahead_only_after_a_flush_that_did_not_ask_for_the_journal() {
    let disk = SimDisk::new();
    let options = JournalOptions {
        min_flushes_per_second: 100,
        ..roomy()
    };
    let node = Node::start(&disk, options).unwrap();
    let logs = [node.open(0).unwrap()];
    let segment = dir(0).join("00000000000000000000.log");
    let has_zeros = || disk.content(&segment).unwrap().len() > config().zero_ahead_bytes as usize;
    node.append_to_all(&logs, b"first");
    assert!(!has_zeros());
    node.append_to_all(&logs, b"second");
    assert!(has_zeros());
}

#[test]
fn deferred_appends_wake_the_writer_once_they_are_all_made() {
    let node = Node::start(&SimDisk::new(), roomy()).unwrap();
    let logs = node.enrolled(3);
    let deferred = node.journal.defer_commit();
    for log in &logs {
        append(log, b"third").unwrap();
        node.scheduler.settle();
    }
    assert_eq!(node.journal.figures().frames, 0);
    drop(deferred);
    node.scheduler.settle();
    let figures = node.journal.figures();
    assert_eq!((figures.frames, figures.entries), (1, 3));
}

#[test]
fn a_light_load_and_a_disabled_journal_create_no_file_and_no_timer() {
    let light = JournalOptions {
        min_flushes_per_second: 10,
        ..roomy()
    };
    let disabled = JournalOptions {
        max_bytes: 0,
        ..roomy()
    };
    for options in [light, disabled] {
        let disk = SimDisk::new();
        let node = Node::start(&disk, options).unwrap();
        let logs = node.enrolled(5);
        for _ in 0..10 {
            node.scheduler.advance(Duration::from_millis(1_000));
            node.append_to_all(&logs, b"x");
        }
        assert!(node.scheduler.is_idle() && node.journal.close().unwrap());
        assert!(disk.list(&Path::new(DATA).join("journal")).is_err());
    }
}

#[test]
fn large_appends_and_relaxed_policies_do_not_use_the_journal() {
    let node = Node::start(&SimDisk::new(), tiny()).unwrap();
    let logs = node.enrolled(2);
    let flush = FlushPolicy::Messages(1);
    logs[1].set_config(LogConfig { flush, ..config() }).unwrap();
    for _ in 0..2 {
        node.append_to_all(&logs[..1], &[1; 2_100]);
        node.append_to_all(&logs[1..], b"small");
    }
    assert_eq!(node.journal.figures().entries, 0);
}

#[test]
fn a_dropped_log_holds_its_files_and_a_full_journal_is_bypassed_until_the_log_is_discarded() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, tiny()).unwrap();
    let mut logs = node.enrolled(5);
    // Each of the four files gets an entry of a log that ends without a sync.
    while logs.len() > 1 {
        node.append_to_all(&logs[logs.len() - 1..], b"held");
        logs.pop();
        node.pass();
    }
    (0..3).for_each(|_| node.append_to_all(&logs, b"direct"));
    let full = node.journal.figures();
    assert_eq!(
        (full.held_files, full.entries, full.bypassed_flushes),
        (4, 4, 3)
    );
    let after_crash = Node::start(&disk.power_loss(1), tiny()).unwrap();
    assert_eq!(
        values(&after_crash.open(4).unwrap()).last().unwrap(),
        b"held"
    );
    (1..5).for_each(|index| node.journal.discard_log(&dir(index)));
    node.pass();
    (0..2).for_each(|_| node.append_to_all(&logs, b"journaled again"));
    let figures = node.journal.figures();
    assert_eq!((figures.held_files, figures.entries), (0, 5));
}

#[test]
fn after_a_failed_sync_of_the_journal_all_flushes_are_direct() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(2);
    node.append_to_all(&logs, b"journaled");
    lose_next_sync(&disk);
    (0..3).for_each(|_| node.append_to_all(&logs, b"direct"));
    let figures = node.journal.figures();
    assert!(figures.has_failed && figures.frames == 1);
    let after_crash = Node::start(&disk.power_loss(1), roomy()).unwrap();
    assert_eq!(values(&after_crash.open(0).unwrap()).len(), 6);
    node.pass();
    assert_eq!(journal_files(&disk), ["state"]);
}

#[test]
fn a_log_whose_sync_has_failed_gets_its_records_back_when_it_is_opened_again() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    node.append_to_all(&logs, &[3; 2_000]);
    lose_next_sync(&disk);
    assert!(logs[0].flush().is_err());
    node.pass();
    assert_eq!(node.journal.figures().held_files, 1);
    logs[0].close().unwrap();
    node.open(0).unwrap().close().unwrap();
    assert!(node.journal.close().unwrap());
    let node = Node::start(&disk.power_loss(1), roomy()).unwrap();
    assert_eq!(values(&node.open(0).unwrap()).len(), 3);
}

#[test]
fn a_file_that_does_not_fit_leaves_the_room_to_the_logs() {
    let disk = SimDisk::new();
    disk.set_fault(SimFault {
        capacity_bytes: Some(100 << 10),
        ..SimFault::default()
    });
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    node.append_to_all(&logs, &[3; 2_000]);
    assert_eq!(journal_files(&disk), ["state"]);
}

#[test]
fn a_listener_that_panics_does_not_stop_the_writer() {
    let node = Node::start(&SimDisk::new(), roomy()).unwrap();
    let logs = node.enrolled(2);
    logs[0].subscribe(Arc::new(|_| panic!("a faulty listener")));
    (0..2).for_each(|_| node.append_to_all(&logs, b"more"));
}

#[test]
fn journaled_logs_take_half_of_the_descriptors_and_an_eighth_after_a_shortage() {
    let disk = SimDisk::new();
    let bounded = Arc::new(BoundedDisk::with_limits(Arc::new(disk.clone()), 32, 1_000));
    let node = Node::start_on(bounded.clone(), &disk, roomy()).unwrap();
    let logs = node.enrolled(20);
    let entries_of_a_round = || {
        let before = node.journal.figures().entries;
        node.append_to_all(&logs, b"next");
        node.journal.figures().entries - before
    };
    assert_eq!(entries_of_a_round(), 16);
    let files = &bounded.kept().unwrap().files;
    while files.make_room() {}
    node.append_to_all(&logs[..1], b"wakes the writer");
    assert!(files.make_room(), "the segments are synced");
    assert_eq!(entries_of_a_round(), 4);
}

#[test]
fn deleted_records_leave_the_journal_and_an_unused_journal_leaves_the_disk() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    node.append_to_all(&logs, b"a secret");
    let has_secret = || {
        let mut files = journal_files(&disk).into_iter();
        files.any(|name| {
            let bytes = disk.content(&Path::new(DATA).join("journal").join(name));
            bytes.unwrap().windows(8).any(|part| part == b"a secret")
        })
    };
    assert!(has_secret());
    // An hour in which the journal stays wanted, and its frames stay unchanged.
    for _ in 0..121 {
        node.journal.core.note_small_flush();
        node.pass();
    }
    assert!(!has_secret() && journal_files(&disk).len() > 1);
    (0..121).for_each(|_| node.pass());
    assert_eq!(journal_files(&disk), ["state"]);
    assert!(node.scheduler.is_idle());
    (0..3).for_each(|_| node.append_to_all(&logs, b"again"));
    assert_eq!(node.journal.figures().entries, 2);
}

#[test]
fn closing_the_journal_syncs_the_open_logs() {
    let disk = SimDisk::new();
    let node = Node::start(&disk, roomy()).unwrap();
    let logs = node.enrolled(1);
    node.append_to_all(&logs, &[3; 2_000]);
    assert!(node.journal.close().unwrap());
    assert_eq!(journal_files(&disk), ["state"]);
    let after_crash = Node::start(&disk.power_loss(1), roomy()).unwrap();
    assert_eq!(values(&after_crash.open(0).unwrap()).len(), 3);
    node.append_to_all(&logs, b"direct");
}

#[test]
fn a_flush_that_ends_after_a_roll_leaves_no_gap_before_the_next_entry() {
    for seed in 0..8 {
        let (node, mut random) = (
            Node::start(&SimDisk::new(), roomy()).unwrap(),
            SplitMix(seed),
        );
        let log = node.open(0).unwrap();
        node.journal.core.note_small_flush();
        node.scheduler.settle();
        append(&log, b"first").unwrap();
        // The first half of this flush syncs the old segment.
        assert!(node.scheduler.run_one(&mut random));
        let retention_ms = Some(1);
        log.set_config(LogConfig {
            retention_ms,
            ..config()
        })
        .unwrap();
        log.flush().unwrap();
        log.apply_retention(1_000_000).unwrap();
        assert_eq!(log.log_start_offset(), 1);
        // The log enrolls before or after the second half.
        while node.scheduler.run_one(&mut random) {}
        node.append_to_all(&[log], b"second");
        assert_eq!(node.journal.figures().entries, 1, "seed {seed}");
    }
}
