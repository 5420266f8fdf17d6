//! The messages between nodes, besides those of Raft and Kafka: JSON after a byte that tells the kind. Progress reports
//! also have a binary form.
//!
//! *Nodes of older releases read and write these types during a rolling upgrade.* The documentation of `tests/messages`
//! says which changes they bear; its samples show what they read.

mod data_directory;
mod lagging;
pub mod mirror;
mod node_status;
mod queues;
pub(crate) mod quorum;
mod report;
pub mod uploads;
pub(crate) mod vitals;
pub mod votes;

use std::borrow::Cow;

use dlog_controller::VoterId;
use dlog_view::figures::Figures;
use dlog_view::questions::{ViewAnswer, ViewRequest};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::{Answer, Command};
pub use data_directory::{FolderAnswer, FolderQuestion};
pub use dlog_broker_node::partitions::Held;
pub use dlog_view::answers::{
    Ahead, Connected, ConnectedClient, Denial, DeniedRequests, Position, Times, ToleratedFailures,
};
pub use lagging::{Lagging, LaggingPartition};
pub use node_status::{FullDisk, Offline, OfflineReplica, Read, RecordRange, Sum};
pub use queues::WorkerReservation;
pub use queues::{QueuePosition, QueueStarts};
use quorum::Quorum;
pub use report::CONFIRM_REPORTS;
pub use report::REPORT;

/// The key of the API for operators. A mirror also uses it to ask the nodes of its source.
pub const OPERATOR_KEY: i16 = 10_000;

/// The progress report of a follower to a leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The follower.
    pub node: i32,
    /// The epoch of its registration.
    pub registered: i64,
    /// Its progress in each partition.
    pub held: Vec<Held>,
    /// Whether to answer its waiting fetch now, because it wants to fetch more than that.
    pub answer_now: bool,
}

/// The kind of a frame for Raft; the id of the voter's data folder follows, and the request.
pub const RAFT: u8 = b'R';
/// The kind of a frame with a [`PeerRequest`].
pub const REQUEST: u8 = b'J';

/// A request with its sender's cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope<'a, R> {
    /// The cluster of the asking node; `None` as long as it has none.
    #[serde(borrow)]
    pub cluster: Option<Cow<'a, str>>,
    /// The client's request that it is for; see [`dlog_broker_node::request_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<std::sync::Arc<str>>,
    pub request: R,
}

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerRequest {
    /// Identify the node.
    Hello,
    /// Admit a node to the cluster.
    Join(Joining),
    /// Compare the data folder of a node that starts with what the asked node knows of it.
    CompareFolder(FolderQuestion),
    /// Check whether a node still belongs to the cluster.
    IsMember(VoterId),
    /// Return the progress of the members of the metadata quorum.
    Quorum,
    /// Change the metadata.
    Submit(Command),
    /// Return the last committed entry of the metadata.
    ReadIndex,
    /// Answer when the asked node has applied this entry of the metadata.
    AwaitEntry(u64),
    /// Return the last metadata entry that the asked node has applied, so that a leader can confirm its epochs.
    AppliedEntry,
    /// Report the progress of a follower to its leader.
    Report(Report),
    /// Announce the lagging followers of a leader.
    Lagging(Lagging),
    /// Read records, and return their checksum.
    Read(RecordRange),
    /// Return the offsets ahead of these positions, in partitions that the asked node leads.
    Ahead(Vec<Position>),
    /// List the clients of the asked node.
    Clients,
    /// List the clients that the asked node has throttled recently.
    Throttled,
    /// List the unusable replicas of the asked node.
    Offline,
    /// List the requests that the asked node has denied.
    Denials,
    /// List the DENY that currently matches each of these requests.
    DenyRules,
    /// Return the groups of a console's session, by their digest.
    Profile(String),
    /// Return the counters and groups of the asked node, for the console.
    Figures,
    /// A question for one page of the console.
    View(ViewRequest),
    /// Copy the asked node's replica again, because it differs from that of the leader.
    #[serde(rename = "begin_anew")]
    ReplaceReplica {
        /// Id of the topic.
        topic: Uuid,
        /// Index in the topic.
        partition: i32,
    },
    /// A request about copies in object storage.
    Remote(uploads::RemoteRequest),
    /// A request about mirrors.
    Mirror(mirror::MirrorRequest),
    /// Take the report of a watchdog, and return that of the asked node.
    Vitals(Box<vitals::Vitals>),
    /// Write the dead letters of these share-partitions: group, topic and partition.
    ResumeLetters(Vec<(String, Uuid, i32)>),
    /// Keep these share-partitions loaded if they have unfinished records.
    MonitorQueues(Vec<QueuePosition>),
    /// Report the start offsets that the share coordinators of the asked node store.
    QueueStarts,
    /// List the members of this share group that could fetch records from the asked node.
    MembersWithRecords(std::sync::Arc<str>),
    /// Stop or resume deliveries to a member of a share group.
    ReserveWorker(WorkerReservation),
    /// Vote in the elections of these leaderless partitions.
    Votes(Vec<votes::PartitionEpoch>),
    /// Return sound batches from the start of the range, for the repair of a segment.
    Batches(RecordRange),
}

