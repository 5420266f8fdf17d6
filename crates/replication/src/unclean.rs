//! The choice of a leader in an unclean election, which accepts the loss of the records that no running replica has.
//!
//! *It never discards a record that the most complete running ISR member has.*

use crate::election::{Ballot, Vote, extension_of, most_complete_readable};
use crate::{NodeId, PartitionState};

/// The reason why an unclean election has no winner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoWinner {
    /// No running replica can open its log.
    NoLog,
    /// This replica is running and may have the most complete log, but has not voted yet.
    AwaitsVote(NodeId),
}

/// Chooses the leader of a partition that has none. `ballot` is [`Ballot::Abstained`] for a replica that is down, and
/// [`Ballot::Missing`] only for one that is running.
///
/// The most complete ISR member wins. Another replica wins only if its log extends that one, or if no member has voted. A member
/// that `has_lost_log` counts as another replica. Among equal logs, the order of `now.replicas` decides.
///
/// # Errors
/// [`NoWinner`].
pub fn choose<'a>(
    now: &PartitionState,
    has_lost_log: impl Fn(NodeId) -> bool,
    ballot: impl Fn(NodeId) -> Ballot<'a>,
) -> Result<NodeId, NoWinner> {
    let mut votes: Vec<(NodeId, &Vote)> = Vec::new();
    for node in now.replicas.iter().copied() {
        match ballot(node) {
            Ballot::Cast(vote) => votes.push((node, vote)),
            Ballot::Abstained => {}
            Ballot::Missing => return Err(NoWinner::AwaitsVote(node)),
        }
    }
    let (members, others): (Vec<_>, Vec<_>) = votes
        .into_iter()
        .partition(|(node, _)| now.isr.contains(node) && !has_lost_log(*node));
    match most_complete_readable(&members) {
        Some((member, vote)) => Ok(extension_of(vote, &others).unwrap_or(member)),
        None => most_complete_readable(&others)
            .map(|(node, _)| node)
            .ok_or(NoWinner::NoLog),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The epochs and the end of a log; `None` for a replica that is down.
    type Log = Option<(&'static [(i32, i64)], i64)>;

    const fn log(end: i64) -> Log {
        Some((&[(1, 0)], end))
    }

    /// Has replaced the offsets from 5 on.
    const DIVERGED: Log = Some((&[(1, 0), (2, 5)], 20));
    const EMPTY: Log = Some((&[], 0));

    fn partition(isr: &[NodeId]) -> PartitionState {
        PartitionState {
            isr: isr.iter().copied().collect(),
            leader: None,
            ..PartitionState::new(vec![0, 1, 2])
        }
    }

    fn winner(isr: &[NodeId], lost: Option<NodeId>, logs: [Log; 3]) -> Result<NodeId, NoWinner> {
        let votes = logs.map(|log| {
            log.map(|(epochs, end)| Vote {
                end,
                epochs: epochs.to_vec(),
                failing_high_watermark: None,
            })
        });
        let ballot = |node| {
            let vote = votes[node as usize].as_ref();
            vote.map_or(Ballot::Abstained, Ballot::Cast)
        };
        choose(&partition(isr), |node| lost == Some(node), ballot)
    }

    #[test]
    fn the_most_complete_member_wins_unless_another_log_extends_its_own() {
        let cases: [(&[NodeId], _, _); 9] = [
            (&[0, 1, 2], [None, log(10), log(110)], 2),
            (&[0, 1, 2], [log(110), DIVERGED, None], 1),
            (&[0, 1, 2], [None, log(10), log(10)], 1),
            (&[0, 2], [None, log(10), log(110)], 2),
            (&[0, 2], [None, log(10), log(10)], 2),
            (&[0, 2], [None, log(110), log(10)], 1),
            (&[0, 2], [None, DIVERGED, log(10)], 2),
            (&[0], [None, log(10), log(110)], 2),
            (&[], [EMPTY, log(110), DIVERGED], 2),
        ];
        for (isr, logs, expected) in cases {
            assert_eq!(winner(isr, None, logs), Ok(expected), "{isr:?} {logs:?}");
        }
    }

    #[test]
    fn a_member_that_has_lost_its_log_counts_as_another_replica() {
        let all = [0, 1, 2];
        assert_eq!(winner(&all, Some(0), [DIVERGED, log(10), None]), Ok(1));
        assert_eq!(winner(&all, Some(0), [log(110), log(10), None]), Ok(0));
        assert_eq!(winner(&all, Some(0), [EMPTY, None, None]), Ok(0));
    }

    #[test]
    fn there_is_no_winner_without_a_log_or_while_a_running_replica_has_not_voted() {
        assert_eq!(winner(&[0], None, [None; 3]), Err(NoWinner::NoLog));
        let chosen = choose(&partition(&[0]), |_| false, |_| Ballot::Missing);
        assert_eq!(chosen, Err(NoWinner::AwaitsVote(0)));
    }
}
