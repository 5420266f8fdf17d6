//! The type parameters of Raft.
//!
//! Each term has at most one leader (`leader_id_std`). So a term and an index identify an entry, and the term alone is the
//! controller's epoch.

use std::fmt;

use dlog_metadata::MetadataRecord;
use openraft::BasicNode;
use openraft::impls::TokioRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::vote::leader_id_std;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The identity of a member of Raft: a node with one data folder.
///
/// The node id alone is not enough. A node that lost its disk and returns under its old node id has forgotten its votes and
/// the entries that it acknowledged. If it counted as the old voter, it could elect a leader that lacks committed entries.
/// An emptied data folder gets a new id, so a pair is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VoterId {
    /// Node id.
    pub node: i32,
    /// Id of the data folder.
    pub directory: Uuid,
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.directory)
    }
}

/// Records that are applied together: all or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The records, in order.
    pub records: Vec<MetadataRecord>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.records.len())
    }
}

/// The result of applying a change. It is the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All records were applied.
    Applied,
    /// No record was applied, because they contradict the state. The text is the reason.
    Refused(String),
}

openraft::declare_raft_types!(
    /// The type parameters of Raft.
    pub RaftTypes:
        D = Change,
        R = Outcome,
        NodeId = VoterId,
        Node = BasicNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        // In a simulation Raft's random timeouts must come from the seed.
        AsyncRuntime = DeterministicRng<TokioRuntime>,
);

/// A term and an index, which identify an entry.
pub type LogId = openraft::LogId<leader_id_std::CommittedLeaderId<u64>>;
/// The candidate that a voter has voted for, and the term.
pub type Vote = openraft::Vote<leader_id_std::LeaderId<u64, VoterId>>;
/// Voters and learners.
pub type Membership = openraft::Membership<VoterId, BasicNode>;
/// A [`Membership`] with the id of its entry.
pub type StoredMembership =
    openraft::StoredMembership<leader_id_std::CommittedLeaderId<u64>, Membership>;
/// The content of an entry.
pub type Payload = openraft::EntryPayload<Change, Membership>;
/// An entry of the log.
pub type Entry = openraft::Entry<leader_id_std::CommittedLeaderId<u64>, Payload>;
/// The last entry of a snapshot, and the membership at that entry.
pub type SnapshotMeta = openraft::SnapshotMeta<leader_id_std::CommittedLeaderId<u64>, Membership>;