/// The identity of the node that answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Its data folder.
    pub directory_id: Uuid,
    /// Its cluster and its id there; `None` as long as it has none.
    pub member: Option<Member>,
    /// The address from which the question came: others reach the asking node there.
    pub you_are: String,
    /// Whether this process is registered and serves. Earlier releases do not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves: Option<bool>,
}

/// A node in its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The cluster.
    pub cluster_id: String,
    /// The node.
    pub node_id: i32,
    /// The controller, with its peer address, as far as the node knows.
    pub controller: Option<(i32, String)>,
    /// The nodes that vote, with their peer addresses. Empty from a node without metadata, and from earlier releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<(VoterId, String)>,
}

/// A node with an empty data folder that wants to take part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joining {
    /// The configured cluster id, if there is one.
    pub cluster_id: Option<String>,
    /// The configured node id, if there is one.
    pub node_id: Option<i32>,
    /// Its data folder.
    pub directory_id: Uuid,
    /// Its peer address.
    pub address: String,
    /// The newest version of the metadata's encoding that it reads.
    pub reads: u32,
}

/// The answer to a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerAnswer {
    /// The answer to `Hello`.
    Hello(Hello),
    /// The answer to `CompareFolder`.
    FolderCompared(FolderAnswer),
    /// The answer to `Quorum`.
    Quorum(Quorum),
    /// The node is a member with this id.
    Joined {
        /// The cluster.
        cluster_id: String,
        /// Its identity from now on.
        voter: VoterId,
        /// The cluster knows this node with another data folder.
        #[serde(default)]
        had_data: bool,
    },
    /// The command was carried out. A node that has the metadata up to this entry has the change.
    Done {
        /// The result of the command.
        answer: Answer,
        /// The entry.
        index: u64,
    },
    /// The request is refused, and a retry does not help.
    Refused {
        /// Kafka's error code.
        code: i16,
        /// The reason, and the way out.
        message: String,
    },
    /// The answer to `ReadIndex`. A node that has the metadata up to this entry has all earlier changes.
    ReadIndex(u64),
    /// The response to `AppliedEntry`, from a node that serves.
    AppliedEntry {
        /// The responding node.
        node: i32,
        /// Neither this process nor an earlier one of the node has acted on a later entry.
        index: u64,
    },
    /// The answer to `Read`.
    Read(Read),
    /// The answer to `Clients`.
    Clients(Connected),
    /// The response to `Throttled`.
    Throttled(dlog_view::throttled::Throttled),
    /// The answer to `Offline`.
    Offline(Offline),
    /// The answer to `Denials`.
    Denials(Vec<(Denial, Times)>),
    /// The answer to `DenyRules`.
    DenyRules(Vec<(Denial, dlog_security::acl::Acl)>),
    /// The answer to `Profile`.
    Profile(Option<dlog_security::Profile>),
    /// The answer to `Figures`; `None` from a node that is still starting.
    Figures(Option<Box<Figures>>),
    /// The answer to `View`.
    View(ViewAnswer),
    /// The answer to `Ahead`, in the same order; `None` where the asked node does not lead.
    Ahead(Vec<Option<Ahead>>),
    /// The answer to `Remote`.
    Remote(uploads::RemoteAnswer),
    /// The answer to `Mirror`.
    Mirror(mirror::MirrorAnswer),
    /// The answer to `Vitals`.
    Vitals(Box<vitals::Vitals>),
    /// The response to `QueueStarts`.
    QueueStarts(QueueStarts),
    /// The response to `MembersWithRecords`.
    MembersWithRecords(Vec<std::sync::Arc<str>>),
    /// The response to `ReserveWorker`: whether the member holds no record of the asked node, and will get none.
    WorkerIsFree(bool),
    /// The response to `Votes`.
    Votes(votes::NodeVotes),
    /// The response to `Batches`, in Base64. It is empty if the replica cannot supply the first batch.
    Batches(String),
    /// The request succeeded and has no result.
    #[serde(rename = "heard")]
    Ack,
    /// The asked node is not the controller. Names the controller, if that is known.
    NotController(Option<(i32, String)>),
    /// The request cannot be answered now, or its result is unknown.
    Unavailable(String),
}

/// The answer to a request of Raft for another node, or for another data folder of this one. Nodes compare its bytes,
/// so the text must stay the same in all releases.
pub fn not_addressed() -> Vec<u8> {
    dlog_controller::cannot_answer("this node is not who is asked")
}

#[cfg(test)]
mod tests {
    use dlog_messages::{check, check_with};

    use super::super::moves::Election;
    use super::super::plan::SecurityChange;
    use super::*;

    #[test]
    fn nodes_of_released_versions_read_these_messages_and_write_them() {
        check::<PeerRequest>("PeerRequest");
        check::<PeerAnswer>("PeerAnswer");
        check::<Command>("Command");
        check::<Answer>("Answer");
        check::<Election>("Election");
        check::<SecurityChange>("SecurityChange");
        check::<Read>("Read");
        check_with("PeerFrame", |text| {
            let asked: Envelope<'_, PeerRequest> = serde_json::from_str(text)?;
            serde_json::to_value(asked)
        });
    }
}
