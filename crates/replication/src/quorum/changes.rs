//! The controller's part in changes of a partition that commits by quorum.

use std::collections::BTreeSet;

use super::{min_members, votes_needed};
use crate::{IsrChange, NodeId, PartitionState};

/// The changes that the controller has asked a leader to propose.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Requests {
    /// The members that should leave the ISR.
    pub evicted: BTreeSet<NodeId>,
    /// The member that should lead.
    pub successor: Option<NodeId>,
}

impl Requests {
    /// Whether nothing is requested.
    pub fn is_empty(&self) -> bool {
        self.evicted.is_empty() && self.successor.is_none()
    }
}

/// The ability of the current leader to hand over its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderCondition {
    /// It works, although it may be demoted or about to stop.
    Working,
    /// It runs, but its followers may be unable to catch up with it.
    Failing,
    /// It is down, has restarted, or cannot read its log.
    Down,
}

/// What the controller knows about an ISR member when it changes a partition.
#[derive(Clone, Copy, Debug)]
pub struct MemberStatus {
    /// Its node serves, and is not stuck.
    pub can_lead: bool,
    /// It has not crashed since it last caught up.
    pub is_verified: bool,
}

/// Splits a `planned` change into the state that is safe now and the requests to the leader. `pending` are the earlier requests.
pub fn defer(
    before: &PartitionState,
    planned: &PartitionState,
    pending: &Requests,
    condition: LeaderCondition,
    status: impl Fn(NodeId) -> MemberStatus,
) -> (PartitionState, Requests) {
    let mut next = keep_members(before, planned);
    let mut requests = pending.clone();
    requests.evicted.extend(before.isr.difference(&planned.isr));

    let others = || {
        let members = next.replicas.iter().filter(|it| next.isr.contains(it));
        let others = members.filter(|it| before.leader != Some(**it));
        others.copied().filter(|it| status(*it).can_lead)
    };
    let is_replaced = planned.leader != before.leader;
    let has_voters =
        || others().filter(|it| status(*it).is_verified).count() >= votes_needed(next.isr.len());
    let leader = before.leader.filter(|_| match condition {
        LeaderCondition::Working => true,
        LeaderCondition::Failing => !(is_replaced && has_voters()),
        LeaderCondition::Down => false,
    });
    let is_candidate =
        |node: &NodeId| !requests.evicted.contains(node) && others().any(|other| other == *node);
    let wanted = if is_replaced {
        let mut candidates = planned.leader.into_iter().chain(others());
        candidates.find(is_candidate)
    } else {
        pending.successor.filter(is_candidate)
    };
    requests.successor = leader.and(wanted);

    // A new epoch discards the reports of followers. It is needless if the replicas that it was planned for have to stay.
    let has_dropped_replica = before.replicas.iter().any(|it| !next.replicas.contains(it));
    let keeps_planned_epoch = planned.leader_epoch > before.leader_epoch
        && (has_dropped_replica || (!is_replaced && next.replicas == planned.replicas));
    let has_new_epoch = leader != before.leader || (leader.is_some() && keeps_planned_epoch);
    next.leader = leader;
    next.leader_epoch = before.leader_epoch + i32::from(has_new_epoch);
    if has_new_epoch && !is_replaced {
        next.leader_epoch = next.leader_epoch.max(planned.leader_epoch);
    }
    // The leader reads its requests when the partition changes.
    next.partition_epoch = before.partition_epoch;
    next.partition_epoch += i32::from(next != *before || requests != *pending);
    (next, requests)
}

/// The planned state with the ISR of `before`. A reassignment that would delete the replica of a member stays unfinished.
fn keep_members(before: &PartitionState, planned: &PartitionState) -> PartitionState {
    let mut next = PartitionState {
        isr: before.isr.clone(),
        ..planned.clone()
    };
    let is_kept = |it: &&NodeId| before.isr.contains(it) && !planned.replicas.contains(it);
    let kept: Vec<NodeId> = before.replicas.iter().filter(is_kept).copied().collect();
    if !kept.is_empty() {
        next.replicas.extend(&kept);
        next.removing.extend(&kept);
        let was_adding = |it: &&NodeId| before.adding.contains(it) && !planned.adding.contains(it);
        next.adding.extend(next.replicas.iter().filter(was_adding));
    }
    next
}

/// The state after the controller has decided on the proposal of a leader. `None` if the proposal is outdated. `registration`
/// returns the epoch of a node's last registration, if the node serves.
///
/// The flag says whether the proposal was accepted. Each decision raises the partition epoch, so no delayed copy passes later.
pub fn accept(
    now: &PartitionState,
    (proposer, change, successor): (NodeId, &IsrChange, Option<NodeId>),
    min_insync: usize,
    registration: impl Fn(NodeId) -> Option<i64>,
) -> Option<(PartitionState, bool)> {
    if now.leader != Some(proposer)
        || (now.leader_epoch, now.partition_epoch) != (change.leader_epoch, change.partition_epoch)
    {
        return None;
    }
    // The leader has relied on the reports of the members whose registration it names. A restart may have shortened their logs.
    let is_current = |(node, named): &(NodeId, i64)| {
        let is_relied_on = *named >= 0 || !now.isr.contains(node) || successor == Some(*node);
        *node == proposer || !is_relied_on || registration(*node) == Some(*named)
    };
    let mut next = now.next();
    let isr: BTreeSet<NodeId> = change.members().collect();
    let is_valid = change.isr.iter().all(is_current)
        && isr.len() >= min_members(now, min_insync).min(now.isr.len())
        && successor.is_none_or(|node| isr.contains(&node));
    if is_valid {
        next.isr = isr;
        if successor.is_some() {
            next = next.led_by(successor);
        }
    }
    Some((next, is_valid))
}

