//! A leader's belief that its epoch is still the current one, which other nodes must confirm before a read counts as current.

use dlog_replication::Witnesses;

use super::{Partition, PartitionKey};

/// The leader epoch in which a read was served.
#[derive(Clone, Debug)]
pub struct EpochClaim {
    pub partition: PartitionKey,
    pub leader_epoch: i32,
    pub witnesses: Witnesses,
}

impl Partition {
    /// The claim for a read that has already arrived, and found this node leading in `leader_epoch`.
    ///
    /// It has no witnesses if this node is the only replica. The same holds if the epoch has just ended, but the metadata of this
    /// node then disproves the claim.
    pub fn claim(&self, leader_epoch: i32) -> EpochClaim {
        let witnesses = self.with_leadership(|leads| leads.witnesses());
        EpochClaim {
            partition: self.key(),
            leader_epoch,
            witnesses: witnesses.unwrap_or_default(),
        }
    }
}
