//! The plan of failures: a pure function of the seed.
//!
//! *Failures come one after the other, and most leave a majority of the nodes. Sometimes a second failure begins during the
//! first, and then the cluster stops until one is over. Between failures the cluster has time to recover.*

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::faults::Fault;

/// Time without failures before each failure, in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 1_000..6_000;
/// How long a failure lasts, in milliseconds: some end before a timeout, others after all timeouts.
const LASTS_MS: [std::ops::Range<u64>; 3] = [50..500, 500..3_000, 3_000..14_000];
/// One in this many failures overlaps with a second one.
const DOUBLE: u32 = 6;
/// The faults of a node that keeps running. [`Failure::LinkLost`] is the cut link.
const FAULTS: [Fault; 8] = [
    Fault::WritesHang,
    Fault::SyncsHang,
    Fault::SlowSyncs(Duration::from_secs(2)),
    Fault::SlowSyncs(Duration::from_millis(100)),
    Fault::Frozen,
    Fault::Full,
    Fault::PeerPortDropped,
    Fault::Distant(Duration::from_millis(30)),
];

/// The failures that a machine can cause. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Kills and pauses.
    Signals,
    /// Lost packets.
    Packets,
    /// Each [`Fault`].
    Faults,
}

/// A failure of nodes, which are given by their places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// SIGKILL, and a start on the same folder when it is over.
    Killed(usize),
    /// All nodes are killed at once.
    AllKilled,
    /// SIGSTOP, and SIGCONT when it is over.
    Paused(usize),
    /// The machine loses power: its process is gone, and the machine does not answer either.
    PowerLoss(usize),
    /// All packets to and from the node are lost.
    Isolated(usize),
    /// All packets from the node are lost.
    SendsLost(usize),
    /// All packets to the node are lost.
    ReceivesLost(usize),
    /// Packets between two nodes are lost. All others reach both.
    LinkLost(usize, usize),
    /// The node runs with a fault.
    Sick(usize, Fault),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed(node) => write!(f, "node {node} is killed"),
            Self::AllKilled => write!(f, "all nodes are killed"),
            Self::Paused(node) => write!(f, "node {node} is paused"),
            Self::PowerLoss(node) => write!(f, "node {node} loses power"),
            Self::Isolated(node) => write!(f, "node {node} is cut off"),
            Self::SendsLost(node) => write!(f, "packets from node {node} are lost"),
            Self::ReceivesLost(node) => write!(f, "packets to node {node} are lost"),
            Self::LinkLost(a, b) => write!(f, "nodes {a} and {b} do not reach each other"),
            Self::Sick(node, fault) => write!(f, "on node {node}, {fault}"),
        }
    }
}

/// A failure with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedFailure {
    /// Its begin, relative to the begin of the run.
    pub begins: Duration,
    /// Its end.
    pub ends: Duration,
    /// What it is.
    pub failure: Failure,
}

/// Begin or end of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It begins.
    Begins(Failure),
    /// It is over.
    Ends(Failure),
}

/// Plans failures for a span of time.
pub fn plan(seed: u64, span: Duration, nodes: usize, level: Level) -> Vec<PlannedFailure> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut planned = Vec::new();
    let mut now = Duration::ZERO;
    loop {
        let begins = now + Duration::from_millis(random.random_range(QUIET_MS));
        let mut order: Vec<_> = (0..nodes).collect();
        order.shuffle(&mut random);
        let failure = choose(&mut random, &order, level);
        let ends = begins + lasts(&mut random);
        if ends > span {
            return planned;
        }
        planned.push(PlannedFailure {
            begins,
            ends,
            failure,
        });
        now = ends;
        let free = match failure {
            Failure::AllKilled => &[],
            Failure::LinkLost(..) => &order[2..],
            _ => &order[1..],
        };
        if !free.is_empty() && random.random_ratio(1, DOUBLE) {
            // It begins within the first one, and may outlast it.
            let failure = choose(&mut random, &free[..1], level);
            let begins = begins + (ends - begins).mul_f64(random.random());
            let ends = (begins + lasts(&mut random)).min(span);
            planned.push(PlannedFailure {
                begins,
                ends,
                failure,
            });
            now = now.max(ends);
        }
    }
}

fn lasts(random: &mut StdRng) -> Duration {
    let range = LASTS_MS[random.random_range(0..LASTS_MS.len())].clone();
    Duration::from_millis(random.random_range(range))
}

