//! The ISR as clients and operators see it.
//!
//! The stored ISR keeps a member that is down or lags, if it would otherwise fall below its minimum. Such a member still has
//! all committed records, so it may be elected. Kafka calls it an eligible leader replica (KIP-966), and does not count it as
//! in sync.

use crate::{NodeId, PartitionState};

/// The members of the stored ISR, divided by whether they keep up. Both lists have the order of the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedIsr {
    /// The members that run and keep up with the leader.
    pub in_sync: Vec<NodeId>,
    /// The members that are down or lag. No record is committed until they are back or replaced.
    pub eligible_leaders: Vec<NodeId>,
}

impl ReportedIsr {
    /// Divides the ISR of a partition. `lagging` are the followers that have lacked records for longer than
    /// `replica.lag.time.max.ms`.
    pub fn of(
        state: &PartitionState,
        is_there: impl Fn(NodeId) -> bool,
        lagging: &[NodeId],
    ) -> Self {
        let members = state
            .replicas
            .iter()
            .filter(|node| state.isr.contains(node));
        let (in_sync, eligible_leaders) =
            members.partition(|node| is_there(**node) && !lagging.contains(node));
        Self {
            in_sync,
            eligible_leaders,
        }
    }

    /// Whether fewer replicas are in sync than `acks=all` needs.
    pub fn is_below_minimum(&self, state: &PartitionState, min_insync: usize) -> bool {
        self.in_sync.len() < state.min_isr_size(min_insync)
    }

    /// Whether a replica is not in sync. Replicas that a reassignment adds do not count.
    pub fn is_under_replicated(&self, state: &PartitionState) -> bool {
        state.settled().any(|node| !self.in_sync.contains(&node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_down_or_lag_are_only_eligible_leaders() {
        let whole = PartitionState::new(vec![3, 1, 2]);
        let without_one = whole.without(1, 2, |_| true);
        let growing = PartitionState::new(vec![3, 2]).reassign(&[3, 2, 1], 2, |_| true);
        // The state, the nodes that are down, and those that lag; then the expected report.
        type Nodes = &'static [NodeId];
        let cases: [(_, Nodes, Nodes, Nodes, Nodes, _); 6] = [
            (&whole, &[], &[], &[3, 1, 2], &[], (false, false)),
            (&whole, &[1], &[], &[3, 2], &[1], (false, true)),
            (&without_one, &[1, 2], &[], &[3], &[2], (true, true)),
            (&without_one, &[], &[1, 2], &[3], &[2], (true, true)),
            (&without_one, &[2, 3], &[], &[], &[3, 2], (true, true)),
            (
                growing.as_ref().unwrap(),
                &[1],
                &[],
                &[3, 2],
                &[],
                (false, false),
            ),
        ];
        for (state, down, lagging, in_sync, eligible_leaders, problems) in cases {
            let isr = ReportedIsr::of(state, |node| !down.contains(&node), lagging);
            let found = (
                isr.is_below_minimum(state, 2),
                isr.is_under_replicated(state),
            );
            assert_eq!(
                (&*isr.in_sync, &*isr.eligible_leaders, found),
                (in_sync, eligible_leaders, problems),
                "down {down:?}, lagging {lagging:?}"
            );
        }
    }
}
