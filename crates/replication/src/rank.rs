//! The preference among the nodes that serve: which member of an ISR leads, and which degraded members the ISR needs.
//!
//! *Ranks change no rule of commits, and only members of the ISR lead.* The controller evicts and the leader admits by the same
//! rule, `Rank::is_spare_beside`. So they agree as soon as they have the same metadata.

use std::cmp::Reverse;

use crate::{NodeId, PartitionState};

/// Number of members that stay when a slow one leaves. Speed alone does not justify a single copy.
const MIN_ISR_WITHOUT_SLOW: usize = 2;

/// How well a node works. A lower rank is better. Functions that return `Option<Rank>` return `None` for a node that does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// It has no known problem.
    Healthy,
    /// It is recovering or demoted. It stays in the ISRs.
    Standby,
    /// All its work ends, but late.
    Slow,
    /// A part of its work fails: its disk is full, or one of its links is cut.
    Impaired,
    /// It makes no progress.
    Stuck,
}

impl Rank {
    /// Whether the node belongs only in the ISRs that need it.
    pub fn is_degraded(self) -> bool {
        self >= Self::Slow
    }

    /// Whether an ISR does without a node of this rank. `others` are the ranks of its other working members. Enough of them must
    /// be at least as good, and one must be better.
    pub(crate) fn is_spare_beside(
        self,
        others: impl Iterator<Item = Self>,
        min_isr_size: usize,
    ) -> bool {
        if !self.is_degraded() {
            return false;
        }
        let needed = match self {
            Self::Slow => min_isr_size.max(MIN_ISR_WITHOUT_SLOW),
            _ => min_isr_size,
        };
        let (mut as_good, mut has_better) = (0, false);
        for other in others {
            as_good += usize::from(other <= self);
            has_better |= other < self;
        }
        has_better && as_good >= needed
    }
}

impl PartitionState {
    /// Whether a node serves, and no member of the ISR has a better rank.
    pub fn ranks_first(&self, node: NodeId, rank: impl Fn(NodeId) -> Option<Rank>) -> bool {
        let mut members = self.isr.iter().filter_map(|member| rank(*member));
        rank(node).is_some_and(|own| members.all(|other| own <= other))
    }

    /// Replaces a leader that serves with the first of the best members of the ISR, if that one is better.
    pub fn elect_best(&self, rank: impl Fn(NodeId) -> Option<Rank>) -> Self {
        if self.leader.and_then(&rank).is_none() {
            return self.clone();
        }
        self.elect(|node| self.ranks_first(node, &rank))
    }

    /// Removes the degraded followers that the ISR does not need and that `may_leave` accepts, the worst one first.
    pub fn without_spare(
        &self,
        min_insync: usize,
        rank: impl Fn(NodeId) -> Option<Rank>,
        may_leave: impl Fn(NodeId) -> bool,
    ) -> Self {
        let (mut next, min_isr_size) = (self.clone(), self.min_isr_size(min_insync));
        let mut followers: Vec<_> = self.isr.iter().copied().collect();
        followers.retain(|node| self.leader.is_some_and(|it| it != *node) && may_leave(*node));
        followers.sort_by_key(|node| Reverse(rank(*node)));
        for node in followers {
            let others = next.isr.iter().filter(|other| **other != node);
            let others = others.filter_map(|other| rank(*other));
            if rank(node).is_some_and(|own| own.is_spare_beside(others, min_isr_size)) {
                next.isr.remove(&node);
                next.partition_epoch = self.partition_epoch + 1;
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::Rank::{Healthy, Impaired, Slow, Standby, Stuck};
    use super::*;

    /// The leader and the ISR of a partition whose replicas 0, 1, … have these ranks. All were in sync, and 0 led.
    fn ranked(ranks: &[Rank], min_insync: usize) -> (NodeId, Vec<NodeId>) {
        let rank = |node: NodeId| Some(ranks[node as usize]);
        let led = PartitionState::new((0..).take(ranks.len()).collect()).elect_best(rank);
        let next = led.without_spare(min_insync, rank, |_| true);
        (next.leader.unwrap(), next.isr.into_iter().collect())
    }

    #[test]
    fn the_best_member_leads_and_degraded_members_stay_only_where_they_are_needed() {
        assert_eq!(ranked(&[Slow, Healthy, Healthy], 2), (1, vec![1, 2]));
        assert_eq!(ranked(&[Stuck, Healthy, Healthy], 3), (1, vec![0, 1, 2]));
        assert_eq!(ranked(&[Standby, Standby, Healthy], 1), (2, vec![0, 1, 2]));
        assert_eq!(ranked(&[Stuck, Slow, Standby], 2), (2, vec![1, 2]));
        assert_eq!(ranked(&[Slow, Healthy], 1), (1, vec![0, 1]));
        assert_eq!(ranked(&[Impaired, Healthy], 1), (1, vec![1]));
        assert_eq!(ranked(&[Stuck, Stuck], 1), (0, vec![0, 1]));
        assert_eq!(ranked(&[Stuck], 1), (0, vec![0]));
    }
}
