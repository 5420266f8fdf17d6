//! Elections after a crash, when one replica may have lost committed records without knowing it.
//!
//! An ISR member is *unverified* from an unclean stop until it wins a vote or its leader has
//! [verified](crate::Leadership::has_verified) it.
//!
//! Invariants:
//! - An unverified member never leads by appointment, and the ISR shrinks only while a verified member runs ([`restrict`]).
//! - A replica votes only after it has entered the leaderless epoch, so it no longer follows a deposed leader.
//! - A vote or verification counts only for the registration in which it was made.
//! - The winner has every committed record that any voter has ([`tally`]). A voter that cannot read its log is the one faulty
//!   replica, so the other members have its committed records.

use serde::{Deserialize, Serialize};

use crate::{NodeId, PartitionState};

/// What the controller knows about a replica when it changes a partition.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaStatus {
    /// The replica has not crashed since it last proved that it has all committed records.
    pub is_verified: bool,
    /// The metadata lists its node as serving.
    pub is_active: bool,
    /// Its node was found to be down or restarting, which the metadata may not show yet.
    pub has_stopped: bool,
    /// It can read its log and makes progress.
    pub can_lead: bool,
    /// Its log is lost or about to be deleted, so it must not stay in the ISR.
    pub has_lost_log: bool,
}

/// Restricts a `planned` change of a partition to what is safe with unverified replicas. The result replaces `planned`.
pub fn restrict(
    before: &PartitionState,
    planned: &PartitionState,
    min_insync: impl FnOnce() -> usize,
    status: impl Fn(NodeId) -> ReplicaStatus,
) -> PartitionState {
    let has_lost_member = before.isr.iter().any(|node| status(*node).has_lost_log);
    if !has_lost_member && leaves_only_unverified(before, planned, |it| status(it).is_verified) {
        return before.clone();
    }
    let mut next = planned.clone();
    let is_trusted = |node: &NodeId| {
        let it = status(*node);
        it.is_verified && !it.has_stopped && (it.is_active || planned.leader == Some(*node))
    };
    if !planned.isr.iter().any(is_trusted) {
        // The members that would leave may have the only complete logs.
        let stays =
            |node: &&NodeId| planned.replicas.contains(node) && !status(**node).has_lost_log;
        next.isr.extend(before.isr.iter().filter(stays));
    }
    if planned.leader.is_some_and(|node| !status(node).is_verified) {
        let mut candidates = before.leader.iter().chain(&planned.replicas).copied();
        next.leader = candidates
            .find(|node| next.isr.contains(node) && is_trusted(node) && status(*node).can_lead);
        next.leader_epoch = if next.leader == before.leader {
            before.leader_epoch
        } else {
            planned.leader_epoch.max(before.leader_epoch + 1)
        };
    }
    if before.leader.is_none() && next.leader.as_ref().is_some_and(is_trusted) {
        // Members that are down stayed for the election. Commits must not wait for them.
        let spare = next
            .isr
            .len()
            .saturating_sub(next.min_isr_size(min_insync()));
        let down = before.isr.iter().filter(|node| !status(**node).is_active);
        for node in down.filter(|node| next.leader != Some(**node)).take(spare) {
            next.isr.remove(node);
        }
    }
    if next != *planned {
        next.partition_epoch = before.partition_epoch;
        next.partition_epoch += i32::from(next != *before);
    }
    debug_assert!(next.leader.is_none_or(|node| status(node).is_verified));
    next
}

/// Whether a change deletes the replica of an ISR member, although all members that stay may lack committed records.
pub fn leaves_only_unverified(
    before: &PartitionState,
    planned: &PartitionState,
    is_verified: impl Fn(NodeId) -> bool,
) -> bool {
    before.isr.iter().any(|it| !planned.replicas.contains(it))
        && !planned.isr.is_empty()
        && !planned.isr.iter().any(|it| is_verified(*it))
}

/// The end of a replica's log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The end of the records that are as safe as the flush policy requires.
    pub end: i64,
    /// The newest leader epochs that contain records, each with its first offset, in ascending order.
    pub epochs: Vec<(i32, i64)>,
    /// The high watermark that the replica knows, if reads of its log keep failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_high_watermark: Option<i64>,
}

impl Vote {
    pub(crate) fn last_epoch(&self) -> Option<i32> {
        self.epochs.last().map(|(epoch, _)| *epoch)
    }

    /// Whether this replica cannot send its records to followers, and `other` is not known to lack committed ones.
    fn yields_to(&self, other: &Self) -> bool {
        let committed = self.failing_high_watermark;
        other.failing_high_watermark.is_none() && committed.is_some_and(|it| it <= other.end)
    }