/// Chooses a failure for the first of these nodes, or for several if there are more.
fn choose(random: &mut StdRng, nodes: &[usize], level: Level) -> Failure {
    let node = nodes[0];
    let mut all = vec![
        Failure::Killed(node),
        Failure::Killed(node),
        Failure::Paused(node),
    ];
    if nodes.len() > 1 {
        all.push(Failure::AllKilled);
    }
    if level >= Level::Packets {
        all.extend([
            Failure::Isolated(node),
            Failure::PowerLoss(node),
            Failure::SendsLost(node),
            Failure::ReceivesLost(node),
        ]);
        all.extend(nodes.get(1).map(|other| Failure::LinkLost(node, *other)));
    }
    if level >= Level::Faults {
        all.extend(FAULTS.map(|fault| Failure::Sick(node, fault)));
    }
    all[random.random_range(0..all.len())]
}

/// All beginnings and ends in the order of their times.
pub fn changes(planned: &[PlannedFailure]) -> Vec<(Duration, Change)> {
    let mut changes: Vec<_> = planned
        .iter()
        .flat_map(|one| {
            [
                (one.begins, Change::Begins(one.failure)),
                (one.ends, Change::Ends(one.failure)),
            ]
        })
        .collect();
    changes.sort_by_key(|(time, _)| *time);
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_secs(300);

    fn nodes(failure: Failure) -> Vec<usize> {
        match failure {
            Failure::AllKilled => vec![0, 1, 2],
            Failure::LinkLost(a, b) => vec![a, b],
            Failure::Killed(node)
            | Failure::Paused(node)
            | Failure::Sick(node, _)
            | Failure::PowerLoss(node)
            | Failure::Isolated(node)
            | Failure::SendsLost(node)
            | Failure::ReceivesLost(node) => vec![node],
        }
    }

    #[test]
    fn troubles_are_repeatable_and_never_meet_on_a_node() {
        for seed in 0..300 {
            let planned = plan(seed, SPAN, 3, Level::Faults);
            assert_eq!(planned, plan(seed, SPAN, 3, Level::Faults));
            assert!(planned.len() > 10 && planned.iter().all(|one| one.ends <= SPAN));
            for (at, one) in planned.iter().enumerate() {
                for other in &planned[..at] {
                    let meet = one.begins < other.ends && other.begins < one.ends;
                    let same = nodes(one.failure)
                        .iter()
                        .any(|node| nodes(other.failure).contains(node));
                    assert!(!(meet && same), "seed {seed}: {one:?} and {other:?}");
                }
            }
        }
        assert_ne!(
            plan(1, SPAN, 3, Level::Faults),
            plan(2, SPAN, 3, Level::Faults)
        );
    }

    #[test]
    fn most_of_the_time_a_majority_is_there() {
        for seed in 0..100 {
            let planned = plan(seed, SPAN, 3, Level::Faults);
            let is_down = |at: Duration| {
                let now = planned
                    .iter()
                    .filter(|one| one.begins <= at && at < one.ends);
                now.flat_map(|one| nodes(one.failure)).count() > 1
            };
            let down = (0..3_000).filter(|tenth| is_down(Duration::from_millis(tenth * 100)));
            assert!(down.count() < 1_500, "seed {seed}");
        }
    }

    #[test]
    fn every_trouble_comes_and_none_of_the_network_where_there_is_none() {
        let kinds = |level| {
            let all = (0..50).flat_map(|seed| plan(seed, SPAN, 3, level));
            let mut kinds: Vec<_> = all.map(|s| std::mem::discriminant(&s.failure)).collect();
            let mut seen = Vec::new();
            kinds.retain(|kind| {
                !seen.contains(kind) && {
                    seen.push(*kind);
                    true
                }
            });
            kinds.len()
        };
        assert_eq!(
            [Level::Faults, Level::Packets, Level::Signals].map(kinds),
            [9, 8, 3]
        );
    }

    #[test]
    fn every_trouble_ends_after_it_began() {
        for seed in 0..100 {
            let mut open = Vec::new();
            for (_, change) in changes(&plan(seed, SPAN, 3, Level::Faults)) {
                match change {
                    Change::Begins(failure) => open.push(failure),
                    Change::Ends(failure) => {
                        let at = open.iter().position(|one| *one == failure);
                        open.remove(at.unwrap());
                    }
                }
            }
            assert_eq!(open, []);
        }
    }
}
