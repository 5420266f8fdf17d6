//! The report that the watchdogs of all nodes exchange. It needs neither Raft nor a disk.

use std::collections::BTreeSet;

use dlog_broker_node::cluster_clock::ClockReport;
use dlog_broker_node::disk_space::Room;
use dlog_controller::VoterId;
use dlog_metadata::verdicts::{Stage, Verdict};
use serde::{Deserialize, Serialize};

/// The report of a node to another one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Vitals {
    /// The sender.
    pub(crate) from: VoterId,
    pub(crate) condition: Condition,
    /// The term in which the sender is the controller, if it has given up that role.
    pub(crate) resigned_term: Option<u64>,
    /// The receiver, according to the sender's metadata.
    pub(crate) receiver: Standing,
    /// Only responses contain it, because only their delay is known. Nodes of earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clock: Option<ClockReport>,
    /// Makes the message fill the largest packets. The response repeats it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) padding: String,
}

/// The measurements of a node on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Condition {
    /// Whether it is registered, has opened its logs, and takes part in Raft.
    pub(crate) serves: bool,
    /// The age of the oldest write, sync or probe that has not ended.
    pub(crate) stalled_ms: u64,
    /// The longest such operation of the last seconds, ended or not.
    pub(crate) peak_ms: u64,
    /// The median of its last syncs.
    pub(crate) sync_us: Option<u64>,
    /// The time since a sync or probe last ended.
    pub(crate) since_sync_ms: Option<u64>,
    /// Whether it has written more than probes in the last seconds.
    pub(crate) is_writing: bool,
    /// The time for which a task has waited for a worker.
    pub(crate) blocked_ms: u64,
    /// The nodes that do not answer its reports.
    pub(crate) silent: BTreeSet<i32>,
    pub(crate) room: Option<Room>,
}

/// The state of a node in some metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The last entry of these metadata.
    pub(crate) entry: u64,
    pub(crate) is_fenced: bool,
    pub(crate) verdict: Option<Verdict>,
}

impl Standing {
    /// Whether other nodes have taken over its partitions.
    pub(crate) fn is_replaced(&self) -> bool {
        self.is_fenced || self.verdict.is_some_and(|it| it.stage == Stage::Degraded)
    }
}
