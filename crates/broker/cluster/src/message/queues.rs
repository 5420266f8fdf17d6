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
