//! Clusters whose clocks the tests set. The nodes exchange reports ten times per second.

use std::sync::Arc;

use proptest::prelude::*;

use super::rule::{Change, ClusterTime, Origins};
use super::*;

const TICK_MS: i64 = 100;
const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const MONTH_MS: i64 = 30 * DAY_MS;
/// 2026-01-01.
const BEGIN_MS: i64 = 1_767_225_600_000;

struct Node {
    time: ClusterTime,
    /// How wrong the wall clock is.
    ahead_ms: i64,
    started_ms: i64,
    is_connected: bool,
    origins: Option<Origins>,
    changes: Vec<Change>,
}

impl Node {
    fn start(id: usize, ahead_ms: i64, now_ms: i64) -> Self {
        Self {
            time: ClusterTime::new(id as i32),
            ahead_ms,
            started_ms: now_ms,
            is_connected: true,
            origins: None,
            changes: Vec::new(),
        }
    }
}

struct Cluster {
    /// The true time.
    now_ms: i64,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Nodes with new disks, and with clocks that are this far ahead.
    fn start(ahead_ms: &[i64]) -> Self {
        let nodes = ahead_ms.iter().enumerate();
        let mut cluster = Self {
            now_ms: BEGIN_MS,
            nodes: nodes
                .map(|(id, ms)| Node::start(id, *ms, BEGIN_MS))
                .collect(),
        };
        cluster.pass(1_000);
        cluster
    }

    fn pass(&mut self, ms: i64) {
        let ids: Vec<_> = (0..self.nodes.len() as i32).collect();
        for _ in 0..ms / TICK_MS {
            self.now_ms += TICK_MS;
            let now_ms = self.now_ms;
            let connected = (0..).zip(&self.nodes).filter(|(_, it)| it.is_connected);
            let reports = connected.map(|(id, node)| {
                let (wall_ms, known) = (
                    now_ms + node.ahead_ms,
                    node.time.known(now_ms - node.started_ms),
                );
                (id, ClockReport { wall_ms, known })
            });
            let reports: Vec<_> = reports.collect();
            for node in &mut self.nodes {
                let now = Reading {
                    wall_ms: now_ms + node.ahead_ms,
                    monotonic_ms: now_ms - node.started_ms,
                };
                node.time.set_nodes(&ids);
                for (id, report) in reports.iter().filter(|_| node.is_connected) {
                    node.time.receive(*id, *report, now.monotonic_ms);
                }
                node.origins = node.time.compare(now, &mut node.changes);
            }
        }
    }

    /// Stops these nodes for a while, and starts them with their disks.
    fn restart(&mut self, ids: &[usize], stopped_ms: i64) {
        for &id in ids {
            let old = &self.nodes[id];
            let saved = old.time.known(self.now_ms - old.started_ms);
            let mut new = Node::start(id, old.ahead_ms, self.now_ms + stopped_ms);
            saved
                .into_iter()
                .for_each(|saved| new.time.resume(saved, 0));
            new.is_connected = old.is_connected;
            self.nodes[id] = new;
        }
        self.now_ms += stopped_ms;
        self.pass(TICK_MS);
    }

    fn replace_disk(&mut self, id: usize, ahead_ms: i64) {
        self.nodes[id] = Node::start(id, ahead_ms, self.now_ms);
        self.pass(TICK_MS);
    }

    /// How far the times for timestamps and for deletion are ahead of the true time.
    fn errors(&self, id: usize) -> (i64, Option<i64>) {
        let (origins, true_ms) = (self.nodes[id].origins.unwrap(), self.nodes[id].started_ms);
        (
            origins.estimate_ms - true_ms,
            origins.expiry_ms.map(|ms| ms - true_ms),
        )
    }

    fn assert_all(&self, expected: (i64, Option<i64>)) {
        for id in 0..self.nodes.len() {
            assert_eq!(self.errors(id), expected, "node {id}");
        }
    }

