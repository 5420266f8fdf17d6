//! The messages between nodes about mirrors. They go only to nodes of a cluster whose nodes all know mirrors.

use std::collections::BTreeMap;

use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::mirror::{MirrorState, Source};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request about mirrors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorRequest {
    /// Connect to all brokers of a source.
    Try(Source),
    /// Report the progress of the mirror with this name.
    Report(String),
    /// Count the offsets of these topics that are beyond their retention.
    Expired(Vec<Uuid>),
    /// Stop appending in the cut-over with this id, in each of these partitions that has committed exactly this end.
    Seal(Uuid, Vec<(PartitionKey, i64)>),
    /// End the logs of these partitions, whose source is lost.
    Close(Vec<PartitionKey>),
    /// Copy the offsets of groups that the asked node coordinates.
    Commit(Vec<GroupOffsets>),
    /// List the copied offsets in the topics of the mirror with this name. Release 0.2.0 gives no answer, and deletes no offsets.
    Copied(String),
}

/// The answer to a [`MirrorRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorAnswer {
    /// To `Try`: the cluster id of the source, or the reason for a failure.
    Tried(Result<String, String>),
    /// To `Report`.
    Report(NodeReport),
    /// To `Expired`: each topic, with the count in the partitions that the node leads.
    Expired(Vec<(Uuid, i64)>),
    /// To `Seal` and `Close`: the partitions that are ready for producers, each with its leader epoch.
    Ready(Vec<(PartitionKey, i32)>),
    /// To `Commit`: the result for each group, in their order.
    Committed(Vec<Committed>),
    /// To `Copied`.
    Copied(CopiedOffsets),
}

/// The partitions in which groups have copied offsets, by group and topic.
pub type CopiedOffsets = BTreeMap<String, BTreeMap<Uuid, Vec<i32>>>;

/// Offsets of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group.
    pub group: String,
    /// Each partition with its offset and the text of the commit.
    pub offsets: Vec<(PartitionKey, i64, String)>,
    /// Whether these are the start offsets of a share group.
    pub is_share_group: bool,
    /// Whether the coordinator only compares the offsets.
    pub is_dry_run: bool,
    /// The partitions whose offsets the source has deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<PartitionKey>,
    /// Only topics in this state take the offsets, so a late request cannot undo the last copy of a cut-over. Release 0.2.0 sends none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MirrorState>,
}

/// The result for one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Committed {
    /// The group has the offsets.
    Done,
    /// It keeps a higher offset in at least one partition.
    Ahead,
    /// It has members here, so its offsets stay.
    Runs,
    /// Its coordinator has failed, for this reason.
    Failed(String),
    /// It keeps a lower offset of its own. Only a request with a state gets this result.
    Behind,
    /// It cannot get the offsets until an operator acts, for this reason. Only a request with a state gets this result.
    Refused(String),
}

/// The progress of one mirror on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// The partitions that the node leads.
    pub partitions: Vec<Progress>,
    /// The findings of the controller's node.
    pub findings: Option<Findings>,
}

/// The progress of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// The partition.
    pub key: PartitionKey,
    /// Its log start offset.
    pub start: i64,
    /// Its high watermark.
    pub committed: i64,
    /// Its log end offset.
    pub end: i64,
    /// The last high watermark that the source has sent to this node.
    pub source_end: Option<i64>,
    /// The log has all records that the source had at this time, Unix ms.
    pub complete_ms: Option<i64>,
    /// The time when the leader began to watch it, Unix ms.
    pub watched_ms: i64,
    /// The number of its open transactions.
    pub open_transactions: usize,
    /// Whether the leader knows that it must fetch no more.
    pub is_closing: bool,
    /// The reason why the last attempt to copy has failed.
    pub problem: Option<String>,
    /// The time when this node has last seen the high watermark of the source rise, Unix ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grown_ms: Option<i64>,
    /// The start and the end of the offsets among which the source has deleted records before this node copied them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<(i64, i64)>,
}

/// What the controller's node has found at the source.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    /// Topics and settings that are not mirrored: the name of each topic, with the reason.
    pub skipped: BTreeMap<String, String>,
    /// The reason why the last search for topics has failed.
    pub topics_error: Option<String>,
    /// The start of the last complete copy of group offsets, Unix ms.
    pub offsets_ms: Option<i64>,
    /// The number of groups in that copy.
    pub groups: usize,
    /// The reason why the last copy of group offsets has failed.
    pub offsets_error: Option<String>,
    /// The number of offsets that each topic has got at the source since its cut-over.
    pub late: BTreeMap<String, i64>,
}
