//! The election of a leader among ISR members that may lack committed records.

use super::votes_needed;
use crate::election::{Ballot, Elected, Vote};
use crate::{NodeId, PartitionState, Rank};

/// What the controller knows about an ISR member in an election.
#[derive(Clone, Copy, Debug)]
pub struct VoterStatus {
    /// The rank of its node; `None` if that does not serve.
    pub rank: Option<Rank>,
    /// It has not crashed since it last caught up.
    pub is_verified: bool,
    /// It is known to have lost its log, so it has no vote.
    pub has_lost_log: bool,
    /// The controller wants it to leave the ISR.
    pub is_evicted: bool,
}

/// The conditions of an election.
#[derive(Clone, Copy, Debug)]
pub struct TallyRules {
    /// Records are flushed before they are acknowledged. Otherwise a power loss can shorten any number of logs.
    pub is_flushed: bool,
    /// The time limit for the additional vote that unverified voters need has passed.
    pub has_timed_out: bool,
    /// `unclean.leader.election.enable`: a leader may be elected although it can lack committed records.
    pub is_unclean_allowed: bool,
}

/// A member that has voted.
#[derive(Clone, Copy)]
struct Voter<'a> {
    node: NodeId,
    vote: &'a Vote,
    status: VoterStatus,
    /// Greater for a more complete log.
    completeness: (bool, Option<i32>, i64),
}

impl Voter<'_> {
    fn is_readable(&self) -> bool {
        self.vote.failing_high_watermark.is_none()
    }

    /// Lower for a better leader. A complete log truncates no write that is in progress.
    fn preference(&self) -> impl Ord + use<> {
        (
            !self.is_readable(),
            self.status.rank,
            self.status.is_evicted,
            std::cmp::Reverse(self.completeness),
        )
    }
}

