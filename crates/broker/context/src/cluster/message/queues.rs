//! The messages about share groups.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Asks a node to stop or to resume deliveries to a member of a share group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerReservation {
    pub(crate) group: Arc<str>,
    pub(crate) member: Arc<str>,
    /// The node that sends the request.
    pub(crate) node: i32,
    pub(crate) is_reserved: bool,
}

/// The summary of the stored state of a share-partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuePosition {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Uuid,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) state_epoch: i32,
    /// Number of finished records after the start offset.
    pub(crate) finished: i32,
}