/// Plans the changes that remain after an election or an accepted proposal: the requests, the removal of members that are down,
/// and the end of a reassignment. The result must be restricted like any other plan.
pub fn resume(
    state: &PartitionState,
    pending: &Requests,
    min_insync: usize,
    is_active: impl Fn(NodeId) -> bool,
) -> PartitionState {
    let stays = |node: NodeId| is_active(node) && !pending.evicted.contains(&node);
    let mut next = state.clone();
    let successor = pending.successor.filter(|it| stays(*it));
    if let Some(node) = successor.filter(|it| state.isr.contains(it)) {
        next = next.elect(|other| other == node);
    }
    let mut leaving: Vec<NodeId> = state.isr.iter().copied().filter(|it| !stays(*it)).collect();
    // The ISR may be too small for all of them to leave.
    leaving.sort_by_key(|node| is_active(*node));
    for node in leaving {
        let without = next.without(node, min_insync, stays);
        if without.leader.is_some() {
            next = without;
        }
    }
    next.finish_reassignment(min_insync, is_active)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOUND: MemberStatus = MemberStatus {
        can_lead: true,
        is_verified: true,
    };

    fn deferred(
        before: &PartitionState,
        planned: &PartitionState,
        condition: LeaderCondition,
    ) -> (PartitionState, Requests) {
        defer(before, planned, &Requests::default(), condition, |_| SOUND)
    }

    #[test]
    fn only_a_leader_that_cannot_hand_over_is_deposed() {
        let before = PartitionState::new(vec![1, 2, 3]);
        let planned = before.without(1, 2, |_| true);
        for (condition, leader, successor) in [
            (LeaderCondition::Working, Some(1), Some(2)),
            (LeaderCondition::Failing, None, None),
            (LeaderCondition::Down, None, None),
        ] {
            let (next, requests) = deferred(&before, &planned, condition);
            assert_eq!((next.leader, requests.successor), (leader, successor));
            assert_eq!(next.leader_epoch, i32::from(leader.is_none()));
            assert_eq!((next.isr.len(), requests.evicted), (3, [1].into()));
        }
        let status = |node| MemberStatus {
            is_verified: node != 3,
            ..SOUND
        };
        let (none, failing) = (Requests::default(), LeaderCondition::Failing);
        let (next, requests) = defer(&before, &planned, &none, failing, status);
        assert_eq!((next.leader, requests.successor), (Some(1), Some(2)));
    }

    #[test]
    fn a_repeated_plan_changes_nothing() {
        let before = PartitionState::new(vec![1, 2, 3]);
        let working = LeaderCondition::Working;
        let (next, requests) = deferred(&before, &before.without(1, 2, |_| true), working);
        let planned = next.without(1, 2, |_| true);
        let again = defer(&next, &planned, &requests, working, |_| SOUND);
        assert_eq!(again, (next, requests));
    }

    #[test]
    fn a_reassignment_finishes_after_the_old_replica_has_left_the_isr() {
        let moving = PartitionState::new(vec![1, 2, 3]).reassign(&[1, 2, 4], 2, |_| true);
        let mut joined = moving.unwrap();
        joined.isr.insert(4);
        let planned = resume(&joined, &Requests::default(), 2, |_| true);
        let (mut next, requests) = deferred(&joined, &planned, LeaderCondition::Working);
        assert_eq!(next, joined.next());
        assert_eq!(requests.evicted, [3].into());

        next.isr.remove(&3);
        let planned = resume(&next, &requests, 2, |_| true);
        let (done, _) = deferred(&next, &planned, LeaderCondition::Working);
        assert_eq!((&done.replicas[..], done.leader_epoch), (&[1, 2, 4][..], 1));
    }

    #[test]
    fn a_proposal_that_relies_on_an_earlier_registration_is_refused() {
        let now = PartitionState::new(vec![1, 2, 3, 4]);
        for (named, is_accepted) in [(7, true), (-1, true), (6, false)] {
            let change = IsrChange {
                leader_epoch: 0,
                partition_epoch: 0,
                isr: vec![(1, 7), (2, 7), (3, named)],
            };
            let (next, accepted) = accept(&now, (1, &change, None), 2, |_| Some(7)).unwrap();
            assert_eq!((accepted, next.partition_epoch), (is_accepted, 1));
            assert_eq!(next.isr.len(), if is_accepted { 3 } else { 4 });
        }
    }
}
