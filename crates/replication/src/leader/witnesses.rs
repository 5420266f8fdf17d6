//! The followers that must confirm a leader's epoch before a read may count as current.
//!
//! A follower *confirms* an epoch if, after the read has arrived, it knows of no later one. Once the [`Witnesses`] have confirmed,
//! no later leader can have committed a record before the read:
//!
//! | state of the leader | witnesses | reason |
//! |---|---|---|
//! | commits need all members | all members | The controller may appoint any of them, and shrink the ISR to that one. |
//! | commits need a quorum | a majority of the ISR | An election needs the vote of one member of each majority. |
//! | a proposal is pending | also those of the proposed ISR, and the successor | The controller may have accepted it. |
//! | the leader is the only member | all replicas | Only an unclean election can replace it, and that may choose any replica. |

use super::Leadership;
use crate::NodeId;
use crate::quorum::majority;

/// Groups of followers, each with the number of them that must confirm. The default needs nobody, as for a single replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Witnesses(Vec<(Vec<NodeId>, usize)>);

impl Witnesses {
    /// Whether enough followers have confirmed.
    pub fn have_confirmed(&self, has_confirmed: impl Fn(NodeId) -> bool) -> bool {
        self.0.iter().all(|(followers, needed)| {
            followers.iter().filter(|it| has_confirmed(**it)).count() >= *needed
        })
    }

    /// All followers whose confirmation can count. A follower may occur more than once.
    pub fn followers(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().flat_map(|(followers, _)| followers).copied()
    }

    /// Followers that are enough, those with the lowest `cost` from each group.
    pub fn cheapest<K: Ord>(&self, cost: impl Fn(NodeId) -> K) -> Vec<NodeId> {
        let mut chosen = Vec::new();
        for (followers, needed) in &self.0 {
            let mut followers = followers.clone();
            followers.sort_by_cached_key(|it| cost(*it));
            chosen.extend(followers.into_iter().take(*needed));
        }
        chosen
    }
}

impl Leadership {
    /// The followers that must confirm this epoch for a read that has already arrived.
    pub fn witnesses(&self) -> Witnesses {
        let group = |mut members: Vec<NodeId>, is_by_majority: bool| {
            let size = members.len();
            members.retain(|it| *it != self.node);
            let needed = if is_by_majority {
                majority(size) - 1
            } else {
                members.len()
            };
            (members, needed)
        };
        if self.state.isr.len() == 1 {
            return Witnesses(vec![group(self.state.replicas.clone(), false)]);
        }
        let isr = self.state.isr.iter().copied().collect();
        let proposed = self.proposed.iter().map(|it| it.members().collect());
        let isrs = std::iter::once(isr).chain(proposed);
        let isrs = isrs.map(|members| group(members, self.commits_by_quorum()));
        let successor = self.proposed_successor().map(|it| (vec![it], 1));
        Witnesses(isrs.chain(successor).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionState;
    use crate::quorum::{CommitRule, Requests};

    /// Node 1 leads five replicas, and the members have all records.
    fn leadership(isr: &[NodeId], rule: CommitRule, requests: Requests) -> Leadership {
        let state = PartitionState {
            isr: isr.iter().copied().collect(),
            ..PartitionState::new(vec![1, 2, 3, 4, 5])
        };
        let mut leads = Leadership::new(1, 0, state, 0, 0);
        leads.configure(rule, 1, requests);
        for node in isr {
            leads.reported(*node, 0, 0);
        }
        leads
    }

    fn is_enough(leads: &Leadership, confirmed: &[NodeId]) -> bool {
        leads
            .witnesses()
            .have_confirmed(|it| confirmed.contains(&it))
    }

    #[test]
    fn the_witnesses_include_a_voter_or_the_winner_of_every_election() {
        use CommitRule::{All, Quorum, Switching};
        let cases: [(_, &[NodeId], &[NodeId], &[NodeId]); 8] = [
            (All, &[1, 2, 3], &[2, 3], &[2, 4, 5]),
            (Switching, &[1, 2, 3], &[2, 3], &[2, 4, 5]),
            (Quorum, &[1, 2, 3], &[3], &[1, 4, 5]),
            (Quorum, &[1, 2], &[2], &[3, 4, 5]),
            (Quorum, &[1, 2, 3, 4], &[2, 4], &[2, 5]),
            (Quorum, &[1, 2, 3, 4, 5], &[4, 5], &[2]),
            (Quorum, &[1], &[2, 3, 4, 5], &[2, 3, 4]),
            (All, &[1], &[2, 3, 4, 5], &[2, 3, 4]),
        ];
        for (rule, isr, enough, too_few) in cases {
            let leads = leadership(isr, rule, Requests::default());
            assert!(is_enough(&leads, enough), "{rule:?} {isr:?}");
            assert!(!is_enough(&leads, too_few), "{rule:?} {isr:?}");
            let cheapest = leads.witnesses().cheapest(|it| !enough.contains(&it));
            assert_eq!(cheapest, enough, "{rule:?} {isr:?}");
        }
    }

    #[test]
    fn a_pending_proposal_adds_witnesses() {
        let evict = Requests {
            evicted: [3].into(),
            successor: None,
        };
        let hand_over = Requests {
            successor: Some(2),
            ..Requests::default()
        };
        for requests in [evict, hand_over] {
            let mut leads = leadership(&[1, 2, 3], CommitRule::Quorum, requests);
            assert!(is_enough(&leads, &[3]));
            assert!(leads.propose(i64::MIN, 1, |_, _| true).is_some());
            assert!(!is_enough(&leads, &[3]) && is_enough(&leads, &[2]));
        }
        let mut leads = leadership(&[1, 2], CommitRule::All, Requests::default());
        leads.reported(3, 0, 0);
        assert!(leads.propose(i64::MIN, 1, |_, _| true).is_some());
        assert!(!is_enough(&leads, &[2]) && is_enough(&leads, &[2, 3]));
    }
}
