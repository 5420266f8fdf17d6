//! The messages about share groups.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Asks a node to stop or to resume deliveries to a member of a share group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerReservation {
    pub group: Arc<str>,
    pub member: Arc<str>,
    /// The node that sends the request.
    pub node: i32,
    pub is_reserved: bool,
}

/// The summary of the stored state of a share-partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuePosition {
    pub group: Arc<str>,
    pub topic: Uuid,
    pub partition: i32,
    pub start_offset: i64,
    pub state_epoch: i32,
    /// Number of finished records after the start offset.
    pub finished: i32,
}

/// The start offsets that the share coordinators of one node store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueueStarts {
    /// The partitions of the state topic that the node has loaded.
    pub shards: Vec<i32>,
    /// By topic id and partition, the lowest start offset of all groups.
    pub offsets: Vec<((Uuid, i32), i64)>,
}