    fn yields_to_any(&self, votes: &[(NodeId, &Self)]) -> bool {
        votes.iter().any(|(_, other)| self.yields_to(other))
    }

    /// Whether this log is longer than `other`, and has the same epoch at its end, as far as it has a record there.
    ///
    /// A log whose records are all deleted has no epoch to compare, so a log that still has a record there may have diverged.
    fn extends(&self, other: &Self) -> bool {
        let at_its_end = self.epochs.iter().rfind(|(_, start)| *start < other.end);
        self.end > other.end && at_its_end.is_none_or(|(own, _)| Some(*own) == other.last_epoch())
    }
}

/// The result of asking a replica for its vote.
#[derive(Clone, Copy, Debug)]
pub enum Ballot<'a> {
    /// The replica has voted.
    Cast(&'a Vote),
    /// The replica will not vote: its log is offline, or it is outside the ISR and has been down for long.
    Abstained,
    /// The replica has not responded.
    Missing,
}

/// The conditions of an election.
#[derive(Clone, Copy, Debug)]
pub struct ElectionRules {
    /// Records are flushed before they are acknowledged. Otherwise a power loss can shorten any number of logs.
    pub is_flushed: bool,
    /// The time limit for missing votes has passed.
    pub has_timed_out: bool,
}

/// The result of an election by votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Elected {
    /// The partition with its new leader.
    pub state: PartitionState,
    /// The replicas that did not vote or cannot read their logs, and may have committed records that the leader lacks.
    pub missing: Vec<NodeId>,
}

