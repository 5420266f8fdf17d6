//! The clients that quotas have throttled recently.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change.

use serde::{Deserialize, Serialize};

/// A client that one quota has throttled on one node. Connections with the same user and client id count as one client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ThrottledClient {
    /// The node.
    pub node: i32,
    /// The name of the quota, such as `producer_byte_rate`.
    pub quota: String,
    /// The value of the quota when it last throttled the client.
    pub limit: f64,
    /// The user, unless the quota applies to an address.
    pub user: Option<String>,
    /// The beginning of the client id, unless the quota applies to an address.
    pub client_id: Option<String>,
    /// The IP address, if the quota applies to an address.
    pub address: Option<String>,
    /// Number of requests or connections that were delayed or rejected.
    pub requests: u64,
    /// The sum of their delays.
    pub delay_ms: u64,
    /// Time since the last of them.
    pub idle_ms: u64,
}

/// The throttled clients of one node, or of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Throttled {
    /// The clients. In the list of a cluster, the longest delay is first.
    pub clients: Vec<ThrottledClient>,
    /// Whether a node has throttled more clients than it remembers.
    pub has_more: bool,
    /// Nodes that are unreachable or run an earlier release.
    pub silent: Vec<i32>,
}
