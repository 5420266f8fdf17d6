//! The answers of nodes about a group.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A node's knowledge of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupReport {
    /// `None` unless the node coordinates the group.
    pub group: Option<CoordinatedGroup>,
    /// Its committed offsets. The start offsets of a share group are spread over all nodes.
    pub offsets: Vec<ReportedOffset>,
}

/// A group, as its coordinator knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CoordinatedGroup {
    /// Whether it is a share group.
    pub is_share: bool,
    /// Whether no rebalance is in progress.
    pub is_stable: bool,
    /// Its generation or epoch.
    pub epoch: i32,
    /// Its members.
    pub members: Vec<ReportedMember>,
    /// The age of each recent rebalance in ms, and the number of members afterwards. The oldest is first.
    pub rebalances: Vec<(i64, usize)>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReportedMember {
    /// Its member id.
    pub id: Arc<str>,
    /// Its client id and its address, as [`client_key`] returns them.
    pub client: (String, String),
    /// Its partitions, by topic.
    pub assigned: Vec<(Uuid, Vec<i32>)>,
}

/// The place of a group in a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReportedOffset {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The committed offset, or the start offset of a share group.
    pub offset: i64,
    /// Later records that members of a share group have finished.
    pub done: i64,
    /// The time of the commit by the coordinator's clock in Unix ms, and its age in ms.
    pub commit: Option<(i64, i64)>,
}

/// A connection that has fetched.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fetcher {
    /// Its client id and its address, as [`client_key`] returns them.
    pub client: (String, String),
    /// The time since its last fetch was answered.
    pub idle_ms: i64,
    /// The time since a quota last delayed it.
    pub throttled_ms: Option<i64>,
    /// For how long it has noted its positions.
    pub watched_ms: i64,
    /// The positions that it has noted.
    pub positions: Vec<FetchPosition>,
}

/// The last fetch of a connection from a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FetchPosition {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The offset that it asked for.
    pub offset: i64,
    /// The time since then.
    pub age_ms: i64,
}

/// The most frequent key in some records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySample {
    /// Number of records in the sample.
    pub records: usize,
    /// Number of records with the key. Null is no key.
    pub matches: usize,
    /// The key, if it is short text.
    pub key: Option<String>,
}

/// The form in which members and connections are compared. Connections remember only the first 200 characters of a client id.
pub fn client_key(client_id: &str, host: &str) -> (String, String) {
    (
        client_id.chars().take(200).collect(),
        host.trim_start_matches('/').to_owned(),
    )
}
