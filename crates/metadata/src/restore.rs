//! The source of a topic that is restored from object storage.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The source of a topic's records, and the replicas that its partitions get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The URL of the store. Each node opens it with its own options and keys.
    pub url: String,
    /// The id of the cluster that has the backup.
    pub cluster: String,
    /// The name of the backup or plan.
    pub backup: String,
    /// The id of the topic in it.
    pub topic: Uuid,
    /// Each partition ends before its first batch with a later timestamp, in Unix ms.
    pub until_ms: Option<i64>,
    /// Whether new records get offsets far above those that clients may have seen.
    pub leaves_gap: bool,
    /// The number of replicas; `None` for the default of the cluster.
    pub replicas: Option<u16>,
    /// The partitions are placed when so many nodes serve.
    pub nodes: u16,
}
