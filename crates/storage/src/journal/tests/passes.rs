//! The pace of passes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::node::{Node, PASS_INTERVAL, roomy, values};
use crate::Log;
use crate::disk::SimDisk;

const LOGS: usize = 12;

/// A node whose pass has taken its first step.
fn in_pass(disk: &SimDisk) -> (Node, Vec<Arc<Log>>) {
    let node = Node::start(disk, roomy()).unwrap();
    let logs = node.enrolled(LOGS);
    node.append_to_all(&logs, b"third");
    node.scheduler.advance(PASS_INTERVAL);
    node.scheduler.settle();
    assert!(node.is_in_pass(), "the pass has no pauses");
    (node, logs)
}

#[test]
fn other_background_work_delays_a_pass_but_not_beyond_half_of_its_interval() {
    let duration = |other_bytes| {
        let (node, _logs) = in_pass(&SimDisk::new());
        let (step, mut time) = (Duration::from_millis(1), Duration::ZERO);
        while node.is_in_pass() {
            node.env.flusher.pacer().spend(other_bytes);
            node.scheduler.advance(step);
            node.scheduler.settle();
            time += step;
        }
        assert_eq!(node.journal.figures().live_bytes, 0);
        time
    };
    let (alone, beside_others) = (duration(0), duration(1 << 30));
    assert!(alone * 10 < beside_others && beside_others <= PASS_INTERVAL / 2);
}

#[test]
fn a_paused_pass_never_lets_the_journal_fill_up() {
    let (node, logs) = in_pass(&SimDisk::new());
    // No time passes, so no pause ends.
    while node.journal.figures().written_bytes < 3 * roomy().max_bytes {
        node.append_to_all(&logs[..1], b"more");
    }
    assert_eq!(node.journal.figures().bypassed_flushes, 0);
}

#[test]
fn a_nearly_full_disk_ends_the_pauses() {
    let (node, _logs) = in_pass(&SimDisk::new());
    node.env.shared.saves_space.store(true, Ordering::Relaxed);
    node.scheduler.advance(node.env.flusher.pacer().pause());
    node.scheduler.settle();
    assert!(!node.is_in_pass());
}

#[test]
fn a_power_loss_or_a_stop_during_a_pass_loses_nothing() {
    for seed in 0..LOGS as u64 {
        let disk = SimDisk::new();
        let (node, logs) = in_pass(&disk);
        for _ in 0..seed {
            node.scheduler.advance(node.env.flusher.pacer().pause());
            node.scheduler.settle();
        }
        node.append_to_all(&logs, b"fourth");
        let crashed = disk.power_loss(seed);
        assert!(node.journal.close().unwrap());
        for disk in [crashed, disk.power_loss(seed)] {
            let node = Node::start(&disk, roomy()).unwrap();
            for index in 0..LOGS {
                assert_eq!(values(&node.open(index).unwrap()).len(), 4);
            }
        }
    }
}