/// Elects the leader of a partition that has none. `None` if more votes are needed.
///
/// A voter can lead if its log is at least as complete as those of enough voters, including itself: [`votes_needed`] verified
/// ones, or one more if one of them may have lost records unnoticed. The additional vote is waived after the time limit, or if
/// another member is known to be the faulty one.
pub fn tally<'a>(
    now: &PartitionState,
    rules: TallyRules,
    status: impl Fn(NodeId) -> VoterStatus,
    ballot: impl Fn(NodeId) -> Ballot<'a>,
) -> Option<Elected> {
    debug_assert_eq!(now.leader, None);
    let needed = votes_needed(now.isr.len());
    let (mut voters, mut missing) = (Vec::new(), Vec::new());
    let (mut has_faulty_member, mut best_awaited) = (false, None::<Rank>);
    for node in now
        .replicas
        .iter()
        .copied()
        .filter(|it| now.isr.contains(it))
    {
        let status = status(node);
        match ballot(node) {
            _ if status.has_lost_log => has_faulty_member = true,
            Ballot::Cast(vote) => voters.push(Voter {
                node,
                vote,
                status,
                completeness: (false, vote.last_epoch(), vote.end),
            }),
            Ballot::Abstained => {
                has_faulty_member = true;
                missing.push(node);
            }
            Ballot::Missing => {
                best_awaited = best_awaited.into_iter().chain(status.rank).min();
                missing.push(node);
            }
        }
    }
    // A log without records has no epoch. Its end was committed, because only committed records are deleted.
    let emptied = voters.iter().filter(|it| it.vote.epochs.is_empty());
    let committed = emptied.map(|it| it.vote.end).max();
    for voter in &mut voters {
        voter.completeness.0 = Some(voter.vote.end) >= committed;
    }

    let is_proven = |candidate: &&Voter<'_>| {
        let covered = || {
            let voters = voters.iter();
            voters.filter(|it| it.completeness <= candidate.completeness)
        };
        let has_faulty_voter = |it: &Voter<'_>| it.node != candidate.node && !it.is_readable();
        covered().filter(|it| it.status.is_verified).count() >= needed
            || covered().count() == now.isr.len()
            || (rules.is_flushed && covered().count() > needed)
            || (rules.is_flushed
                && voters.iter().any(has_faulty_voter)
                && covered().filter(|it| it.is_readable()).count() >= needed)
    };
    if let Some(winner) = voters
        .iter()
        .filter(is_proven)
        .min_by_key(|it| it.preference())
    {
        // A degraded or failing winner would be deposed again at once.
        let rank = winner.status.rank;
        let is_unfit = !winner.is_readable() || rank.is_some_and(Rank::is_degraded);
        let has_rival = best_awaited.is_some_and(|it| !winner.is_readable() || Some(it) < rank);
        if is_unfit && has_rival && !rules.has_timed_out {
            return None;
        }
        let unreadable = voters.iter().filter(|it| !it.is_readable());
        let missing = unreadable.map(|it| it.node).filter(|it| *it != winner.node);
        return Some(Elected {
            state: now.next().led_by(Some(winner.node)),
            missing: missing.collect(),
        });
    }

    let greatest = voters.iter().map(|it| it.completeness).max()?;
    let complete = voters.iter().filter(|it| it.completeness == greatest);
    let winner = complete.min_by_key(|it| it.preference())?;
    let mut state = now.next().led_by(Some(winner.node));
    let is_waived = rules.has_timed_out || (has_faulty_member && rules.is_flushed);
    if voters.len() >= needed && is_waived {
        return Some(Elected { state, missing });
    }
    if !rules.is_unclean_allowed || best_awaited.is_some() {
        return None;
    }
    if voters.len() < needed {
        // The other members may have committed records at the offsets that the winner will reuse.
        state.isr = [winner.node].into();
    }
    Some(Elected { state, missing })
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITING: TallyRules = TallyRules {
        is_flushed: true,
        has_timed_out: false,
        is_unclean_allowed: false,
    };
    const TIMED_OUT: TallyRules = TallyRules {
        has_timed_out: true,
        ..WAITING
    };
    const SOUND: VoterStatus = VoterStatus {
        rank: Some(Rank::Healthy),
        is_verified: true,
        has_lost_log: false,
        is_evicted: false,
    };
    const CRASHED: VoterStatus = VoterStatus {
        is_verified: false,
        ..SOUND
    };
    const LOST: VoterStatus = VoterStatus {
        has_lost_log: true,
        ..CRASHED
    };
    const SLOW: VoterStatus = VoterStatus {
        rank: Some(Rank::Slow),
        ..SOUND
    };
    const DOWN: Member = (
        VoterStatus {
            rank: None,
            ..SOUND
        },
        None,
    );

    /// A status, and the last epoch and end of the vote.
    type Member = (VoterStatus, Option<(i32, i64)>);

    fn elect(rules: TallyRules, members: &[Member]) -> Option<Elected> {
        let now = PartitionState {
            leader: None,
            ..PartitionState::new((0..).take(members.len()).collect())
        };
        let vote = |(epoch, end)| Vote {
            end,
            epochs: vec![(epoch, 0)],
            failing_high_watermark: None,
        };
        let votes: Vec<_> = members.iter().map(|it| it.1.map(vote)).collect();
        let ballot = |node| {
            let vote = votes[node as usize].as_ref();
            vote.map_or(Ballot::Missing, Ballot::Cast)
        };
        tally(&now, rules, |node| members[node as usize].0, ballot)
    }

    fn winner(rules: TallyRules, members: &[Member]) -> Option<NodeId> {
        elect(rules, members)?.state.leader
    }

    #[test]
    fn the_last_epoch_counts_before_the_end() {
        let members = [DOWN, (SOUND, Some((1, 90))), (SOUND, Some((2, 10)))];
        assert_eq!(winner(WAITING, &members), Some(2));
    }

    #[test]
    fn the_time_limit_waives_only_the_additional_vote() {
        let (longer, shorter) = (Some((1, 9)), Some((1, 5)));
        let two = [DOWN, (CRASHED, longer), (SOUND, shorter)];
        assert_eq!(winner(WAITING, &two), None);
        assert_eq!(elect(TIMED_OUT, &two).unwrap().missing, [0]);
        let three = [(CRASHED, shorter), (CRASHED, longer), (CRASHED, shorter)];
        assert_eq!(winner(WAITING, &three), Some(1));
        assert_eq!(winner(TIMED_OUT, &[DOWN, DOWN, (SOUND, longer)]), None);
        let two_of_five = [DOWN, DOWN, DOWN, (SOUND, longer), (SOUND, longer)];
        assert_eq!(winner(TIMED_OUT, &two_of_five), None);
    }

    #[test]
    fn a_lost_log_has_no_vote_and_needs_no_additional_one() {
        let vote = Some((1, 5));
        assert_eq!(
            winner(TIMED_OUT, &[DOWN, (LOST, vote), (SOUND, vote)]),
            None
        );
        let members = [(LOST, Some((9, 9))), (CRASHED, vote), (CRASHED, vote)];
        assert_eq!(winner(WAITING, &members), Some(1));
    }

    #[test]
    fn a_degraded_member_leads_only_if_no_other_can() {
        let (slow, sound) = ((SLOW, Some((1, 9))), (SOUND, Some((1, 5))));
        assert_eq!(winner(WAITING, &[slow, sound, sound]), Some(1));
        assert_eq!(winner(WAITING, &[slow, sound, (SOUND, None)]), None);
        assert_eq!(winner(WAITING, &[slow, sound, DOWN]), Some(0));
    }

    #[test]
    fn an_unclean_election_leaves_the_winner_alone_in_the_isr() {
        let unclean = TallyRules {
            is_unclean_allowed: true,
            ..WAITING
        };
        let sound = (SOUND, Some((1, 5)));
        assert_eq!(winner(unclean, &[DOWN, (SOUND, None), sound]), None);
        let elected = elect(unclean, &[DOWN, DOWN, sound]).unwrap();
        assert_eq!(
            (elected.state.isr, elected.missing),
            ([2].into(), vec![0, 1])
        );
    }
}
