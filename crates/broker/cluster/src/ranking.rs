//! Tells the partitions of this node which brokers may join an ISR, and how the controller's verdicts rank them.

use dlog_broker_node::partitions::Brokers;
use dlog_metadata::verdicts;
use dlog_replication::Rank;

use super::Cluster;

impl Cluster {
    /// Whether verdicts and demotions count under the current controller.
    pub fn are_verdicts_in_force(&self) -> bool {
        let controller = self.controller.leader().map(|leader| leader.node);
        verdicts::are_in_force(&self.image(), controller)
    }
}

impl Brokers for Cluster {
    fn can_join(&self, node: i32, registered: i64) -> bool {
        self.serves(node, registered)
    }

    fn rank(&self, node: i32) -> Option<Rank> {
        let rank = verdicts::rank(&self.image(), node)?;
        let counts = rank != Rank::Healthy && self.are_verdicts_in_force();
        Some(if counts { rank } else { Rank::Healthy })
    }
}
