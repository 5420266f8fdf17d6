//! The progress of the members of the metadata quorum, as the controller reports it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The metadata quorum.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Quorum {
    /// The controller's node.
    pub leader: i32,
    /// The term in which it leads.
    pub term: u64,
    /// Number of committed entries.
    pub committed: i64,
    /// Its members.
    pub members: Vec<Member>,
}

/// A member of the quorum.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node.
    pub node: i32,
    /// Its data folder.
    pub directory: Uuid,
    /// Whether it votes.
    pub votes: bool,
    /// Number of entries that it has; -1 when that is not known.
    pub end: i64,
    /// How long ago it answered, in ms; `None` when it never did.
    pub answered_ms_ago: Option<i64>,
}
