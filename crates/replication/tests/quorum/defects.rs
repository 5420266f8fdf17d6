//! For each rule, an order that is safe with the rule and loses a record without it. This shows that the checks detect losses.

use super::THREE_REPLICAS;
use super::explore::run;
use super::world::Step::{self, *};
use super::world::{Defect, Scenario, Violation};

#[track_caller]
fn assert_detected(defect: Defect, scenario: &Scenario, order: &[Step]) {
    assert_eq!(run(scenario, order, None).err(), None);
    let violation = run(scenario, order, Some(defect)).err();
    assert_eq!(violation, Some(Violation::LostRecord));
}

#[test]
fn an_election_needs_a_member_of_each_majority() {
    let order = [Write(0), Replicate(1), Fence(0), Elect(0b100)];
    assert_detected(Defect::OneVoteSuffices, &THREE_REPLICAS, &order);
}

#[test]
fn the_controller_must_not_appoint_a_leader() {
    let order = [Write(0), Replicate(2), Prefer(1), Learn(1)];
    assert_detected(Defect::ControllerAppoints, &THREE_REPLICAS, &order);
}

#[test]
fn the_controller_must_not_shrink_the_isr() {
    let order = [Write(0), Replicate(2), Fence(2), Fence(0), Learn(1)];
    assert_detected(Defect::ControllerShrinks, &THREE_REPLICAS, &order);
}

#[test]
fn a_member_that_has_lost_its_log_must_not_vote() {
    let order = [
        Write(0),
        Replicate(2),
        Fence(0),
        LoseLog(2),
        Restart(2),
        Elect(0b110),
    ];
    assert_detected(Defect::LostLogVotes, &THREE_REPLICAS, &order);
}

#[test]
fn a_voter_that_has_crashed_needs_an_additional_vote() {
    let order = [Write(0), Replicate(1), Shorten(0), Restart(0), Elect(0b101)];
    assert_detected(Defect::CrashedVoterTrusted, &THREE_REPLICAS, &order);
}

#[test]
fn a_switch_must_wait_for_all_members() {
    let order = [Write(0), Replicate(2), SwitchRule, Fence(0), Learn(1)];
    assert_detected(Defect::ImmediateSwitch, &THREE_REPLICAS, &order);
}

#[test]
fn votes_must_contain_the_last_epoch() {
    let order = [
        Write(0),
        Write(0),
        Fence(0),
        Elect(0b110),
        Learn(1),
        Write(1),
        Replicate(2),
        Admit(0),
        Fence(1),
        Elect(0b101),
    ];
    assert_detected(Defect::LongestLogWins, &THREE_REPLICAS, &order);
}

/// This is figure 8 of the Raft paper.
#[test]
fn a_majority_must_not_commit_a_record_of_an_earlier_epoch() {
    let order = [
        Write(0),
        Fence(0),
        Elect(0b110),
        Learn(1),
        Write(1),
        Admit(0),
        Fence(1),
        Elect(0b101),
        Learn(0),
        Replicate(2),
        Admit(1),
        Fence(0),
        Elect(0b110),
    ];
    assert_detected(Defect::MajorityCommitsEarlierEpoch, &THREE_REPLICAS, &order);
}

#[test]
fn a_deletion_must_wait_for_a_member_that_may_have_diverged() {
    let order = [
        Write(0),
        Fence(0),
        Elect(0b110),
        Learn(1),
        Write(1),
        Replicate(2),
        DeleteRecords(1),
        Replicate(2),
        Admit(0),
        Fence(1),
        Elect(0b101),
    ];
    assert_detected(Defect::UngatedDeletion, &THREE_REPLICAS, &order);
}

#[test]
fn a_replica_must_leave_its_epoch_before_it_votes() {
    let order = [Fence(0), Elect(0b110), Write(0), Replicate(2)];
    assert_detected(Defect::UnfencedVote, &THREE_REPLICAS, &order);
}

#[test]
fn commits_need_the_members_of_a_pending_proposal() {
    let order = [
        Evict(2),
        Replicate(1),
        Learn(0),
        DecideWithoutResponse(0),
        Fence(0),
        Write(0),
        Replicate(2),
    ];
    assert_detected(Defect::ProposalForgotten, &THREE_REPLICAS, &order);
}

#[test]
fn a_proposal_must_not_rely_on_an_earlier_registration() {
    let scenario = Scenario {
        min_insync_values: &[3],
        ..THREE_REPLICAS
    };
    let order = [
        Write(0),
        Replicate(1),
        Replicate(2),
        Prefer(1),
        Learn(0),
        Shorten(1),
        Restart(1),
        Decide(0),
    ];
    assert_detected(Defect::RegistrationIgnored, &scenario, &order);
}
