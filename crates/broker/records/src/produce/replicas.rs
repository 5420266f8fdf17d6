//! Whether a partition has enough replicas for a batch with `acks=all`.

use std::cell::RefCell;

use dlog_broker_cluster::Cluster;
use dlog_broker_node::partitions::Standing;
use dlog_replication::NodeId;
use kafka_protocol::ResponseError;

use super::BatchRefusal;

/// The nodes that serve, as one request sees them. Each node is looked up once.
pub(super) struct Liveness<'a> {
    cluster: &'a Cluster,
    own: NodeId,
    known: RefCell<Vec<(NodeId, bool)>>,
}

impl<'a> Liveness<'a> {
    pub(super) fn new(cluster: &'a Cluster, own: NodeId) -> Self {
        Self {
            cluster,
            own,
            known: RefCell::default(),
        }
    }

    /// Refuses a batch when too few of the in-sync replicas serve.
    pub(super) fn check_in_sync(&self, standing: &Standing) -> Result<(), BatchRefusal> {
        let is_there = |node| node == self.own || self.is_there(node);
        if standing.state.replicas.len() < 2 || standing.has_enough_in_sync(is_there) {
            return Ok(());
        }
        let message = format!(
            "fewer replicas are in sync than min.insync.replicas requires ({})",
            standing.min_insync.min(standing.state.replicas.len())
        );
        Err(BatchRefusal::new(ResponseError::NotEnoughReplicas, message))
    }

    fn is_there(&self, node: NodeId) -> bool {
        let mut known = self.known.borrow_mut();
        if let Some(&(_, is_there)) = known.iter().find(|(id, _)| *id == node) {
            return is_there;
        }
        let is_there = self.cluster.is_there(&self.cluster.image(), node);
        known.push((node, is_there));
        is_there
    }
}
