//! The announcement in which a leader lists its lagging followers.

use dlog_replication::NodeId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The announcement of a leader: all its partitions with lagging members of the ISR. It replaces the previous one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lagging {
    /// The leader.
    pub leader: NodeId,
    /// The partitions.
    pub partitions: Vec<LaggingPartition>,
}

/// A partition with lagging members of the ISR.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LaggingPartition {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The epoch of the leader.
    pub leader_epoch: i32,
    /// The members that have lacked records for longer than `replica.lag.time.max.ms`.
    pub followers: Vec<NodeId>,
}