    fn assert_named(&self, expected: WrongClock) {
        for node in &self.nodes {
            assert_eq!(node.time.wrong_clocks().collect::<Vec<_>>(), [expected]);
        }
    }
}

#[test]
fn a_wrong_clock_is_outvoted_and_named_once() {
    for ahead_ms in [MONTH_MS, -MONTH_MS, 11_000] {
        let mut cluster = Cluster::start(&[0, 0, 0]);
        cluster.replace_disk(2, ahead_ms);
        cluster.assert_all((0, Some(0)));
        assert_eq!(cluster.nodes[0].changes, [], "not at once");
        cluster.pass(MINUTE_MS);
        let wrong = WrongClock {
            node: 2,
            ahead_ms,
            is_outvoted: true,
        };
        cluster.assert_named(wrong);
        for ahead_ms in [9_000, 11_000, 0] {
            cluster.nodes[2].ahead_ms = ahead_ms;
            cluster.pass(5_000);
        }
        let expected = [Change::Wrong(wrong), Change::Corrected { node: 2 }];
        assert!(cluster.nodes.iter().all(|it| it.changes == expected));
    }
}

#[test]
fn the_time_follows_a_majority() {
    let mut cluster = Cluster::start(&[0, 0, 0]);
    for ahead_ms in [DAY_MS, -DAY_MS] {
        (cluster.nodes[0].ahead_ms, cluster.nodes[1].ahead_ms) = (ahead_ms, ahead_ms);
        cluster.pass(TICK_MS);
        cluster.assert_all((ahead_ms, Some(ahead_ms)));
    }
    Cluster::start(&[-MINUTE_MS, 7, MINUTE_MS]).assert_all((7, Some(7)));
}

#[test]
fn without_a_majority_the_time_advances_by_the_monotonic_clock() {
    for nodes in [2, 3] {
        for ahead_ms in [MONTH_MS, -MONTH_MS] {
            let mut cluster = Cluster::start(&vec![0; nodes]);
            cluster.nodes[0].is_connected = false;
            cluster.nodes[0].ahead_ms = ahead_ms;
            cluster.pass(MINUTE_MS);
            cluster.assert_all((0, Some(0)));
        }
    }
}

#[test]
fn old_reports_make_no_majority() {
    let mut cluster = Cluster::start(&[0, 0, MONTH_MS]);
    cluster.nodes[2].is_connected = false;
    cluster.pass(MINUTE_MS);
    cluster.nodes[1].ahead_ms = MONTH_MS;
    cluster.pass(MINUTE_MS);
    cluster.assert_all((0, Some(0)));
}

#[test]
fn a_new_disk_deletes_nothing_without_a_majority_and_stamps_by_its_peer() {
    for ahead_ms in [MONTH_MS, -MONTH_MS] {
        for nodes in [2, 3] {
            let mut cluster = Cluster::start(&vec![0; nodes]);
            cluster.nodes[2..]
                .iter_mut()
                .for_each(|it| it.is_connected = false);
            cluster.replace_disk(1, ahead_ms);
            cluster.pass(MINUTE_MS);
            assert_eq!(
                [cluster.errors(0), cluster.errors(1)],
                [(0, Some(0)), (0, None)]
            );
            cluster.nodes[1].ahead_ms = 0;
            cluster.pass(TICK_MS);
            cluster.assert_all((0, Some(0)));
        }
    }
}

#[test]
fn two_nodes_that_disagree_after_a_stop_expire_late_and_backdate_nothing() {
    for (ahead_ms, expiry_error_ms) in [(MONTH_MS, 0), (-MONTH_MS, -DAY_MS)] {
        let mut cluster = Cluster::start(&[0, 0]);
        cluster.nodes[1].ahead_ms = ahead_ms;
        cluster.restart(&[0, 1], DAY_MS);
        cluster.pass(MINUTE_MS);
        cluster.assert_all((0, Some(expiry_error_ms)));
        cluster.assert_named(WrongClock {
            node: 1,
            ahead_ms,
            is_outvoted: false,
        });
    }
}

