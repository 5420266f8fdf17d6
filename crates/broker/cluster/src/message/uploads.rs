//! The messages between nodes about object storage. A node responds to an unknown one with `Unavailable`.

use std::ops::Range;

use dlog_objects::{Checked, Counts};
use dlog_remote::{Marks, PartitionCopy, PartitionId, TailEnd};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteRequest {
    /// Note how far a leader has copied its partitions, each with the leader's epoch.
    Marks(Vec<(PartitionId, i32, Marks)>),
    /// Hold commits back for the attempt with this id, and answer when the decided ones have their markers.
    Hold(Uuid),
    /// End that hold.
    Release(Uuid),
    /// Return the high watermarks of the led partitions: those of the coordinators' topics, or all others.
    Ends {
        /// Whether those of the coordinators are meant.
        of_coordinators: bool,
    },
    /// Copy partitions up to these ends, and return those that are done.
    Copies {
        /// The store of the asking node.
        url: String,
        /// The ends.
        ends: Vec<NotedEnd>,
    },
    /// Return the state of the copies.
    Status,
    /// Try the operations of the store.
    Check,
    /// Return the tail ends of the led partitions.
    TailEnds,
    /// Copy again what the store lacks of those of these partitions that the node leads.
    Repair(Vec<PartitionId>),
    /// Read the id of the store.
    StoreId,
    /// Describe the offloaded records of a partition that the node leads in this epoch.
    Offloaded(PartitionId, i32),
    /// Do the task of an operator in a tiered partition that the node leads.
    Mend(PartitionId, Mend),
    /// Return the sizes of the led partitions of the topic with this id.
    Sizes(Uuid),
}

/// The answer to a [`RemoteRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteAnswer {
    /// To `Marks` and `Repair`: whether all were taken. A new replica may not be open yet.
    Noted(bool),
    /// To `Hold` and `Release`: the partitions of the transaction log that have held, with their leader epochs.
    Held(Vec<(i32, i32)>),
    /// To `Ends`.
    Ends(Vec<NotedEnd>),
    /// To `Copies`, in the same order.
    Copies(Vec<CopyState>),
    /// To `Status`.
    Status(NodeCopies),
    /// To `Check`.
    Checked(Checked),
    /// To `TailEnds`.
    TailEnds(Vec<TailEnd>),
    /// To `StoreId`; the error has the reason why the node cannot read one.
    StoreId(Result<Uuid, String>),
    /// To `Offloaded`.
    Offloaded(Result<OffloadedState, String>),
    /// To `Mend`.
    Mended(Result<Mended, String>),
    /// To `Sizes`.
    Sizes(Vec<TieredPartition>),
}

/// The fields of a [`dlog_storage::OffloadedPrefix`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffloadedState {
    /// The log start and the local start.
    pub offsets: Range<i64>,
    /// No offloaded record has a larger timestamp, in Unix ms.
    pub max_timestamp_ms: i64,
    /// Whether the timestamps in the headers of these records are correct. Releases up to 0.4.0 do not send it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_checked: bool,
    /// The leader epochs, each with its first offset.
    pub epochs: Vec<(i32, i64)>,
    /// The producer snapshot, in base64.
    pub producers: String,
}

/// A task of an operator in a tiered partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mend {
    /// Find the lost and the held segments.
    Inspect,
    /// The same, and rebuild the manifest first if the partition has halted. Also read the segments whose records are still local.
    Repair,
    /// As `Repair`, and read all segments.
    RepairWithChecksums,
    /// Give up the records with these offsets, as far as they are still lost.
    ForgetLost(Vec<Range<i64>>),
    /// Give up the held segments with these offsets.
    ForgetHeld(Vec<Range<i64>>),
}

/// The state of a tiered partition after such a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mended {
    /// Whether its manifest was rebuilt.
    pub is_rebuilt: bool,
    /// The offloaded offsets whose objects are missing or damaged.
    pub lost: Vec<Range<i64>>,
    /// The offsets of the held segments that a restore of lost records reads now.
    pub held: Vec<Range<i64>>,
}

/// The places of the records of a partition, as its leader knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredPartition {
    /// Its index.
    pub partition: i32,
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The size of the leader's log.
    pub local_bytes: u64,
    /// The size of the offloaded records; `None` until the leader has read the manifest.
    pub offloaded_bytes: Option<u64>,
}

/// The figures of the tiered partitions that a node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredFigures {
    /// Size of the records that only the store has.
    pub offloaded_bytes: u64,
    /// Size of the segments that are objects of another cluster.
    pub borrowed_bytes: u64,
    /// Size of the local segments that are past the local retention.
    pub overdue_bytes: u64,
    /// Number of halted partitions.
    pub halted_partitions: usize,
    /// Number of segments with offloaded records that are missing or damaged.
    pub lost_segments: usize,
    /// Number of held segments.
    pub held_segments: usize,
}

/// The end of a partition in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotedEnd {
    /// The partition.
    pub id: PartitionId,
    /// Its high watermark.
    pub end: i64,
    /// The epoch of the leader that named it.
    pub leader_epoch: i32,
    /// The leader epoch of the last record.
    pub last_epoch: Option<i32>,
    /// Whether the backup's metadata says that the topic is uploaded. A leader with other metadata must not return an empty copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_required: bool,
}

/// The copy of a partition, for a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// The segments reach the end.
    Done(PartitionCopy),
    /// The leader is copying.
    Waits,
    /// The last attempt of the leader failed, for this reason.
    Fails(String),
    /// The asked node does not lead the partition, or does not upload it yet.
    NotLed,
    /// The state at that end is gone: compaction has passed it, or an unclean election has replaced records.
    Gone,
}

/// The state of the copies of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCopies {
    /// Its `dlog.remote.url`.
    pub url: Option<String>,
    /// Its `dlog.remote.options`.
    pub options: String,
    /// Number of partitions that it leads and copies.
    pub partitions: usize,
    /// Age of the oldest committed record that is not in the store, in ms.
    pub lag_ms: i64,
    /// Size of the segments of these partitions.
    pub size_bytes: u64,
    /// Size of their garbage.
    pub garbage_bytes: u64,
    /// The requests since the node began to use the store.
    pub counts: Counts,
    /// Bytes that it has restored, since it began the restores that are under way.
    pub restored_bytes: u64,
    /// One sentence for each thing that fails, with the way out.
    pub problems: Vec<String>,
    /// The figures of tiered storage, once the cluster has used it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiered: Option<TieredFigures>,
}
