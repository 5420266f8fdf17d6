//! Write buffers: their drains, their budget, and their meeting with all else that uses a segment's file.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::node::{DATA, Node, append, buffering, config, dir, roomy, values};
use crate::disk::{Disk, DiskFile, SimDisk, SimFault};
use crate::segment::log_file_name;
use crate::{
    FlushPolicy, History, Journal, Log, LogConfig, LogEnv, LogSlice, ReadLimit, SliceBytes,
};

/// A node whose logs have four acknowledged records. The last one is in the write buffer.
fn with_buffers(count: usize) -> (SimDisk, Node, Vec<Arc<Log>>) {
    let disk = SimDisk::new();
    let node = Node::start(&disk, buffering(&roomy())).unwrap();
    let logs = node.enrolled(count);
    node.append_to_all(&logs, b"third");
    node.append_to_all(&logs, &[4; 1_000]);
    assert!(node.journal.figures().buffer_bytes > 0);
    (disk, node, logs)
}

fn file_bytes(disk: &SimDisk) -> u64 {
    disk.content(&dir(0).join(log_file_name(0))).unwrap().len() as u64
}

fn stay_idle(node: &Node) {
    for _ in 0..2 {
        node.scheduler.advance(Duration::from_secs(1));
        node.scheduler.settle();
    }
}

/// The values that a node without write buffers finds in the first log.
fn found_on(disk: &SimDisk) -> Vec<Vec<u8>> {
    values(&Node::start(disk, roomy()).unwrap().open(0).unwrap())
}

fn used_bytes(disk: &SimDisk, folder: &Path) -> u64 {
    let entries = disk.list(folder).unwrap().into_iter();
    entries
        .map(|it| {
            if it.is_dir {
                used_bytes(disk, &folder.join(it.name))
            } else {
                it.len
            }
        })
        .sum()
}

/// The file and the position of a slice, and the end of it that is sent from memory.
fn split(slice: &LogSlice) -> (Arc<dyn DiskFile>, u64, Bytes) {
    let SliceBytes::File {
        file,
        position,
        len,
    } = &slice.bytes
    else {
        panic!("{slice:?}")
    };
    let (file, unwritten) = file
        .split_unwritten(*position, *len)
        .unwrap_or((file.clone(), Bytes::new()));
    (file, *position, unwritten)
}

fn limit(disk: &SimDisk, capacity_bytes: Option<u64>) {
    disk.set_fault(SimFault {
        capacity_bytes,
        ..SimFault::default()
    });
}

#[test]
fn an_append_changes_no_file_and_an_idle_log_has_no_buffer() {
    let (disk, node, logs) = with_buffers(1);
    let changes = disk.changes();
    append(&logs[0], b"fifth").unwrap();
    assert_eq!(disk.changes(), changes);
    node.scheduler.settle();
    assert!(file_bytes(&disk) < logs[0].size_bytes());
    assert_eq!(values(&logs[0]).len(), 5);
    assert_eq!(found_on(&disk.process_kill()), values(&logs[0]));
    stay_idle(&node);
    assert_eq!(file_bytes(&disk), logs[0].size_bytes());
    assert_eq!(node.journal.figures().buffer_bytes, 0);
}

#[test]
fn only_a_range_within_the_buffer_is_read_without_the_file() {
    let (_disk, node, logs) = with_buffers(1);
    let slice = logs[0].read_range(3, 1 << 20, ReadLimit::End).unwrap();
    let SliceBytes::File { file, position, .. } = &slice.bytes else {
        panic!("{slice:?}")
    };
    let mut copy = vec![0; slice.len()];
    assert!(file.read_unwritten(&mut copy, *position));
    assert_eq!(slice.to_bytes().unwrap(), copy);
    assert!(!file.read_unwritten(&mut copy, position + 1));
    assert!(!file.read_unwritten(&mut copy, 0));
    stay_idle(&node);
    assert!(!file.read_unwritten(&mut copy, *position));
}

#[test]
fn buffers_and_the_copies_of_fetches_stay_within_the_budget() {
    let (_disk, node, logs) = with_buffers(80);
    logs.iter()
        .for_each(|log| append(log, &[5; 1_000]).unwrap());
    node.scheduler.settle();
    let before = node.journal.figures().buffer_bytes;
    let read = |log: &Arc<Log>| log.read_range(0, 1 << 20, ReadLimit::End).unwrap();
    let slices: Vec<_> = logs.iter().cycle().take(800).map(read).collect();
    let held: Vec<_> = slices.iter().map(split).collect();
    assert!((250 << 10..=256 << 10).contains(&node.journal.figures().buffer_bytes));
    assert!(
        slices
            .iter()
            .all(|slice| slice.to_bytes().unwrap() == slices[0].to_bytes().unwrap())
    );
    drop(held);
    assert_eq!(node.journal.figures().buffer_bytes, before);
}

#[test]
pub(super) fn a_roll_and_a_large_append_drain_first() {
    for (segment_bytes, len) in [(6_000, 5_500), (1 << 20, 20_000)] {
        let (disk, node, logs) = with_buffers(1);
        logs[0]
            .set_config(LogConfig {
                segment_bytes,
                ..config()
            })
            .unwrap();
        let before = logs[0].size_bytes();
        append(&logs[0], &vec![5; len]).unwrap();
        assert!(file_bytes(&disk) >= before);
        node.scheduler.settle();
        assert_eq!(found_on(&disk.power_loss(0)).len(), 5);
    }
}