#[test]
fn a_founder_loses_the_trust_in_its_clock_when_a_second_node_disagrees() {
    for (founder_ms, joiner_ms) in [(MONTH_MS, 0), (0, MONTH_MS), (0, -MONTH_MS), (MINUTE_MS, 0)] {
        let mut cluster = Cluster::start(&[founder_ms]);
        assert_eq!(cluster.nodes[0].origins, None);
        cluster
            .nodes
            .push(Node::start(1, joiner_ms, cluster.now_ms));
        cluster.pass(MINUTE_MS);
        let earlier_ms = founder_ms.min(joiner_ms);
        assert_eq!(cluster.errors(0), (founder_ms, Some(earlier_ms)));
        assert!(cluster.errors(1).1 <= Some(earlier_ms));
        cluster.nodes.push(Node::start(2, 0, cluster.now_ms));
        cluster.pass(TICK_MS);
        cluster.assert_all((0, Some(0)));
    }
}

#[test]
fn no_report_overflows() {
    let extremes = [i64::MIN, -1, 0, i64::MAX];
    for (own_ms, other_ms) in extremes
        .into_iter()
        .flat_map(|ms| extremes.map(|it| (ms, it)))
    {
        let clock = ClusterClock::new(0, Arc::new(move || own_ms), Threads::System);
        clock.compare(&[0, 1, 2]);
        for (node, basis) in [
            (1, Basis::Unconfirmed),
            (2, Basis::Saved),
            (3, Basis::Confirmed),
        ] {
            let (wall_ms, time_ms) = (other_ms, other_ms);
            let known = Some(KnownTime { basis, time_ms });
            clock.receive(node, ClockReport { wall_ms, known });
            clock.compare(&[0, 1, 2]);
            let times = clock.read();
            assert!(times.expiry_ms <= Some(times.now_ms));
            clock.own_error_ms();
        }
        let wrong = WrongClock {
            node: 1,
            ahead_ms: other_ms,
            is_outvoted: true,
        };
        assert!(wrong.to_string().starts_with("The clock of node 1"));
    }
}

#[test]
fn a_jump_is_ignored_before_the_next_comparison() {
    let wall_ms = Arc::new(AtomicI64::new(BEGIN_MS));
    let shown_ms = wall_ms.clone();
    let wall = Arc::new(move || shown_ms.load(Ordering::Relaxed));
    let clock = ClusterClock::new(0, wall, Threads::System);
    clock.compare(&[0, 1]);
    assert_eq!(clock.read().expiry_ms, None);
    clock.receive(1, clock.report());
    clock.compare(&[0, 1]);
    wall_ms.store(BEGIN_MS + MONTH_MS, Ordering::Relaxed);
    let times = clock.read();
    assert!(times.now_ms < BEGIN_MS + DAY_MS && times.expiry_ms.is_some());
    assert!(clock.own_error_ms() > MONTH_MS - DAY_MS);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Steps set a clock of the minority, restart a node, replace a disk, or cut a node off.
    #[test]
    fn a_minority_of_wrong_clocks_deletes_nothing_early(
        nodes in 2_usize..=6,
        steps in prop::collection::vec((0..4, 0_usize..6, -MONTH_MS..MONTH_MS, 1_i64..70), 1..40),
    ) {
        let mut cluster = Cluster::start(&vec![0; nodes]);
        for (kind, id, ms, ticks) in steps {
            let id = id % nodes;
            match kind {
                0 => cluster.nodes[id % (nodes / 2)].ahead_ms = ms,
                1 => cluster.restart(&[id], 0),
                2 => cluster.replace_disk(id, cluster.nodes[id].ahead_ms),
                _ => cluster.nodes[id].is_connected ^= true,
            }
            cluster.pass(ticks * TICK_MS);
            for id in 0..nodes {
                prop_assert!(cluster.errors(id).1 <= Some(0), "node {id}");
            }
        }
    }
}
