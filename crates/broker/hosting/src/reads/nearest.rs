//! Chooses the replica that a client reads from: one in its own rack, if there is one (KIP-392). Traffic between zones costs
//! money and time.
//!
//! *A leader sends a client only to followers that are in sync and have what it asks for. A follower that is not in sync any
//! more refuses, so that the client goes back to the leader.*

use dlog_broker_node::partitions::{Brokers, ServedBy};
use dlog_replication::NodeId;

use super::request::Request;
use super::wanted::DEBUGGING_REPLICA;
use crate::state::HostState;

/// The replicas that a client can read from besides the leader.
#[derive(Debug, Default)]
pub struct Reader {
    /// The brokers that are nearer to it than this one, and not degraded.
    pub(super) nearer: Vec<NodeId>,
    /// The replicas that may serve it.
    pub(super) served_by: ServedBy,
}

impl Reader {
    pub fn of(state: &HostState, request: &Request) -> Self {
        if request.replica_id == DEBUGGING_REPLICA {
            return Self {
                nearer: Vec::new(),
                served_by: ServedBy::AnyReplica,
            };
        }
        let rack = &*request.rack;
        if rack.is_empty() || state.settings().clients.replica_selector_class.is_empty() {
            return Self::default();
        }
        let (image, own) = (state.image(), state.node_id());
        let is_in_rack = |node| {
            let broker = image.broker(node);
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        let nearer = match is_in_rack(own) {
            true => Vec::new(),
            false => {
                let others = image.brokers().map(|broker| broker.node_id);
                let there = others.filter(|node| is_in_rack(*node));
                let works = |node: &NodeId| {
                    state
                        .cluster
                        .rank(*node)
                        .is_some_and(|it| !it.is_degraded())
                };
                there.filter(works).collect()
            }
        };
        Self {
            nearer,
            served_by: ServedBy::InSyncFollower(own),
        }
    }

    /// Whether another broker is nearer to the client.
    pub fn has_nearer(&self) -> bool {
        !self.nearer.is_empty()
    }
}

/// Whether this node may send clients to a follower.
pub fn may_have_readers(state: &HostState, follower: NodeId) -> bool {
    !state.settings().clients.replica_selector_class.is_empty()
        && state
            .image()
            .broker(follower)
            .is_some_and(|it| it.rack.is_some())
}
