//! Fixed orders for situations that are too deep for a search, and rare in random orders.

use dlog_replication::quorum::CommitRule;

use super::THREE_REPLICAS;
use super::explore::run;
use super::world::Milestone::*;
use super::world::Scenario;
use super::world::Step::*;

/// The hand-over to node 2 holds back a commit. Node 3 joins at that time, which ends the hand-over.
#[test]
fn the_high_watermark_does_not_pass_a_joining_follower() {
    let scenario = Scenario {
        nodes: 4,
        targets: &[&[0, 1, 2, 3]],
        ..THREE_REPLICAS
    };
    let order = [
        Reassign(&[0, 1, 2, 3]),
        Write(0),
        Write(0),
        Write(0),
        Replicate(1),
        Prefer(2),
        Learn(0),
        Replicate(1),
        Replicate(2),
        Replicate(1),
        Replicate(3),
        Replicate(3),
        Decide(0),
        Fence(0),
        Elect(0b1100),
    ];
    run(&scenario, &order, None)
        .unwrap()
        .assert_reached(&[MemberJoined]);
}

/// Node 2 loses a record that it has reported, and rejoins the ISR before that report arrives.
#[test]
fn a_report_from_before_a_restart_commits_nothing() {
    let order = [
        Replicate(1),
        Write(0),
        Fetch(2),
        Flush(2),
        SendReport(2),
        Shorten(2),
        Restart(2),
        Learn(0),
        Decide(0),
        Learn(0),
        Fetch(2),
        SendReport(2),
        DeliverReport(2),
        Decide(0),
        Learn(0),
        DeliverOldReport(2),
        Fence(0),
        Elect(0b110),
    ];
    run(&THREE_REPLICAS, &order, None)
        .unwrap()
        .assert_reached(&[MemberJoined, ShortenedVoter]);
}

#[test]
fn a_switch_ends_although_the_response_is_lost() {
    let order = [
        SwitchRule,
        Learn(0),
        Replicate(1),
        Replicate(2),
        DecideWithoutResponse(0),
        Decide(0),
        Learn(0),
    ];
    run(&THREE_REPLICAS, &order, None)
        .unwrap()
        .assert_reached(&[SwitchEnded, OutdatedProposal]);
}

#[test]
fn a_reassignment_removes_the_leader_although_no_successor_was_running_at_its_start() {
    let scenario = Scenario {
        min_insync_values: &[3],
        ..THREE_REPLICAS
    };
    let order = [Fence(1), Fence(2), Reassign(&[1, 2])];
    run(&scenario, &order, None).unwrap();
}

/// The emptied log of node 2 has no epoch that shows that the longer log of node 0 has diverged. As a leader, node 0 would serve an
/// uncommitted record at a deleted offset.
#[test]
fn a_replica_outside_the_isr_cannot_refill_deleted_offsets() {
    let scenario = Scenario {
        rule: CommitRule::All,
        min_insync_values: &[1],
        ..THREE_REPLICAS
    };
    let order = [
        GiveUp(1),
        Write(0),
        Write(0),
        GiveUp(0),
        Learn(2),
        Write(2),
        DeleteRecords(2),
        Kill(2),
    ];
    run(&scenario, &order, None).unwrap();
}
