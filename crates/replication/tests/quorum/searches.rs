//! Exhaustive searches with small budgets. Each combines one kind of change with a fault.

use dlog_replication::quorum::CommitRule;

use super::explore::search;
use super::world::Defect::{self, *};
use super::world::Milestone::{self, *};
use super::world::Step::{self, *};
use super::world::{Budget, Scenario, Violation};
use super::{FIVE_REPLICAS, THREE_REPLICAS};

/// Asserts that all orders after `prefix` are safe, that they reach the `milestones`, and that each of the `defects` loses a record
/// in one of them.
#[track_caller]
fn assert_safe(scenario: &Scenario, prefix: &[Step], milestones: &[Milestone], defects: &[Defect]) {
    search(scenario, prefix, None)
        .unwrap()
        .assert_reached(milestones);
    for defect in defects {
        let found = search(scenario, prefix, Some(*defect)).err();
        assert_eq!(
            found.map(|it| it.violation),
            Some(Violation::LostRecord),
            "{defect:?}"
        );
    }
}

#[test]
fn an_election_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 2,
            fences: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [
        CommitByQuorum,
        CommitByStaleLeader,
        Truncation,
        TrailingVoter,
    ];
    assert_safe(
        &scenario,
        &[],
        &milestones,
        &[OneVoteSuffices, UnfencedVote],
    );
}

#[test]
fn two_elections_lose_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 3,
            fences: 2,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [
        Write(0),
        Write(0),
        Fence(0),
        Elect(0b110),
        Learn(1),
        Write(1),
    ];
    let milestones = [Truncation, LongerLogLoses, MemberLeft, MemberJoined];
    assert_safe(
        &scenario,
        &prefix,
        &milestones,
        &[OneVoteSuffices, LongestLogWins],
    );
}

#[test]
fn two_crashes_lose_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            crashes: 2,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [Write(0)];
    let milestones = [TrailingVoter, TimedElection];
    assert_safe(&scenario, &prefix, &milestones, &[]);
}

#[test]
fn a_lost_log_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            fences: 1,
            lost_logs: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [ElectionWithLostLog, LostLogRestored];
    assert_safe(&scenario, &[], &milestones, &[LostLogVotes]);
}

#[test]
fn a_damaged_log_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 2,
            damaged_logs: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [ShortenedVoter, UnreadableVoter];
    assert_safe(&scenario, &[], &milestones, &[CrashedVoterTrusted]);
}

#[test]
fn a_hand_over_with_a_lost_response_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            fences: 1,
            hand_overs: 1,
            lost_responses: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [Replicate(1), Prefer(1), Learn(0)];
    let milestones = [HandOver, OutdatedProposal];
    assert_safe(&scenario, &prefix, &milestones, &[ProposalForgotten]);
}

#[test]
fn a_hand_over_to_a_damaged_log_loses_nothing() {
    let scenario = Scenario {
        min_insync_values: &[3],
        budget: Budget {
            records: 1,
            hand_overs: 1,
            damaged_logs: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [HandOver, RefusedProposal];
    assert_safe(&scenario, &[], &milestones, &[RegistrationIgnored]);
}

#[test]
fn a_removal_from_the_isr_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            fences: 1,
            removals: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [Evict(2)];
    let milestones = [MemberLeft, MemberJoined];
    assert_safe(
        &scenario,
        &prefix,
        &milestones,
        &[ControllerShrinks, ProposalForgotten],
    );
}

#[test]
fn a_switch_to_commits_by_all_members_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            fences: 1,
            switches: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [ElectionWhileSwitching, SwitchEnded];
    assert_safe(&scenario, &[], &milestones, &[ImmediateSwitch]);
}

#[test]
fn a_switch_to_commits_by_quorum_loses_nothing() {
    let scenario = Scenario {
        rule: CommitRule::All,
        budget: Budget {
            records: 1,
            fences: 1,
            switches: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    assert_safe(&scenario, &[], &[CommitByQuorum, TrailingVoter], &[]);
}

#[test]
fn a_change_of_the_minimum_loses_nothing() {
    let scenario = Scenario {
        min_insync_values: &[2, 1, 3],
        budget: Budget {
            records: 1,
            fences: 1,
            min_insync_changes: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let milestones = [MinInsyncChanged, TrailingVoter];
    assert_safe(&scenario, &[], &milestones, &[]);
}

#[test]
fn a_deletion_after_an_election_loses_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 2,
            fences: 2,
            deletions: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [
        Write(0),
        Fence(0),
        Elect(0b110),
        Learn(1),
        Write(1),
        Replicate(2),
    ];
    let milestones = [EmptiedVoter];
    assert_safe(&scenario, &prefix, &milestones, &[UngatedDeletion]);
}

#[test]
fn a_reassignment_of_the_leader_loses_nothing() {
    let scenario = Scenario {
        nodes: 4,
        targets: &[&[3, 1, 2]],
        budget: Budget {
            records: 1,
            reassignments: 1,
            ..Budget::NONE
        },
        ..THREE_REPLICAS
    };
    let prefix = [Reassign(&[3, 1, 2])];
    let milestones = [MemberJoined, HandOver, ReplicaRemoved];
    assert_safe(&scenario, &prefix, &milestones, &[]);
}

#[test]
fn two_failed_nodes_of_five_lose_nothing() {
    let scenario = Scenario {
        budget: Budget {
            records: 1,
            crashes: 1,
            fences: 1,
            ..Budget::NONE
        },
        ..FIVE_REPLICAS
    };
    let prefix = [Write(0), Replicate(1), Replicate(2), Restart(0), Fence(1)];
    let milestones = [TrailingVoter, MemberLeft];
    assert_safe(&scenario, &prefix, &milestones, &[OneVoteSuffices]);
}