#[test]
pub(super) fn a_drain_without_space_keeps_buffer_and_entries() {
    let (disk, node, logs) = with_buffers(1);
    let expected = values(&logs[0]);
    limit(&disk, Some(0));
    stay_idle(&node);
    node.pass();
    assert!(logs[0].flush().unwrap_err().is_disk_full());
    assert!(append(&logs[0], b"refused").unwrap_err().is_disk_full());
    assert_eq!(values(&logs[0]), expected);
    assert_eq!(found_on(&disk.power_loss(0)), expected);
    limit(&disk, None);
    node.pass();
    assert_eq!(node.journal.figures().live_bytes, 0);
    assert_eq!(found_on(&disk.power_loss(0)), expected);
    node.append_to_all(&logs, b"accepted");
}

#[test]
fn drains_and_replays_on_a_full_disk_take_the_space_of_the_reserve() {
    let (disk, node, logs) = with_buffers(80);
    let killed = disk.process_kill();
    for disk in [&disk, &killed] {
        limit(disk, Some(used_bytes(disk, Path::new(DATA))));
    }
    for log in &logs {
        log.flush().unwrap();
        // Another program takes all space that becomes free.
        limit(&disk, Some(used_bytes(&disk, Path::new(DATA))));
    }
    assert_eq!(node.journal.figures().buffer_bytes, 0);
    let next = Node::start(&killed, roomy()).unwrap();
    for (index, log) in logs.iter().enumerate() {
        assert_eq!(values(&next.open(index).unwrap()), values(log));
    }
}

#[test]
fn a_nearly_full_disk_ends_buffering() {
    let (disk, _node, logs) = with_buffers(1);
    logs[0].save_space(true);
    append(&logs[0], b"fifth").unwrap();
    assert_eq!(file_bytes(&disk), logs[0].size_bytes());
}

#[test]
pub(super) fn a_record_that_is_buffered_during_a_truncation_does_not_return() {
    let (disk, node, logs) = with_buffers(1);
    node.append_to_all(&logs, b"fifth");
    let log = logs[0].clone();
    disk.before_next_sync(move || append(&log, b"late").unwrap());
    logs[0].truncate_to(4).unwrap();
    stay_idle(&node);
    assert_eq!(file_bytes(&disk), logs[0].size_bytes());
    assert_eq!(found_on(&disk.process_kill()).len(), 4);
}

#[test]
pub(super) fn no_drain_reaches_the_file_after_a_reset_or_the_end_of_the_log() {
    for is_reopened in [false, true] {
        let (disk, node, logs) = with_buffers(1);
        // A running sweep has the file.
        let swept = node.journal.core.buffers.files();
        let log = if is_reopened {
            logs[0].abandon();
            node.open(0).unwrap()
        } else {
            logs[0].clone()
        };
        log.reset_to(0).unwrap();
        stay_idle(&node);
        assert_eq!((swept.len(), file_bytes(&disk)), (1, 0));
    }
}

#[test]
pub(super) fn records_survive_a_kill_after_the_policy_has_changed_to_os() {
    let (disk, _node, logs) = with_buffers(1);
    append(&logs[0], b"fifth").unwrap();
    logs[0]
        .set_config(LogConfig {
            flush: FlushPolicy::Os,
            ..config()
        })
        .unwrap();
    assert_eq!(found_on(&disk.process_kill()).len(), 5);
    append(&logs[0], b"sixth").unwrap();
    assert_eq!(found_on(&disk.process_kill()).len(), 6);
}

/// Simulated files have no descriptors, so this uses real ones.
#[test]
pub(super) fn a_descriptor_has_all_bytes_of_its_range() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(&SimDisk::new(), roomy()).unwrap();
    let env = LogEnv {
        disk: LogEnv::real().disk,
        ..node.env.clone()
    };
    let (journal, _) = Journal::open(&env, data.path(), buffering(&roomy())).unwrap();
    let opened = journal.open_log(
        &data.path().join("t-0"),
        LogConfig::default(),
        &History::Unknown,
    );
    let logs = [opened.unwrap().0];
    (0..50).for_each(|value| node.append_to_all(&logs, &[value; 3_000]));
    // Ranges in the file, in both, and in the buffer.
    let mut kinds = [0; 3];
    for (offset, max_bytes) in (0..50).flat_map(|offset| [(offset, 0), (offset, 1 << 20)]) {
        let slice = logs[0]
            .read_range(offset, max_bytes, ReadLimit::Acknowledged)
            .unwrap();
        let bytes = slice.to_bytes().unwrap();
        assert_eq!(
            i64::from(bytes[bytes.len() - 2]),
            if max_bytes == 0 { offset } else { 49 }
        );
        let (file, position, unwritten) = split(&slice);
        let raw = std::fs::File::from(file.descriptor().unwrap().try_clone_to_owned().unwrap());
        let mut sent = vec![0; bytes.len() - unwritten.len()];
        raw.read_exact_at(&mut sent, position).unwrap();
        kinds[usize::from(!unwritten.is_empty()) + usize::from(sent.is_empty())] += 1;
        assert!([&sent[..], &unwritten].concat() == bytes, "offset {offset}");
    }
    assert!(!kinds.contains(&0), "{kinds:?}");
}
