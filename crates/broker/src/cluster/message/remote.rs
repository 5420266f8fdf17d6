//! The messages between nodes about copies in object storage. A node answers one that it does not know with `Unavailable`.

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
    /// The asked node does not lead the partition.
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
}
