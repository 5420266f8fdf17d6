//! The messages with which a starting node compares its data directory with what other nodes know about it.

use dlog_broker_node::run_history::Runs;
use dlog_controller::VoterId;
use dlog_metadata::checksum::Checksum;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The question of a node that starts, about its data folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FolderQuestion {
    /// The node with its data folder.
    pub voter: VoterId,
    /// The last entry that is known there to be committed.
    pub committed: Option<u64>,
}

/// The facts that another node knows about the node that asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FolderAnswer {
    /// The node that answers.
    pub voter: VoterId,
    /// Whether it is the controller.
    pub leads: bool,
    /// Number of entries in its metadata log.
    pub end: u64,
    /// Number of entries that it knows to be committed.
    pub committed: u64,
    /// The run ids that its data folder knows.
    pub runs: Runs,
    /// The last registration of the node that asks: epoch, and id of the process. None when the node is a member with
    /// this data folder, and has registered only with an earlier one.
    pub registered: Option<(i64, Option<Uuid>)>,
    /// Whether the node that asks takes part in the quorum with this data folder.
    pub is_member: bool,
    /// Number of entries that the node that asks has confirmed to this controller.
    pub confirmed: Option<u64>,
    /// Checksum of the controller's metadata at the entry that the question names.
    pub checksum: Option<Checksum>,
    /// The last registrations of the voters with their current data folders. Earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub registrations: Vec<(VoterId, i64, Option<Uuid>)>,
}
