//! Seeded random orders of single events, with budgets that are too large for a search.

use dlog_replication::NodeId;
use dlog_replication::quorum::CommitRule;

use super::explore::sample;
use super::world::Milestone::{self, *};
use super::world::{Budget, Scenario};
use super::{FIVE_REPLICAS, THREE_REPLICAS};

const ORDERS: u64 = 3_000;

/// With `min.insync.replicas=1`, the ISR can shrink to one member, whose disk must not fail.
const SOUND_DISKS: Budget = Budget {
    lost_logs: 0,
    damaged_logs: 0,
    ..Budget::LARGE
};

const TARGETS: &[&[NodeId]] = &[
    &[0, 1, 2],
    &[0, 1, 3],
    &[3, 1, 2],
    &[2, 3, 4],
    &[0, 1, 2, 3, 4],
    &[1, 2],
];

/// Runs the orders, and asserts that they reach each milestone that the scenario allows.
#[track_caller]
fn assert_safe(scenario: &Scenario) {
    let is_possible = |milestone: &Milestone| match milestone {
        ShortenedVoter | UnreadableVoter => scenario.budget.damaged_logs > 0,
        ElectionWithLostLog | LostLogRestored => scenario.budget.lost_logs > 0,
        EmptiedVoter => scenario.budget.deletions > 0,
        ReplicaRemoved => !scenario.targets.is_empty(),
        _ => true,
    };
    let expected: Vec<_> = Milestone::ALL.into_iter().filter(is_possible).collect();
    sample(scenario, 0..ORDERS)
        .unwrap()
        .assert_reached(&expected);
}

#[test]
fn three_replicas_survive_a_faulty_disk() {
    assert_safe(&Scenario {
        min_insync_values: &[2, 3],
        ..THREE_REPLICAS
    });
}

#[test]
fn three_replicas_with_a_slow_node_switch_to_commits_by_quorum() {
    assert_safe(&Scenario {
        rule: CommitRule::All,
        min_insync_values: &[1, 2, 3],
        slow_node: Some(1),
        budget: SOUND_DISKS,
        ..THREE_REPLICAS
    });
}

#[test]
fn five_replicas_survive_a_faulty_disk() {
    assert_safe(&Scenario {
        min_insync_values: &[2, 3, 4],
        ..FIVE_REPLICAS
    });
}

#[test]
fn five_replicas_with_a_slow_node_survive_extreme_minimums() {
    assert_safe(&Scenario {
        min_insync_values: &[3, 1, 5],
        slow_node: Some(1),
        budget: SOUND_DISKS,
        ..FIVE_REPLICAS
    });
}

#[test]
fn reassignments_survive_a_faulty_disk() {
    assert_safe(&Scenario {
        nodes: 5,
        min_insync_values: &[2, 3],
        targets: TARGETS,
        ..THREE_REPLICAS
    });
}

#[test]
fn reassignments_survive_extreme_minimums() {
    assert_safe(&Scenario {
        nodes: 5,
        min_insync_values: &[2, 1, 3],
        targets: TARGETS,
        budget: SOUND_DISKS,
        ..THREE_REPLICAS
    });
}
