//! The metadata of the partition and its nodes.

use dlog_replication::quorum::{CommitRule, Requests};
use dlog_replication::{NodeId, PartitionState, Rank};

use super::Scenario;

const MAX_NODES: usize = 6;

/// The controller's knowledge of a node and its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Broker {
    pub registration: i64,
    pub is_active: bool,
    pub is_verified: bool,
    pub has_lost_log: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Metadata {
    pub state: PartitionState,
    pub rule: CommitRule,
    pub min_insync: usize,
    pub requests: Requests,
    brokers: [Broker; MAX_NODES],
}

impl Metadata {
    pub fn new(scenario: &Scenario) -> Self {
        let broker = Broker {
            registration: 0,
            is_active: true,
            is_verified: true,
            has_lost_log: false,
        };
        Self {
            state: PartitionState::new((0..scenario.replicas).collect()),
            rule: scenario.rule,
            min_insync: scenario.min_insync_values[0],
            requests: Requests::default(),
            brokers: [broker; MAX_NODES],
        }
    }

    pub fn broker(&self, node: NodeId) -> Broker {
        self.brokers[node as usize]
    }

    pub fn broker_mut(&mut self, node: NodeId) -> &mut Broker {
        &mut self.brokers[node as usize]
    }

    pub fn is_active(&self, node: NodeId) -> bool {
        self.broker(node).is_active
    }

    /// The registration of a node, if the node serves.
    pub fn registration(&self, node: NodeId) -> Option<i64> {
        self.is_active(node).then(|| self.broker(node).registration)
    }

    pub fn rank(&self, node: NodeId, slow_node: Option<NodeId>) -> Option<Rank> {
        let rank = if slow_node == Some(node) {
            Rank::Slow
        } else {
            Rank::Healthy
        };
        self.is_active(node).then_some(rank)
    }

    pub fn needs_votes(&self) -> bool {
        self.rule.needs_votes(&self.state)
    }

    /// The plan for a node that must neither lead nor stay in the ISR.
    pub fn plan_without(&self, node: NodeId) -> PartitionState {
        let can_lead = |other| self.is_active(other);
        self.state.without(node, self.min_insync, can_lead)
    }

    /// Clears the flags and requests that no longer matter.
    pub fn drop_obsolete_flags(&mut self) {
        let (needs_votes, state) = (self.needs_votes(), &self.state);
        for (node, broker) in (0..).zip(&mut self.brokers) {
            broker.is_verified |= !state.isr.contains(&node) || state.leader == Some(node);
            broker.has_lost_log &= needs_votes && !broker.is_verified;
        }
        let is_relevant = |node: &NodeId| needs_votes && state.isr.contains(node);
        self.requests.evicted.retain(is_relevant);
        self.requests.successor = self.requests.successor.filter(is_relevant);
    }
}