/// Elects the leader of a partition that has none. `None` if more votes are needed.
pub fn tally<'a>(
    now: &PartitionState,
    rules: ElectionRules,
    is_verified: impl Fn(NodeId) -> bool,
    ballot: impl Fn(NodeId) -> Ballot<'a>,
) -> Option<Elected> {
    debug_assert_eq!(now.leader, None);
    let (mut members, mut others, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for node in now.replicas.iter().copied() {
        let is_member = now.isr.contains(&node);
        match ballot(node) {
            Ballot::Cast(vote) if is_member => members.push((node, vote)),
            Ballot::Cast(vote) => others.push((node, vote)),
            Ballot::Missing if is_member || !now.adding.contains(&node) => missing.push(node),
            Ballot::Missing | Ballot::Abstained => {}
        }
    }
    let (mut leader, longest) = most_complete_readable(&members)?;
    let has_sound_voter = (rules.is_flushed && members.len() >= 2)
        || members.iter().any(|(node, _)| is_verified(*node));
    if has_sound_voter {
        missing.clear();
    } else if missing.is_empty() || rules.has_timed_out {
        leader = extension_of(longest, &others).unwrap_or(leader);
        missing.extend(
            now.isr
                .iter()
                .filter(|node| matches!(ballot(**node), Ballot::Abstained)),
        );
    } else {
        return None;
    }
    let failing = members.iter().filter(|(_, it)| it.yields_to_any(&members));
    missing.extend(failing.map(|(node, _)| *node));
    let mut state = now.next().led_by(Some(leader));
    state.isr.insert(leader);
    Some(Elected { state, missing })
}

/// As [`most_complete`], but a replica that cannot read its log wins only if no other has its committed records.
pub(crate) fn most_complete_readable<'a>(
    votes: &[(NodeId, &'a Vote)],
) -> Option<(NodeId, &'a Vote)> {
    let candidates = votes.iter().filter(|(_, it)| !it.yields_to_any(votes));
    most_complete(&Vec::from_iter(candidates.copied()))
}

/// The most complete of the replicas outside the ISR whose logs extend that of a member.
///
/// A newer epoch proves nothing outside the ISR: a later leader may have committed older records at the same offsets.
pub(crate) fn extension_of(member: &Vote, others: &[(NodeId, &Vote)]) -> Option<NodeId> {
    let longer = others
        .iter()
        .filter(|(_, it)| it.extends(member) && !it.yields_to(member));
    most_complete(&Vec::from_iter(longer.copied())).map(|(node, _)| node)
}

/// The first of the votes with the greatest last epoch and end.
fn most_complete<'a>(votes: &[(NodeId, &'a Vote)]) -> Option<(NodeId, &'a Vote)> {
    // A log without records has no epoch. Its end was committed, because only committed records are deleted.
    let emptied = votes.iter().filter(|(_, vote)| vote.epochs.is_empty());
    let committed = emptied.map(|(_, vote)| vote.end).max();
    let complete = votes.iter().filter(|(_, vote)| Some(vote.end) >= committed);
    complete
        .rev()
        .max_by_key(|(_, vote)| (vote.last_epoch(), vote.end))
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITING: ElectionRules = ElectionRules {
        is_flushed: true,
        has_timed_out: false,
    };
    const TIMED_OUT: ElectionRules = ElectionRules {
        has_timed_out: true,
        ..WAITING
    };

    fn vote(epochs: &[(i32, i64)], end: i64) -> Option<Vote> {
        let epochs = epochs.to_vec();
        Some(Vote {
            end,
            epochs,
            failing_high_watermark: None,
        })
    }

    fn failing(end: i64, high_watermark: i64) -> Option<Vote> {
        Some(Vote {
            failing_high_watermark: Some(high_watermark),
            ..vote(&[(0, 0)], end)?
        })
    }

    /// The winner and the missing voters of an election among the unverified nodes 0 to 2.
    fn elect(
        isr: &[NodeId],
        rules: ElectionRules,
        votes: &[Option<Vote>; 3],
    ) -> Option<(NodeId, Vec<NodeId>)> {
        let now = PartitionState {
            isr: isr.iter().copied().collect(),
            leader: None,
            ..PartitionState::new(vec![0, 1, 2])
        };
        let ballot = |node| {
            votes[node as usize]
                .as_ref()
                .map_or(Ballot::Missing, Ballot::Cast)
        };
        tally(&now, rules, |_| false, ballot).map(|it| (it.state.leader.unwrap(), it.missing))
    }

    #[test]
    fn two_members_decide_unless_the_topic_acknowledges_before_flushing() {
        let votes = [vote(&[(0, 0)], 5), vote(&[(0, 0)], 30), None];
        assert_eq!(elect(&[0, 1, 2], WAITING, &votes), Some((1, vec![])));
        let relaxed = ElectionRules {
            is_flushed: false,
            ..WAITING
        };
        assert_eq!(elect(&[0, 1, 2], relaxed, &votes), None);
    }

    #[test]
    fn a_timed_election_includes_replicas_outside_the_isr_but_needs_a_member() {
        let votes = [vote(&[(0, 0)], 5), vote(&[(0, 0), (1, 9)], 30), None];
        assert_eq!(elect(&[0, 2], WAITING, &votes), None);
        assert_eq!(elect(&[0, 2], TIMED_OUT, &votes), Some((1, vec![2])));
        assert_eq!(elect(&[2], TIMED_OUT, &votes), None);
    }

    #[test]
    fn a_diverged_replica_outside_the_isr_loses_despite_its_newer_epoch() {
        let votes = [vote(&[(1, 0)], 6), vote(&[(1, 0), (2, 5)], 9), None];
        assert_eq!(elect(&[0, 2], TIMED_OUT, &votes), Some((0, vec![2])));
    }

    #[test]
    fn a_member_that_cannot_read_its_log_wins_only_if_no_other_has_its_committed_records() {
        let elected = |votes| elect(&[0, 1, 2], WAITING, &votes);
        let sound = |end| vote(&[(0, 0)], end);
        assert_eq!(
            elected([failing(31, 30), sound(30), None]),
            Some((1, vec![0]))
        );
        assert_eq!(
            elected([failing(31, 30), sound(29), None]),
            Some((0, vec![]))
        );
        assert_eq!(
            elected([failing(31, 30), failing(30, 30), None]),
            Some((0, vec![]))
        );
        assert_eq!(
            elect(&[0], WAITING, &[failing(31, 30), sound(30), sound(30)]),
            Some((0, vec![]))
        );
    }

    #[test]
    fn a_move_does_not_delete_a_member_while_only_unverified_ones_stay() {
        let before = PartitionState::new(vec![0, 1]);
        let planned = before.reassign(&[1], 1, |_| true).unwrap();
        let restricted = |verified: &[NodeId], lost: Option<NodeId>| {
            let status = |node| ReplicaStatus {
                is_verified: verified.contains(&node),
                is_active: true,
                has_stopped: false,
                can_lead: true,
                has_lost_log: lost == Some(node),
            };
            restrict(&before, &planned, || 1, status)
        };
        assert_eq!(restricted(&[0], None), before);
        assert_eq!(restricted(&[0, 1], None), planned);
        assert_eq!(restricted(&[0], Some(0)).replicas, [1]);
    }

    #[test]
    fn an_emptied_log_wins_against_one_that_would_reuse_its_offsets() {
        for (end, winner) in [(100, 0), (120, 1)] {
            let votes = [vote(&[(5, 0)], 110), vote(&[], end), None];
            assert_eq!(elect(&[0, 1], WAITING, &votes), Some((winner, vec![])));
        }
    }
}
