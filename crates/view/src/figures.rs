//! The figures that a node reports to the node behind a console.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The counters and groups of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The version of its program.
    pub release: String,
    /// The start of its process, Unix ms. All counters begin at 0 then.
    pub started_ms: i64,
    /// Time since that start, by a clock that does not jump.
    pub uptime_ms: u64,
    /// The disk of its data folder, if the file system reports it.
    pub disk: Option<Disk>,
    /// Number of replicas whose logs cannot be used.
    pub offline_replicas: usize,
    /// A histogram of produce requests: the upper bound of each bucket in µs, and its count.
    pub produce_latency: Vec<(u64, u64)>,
    /// The topics that it has replicas of.
    pub topics: Vec<TopicFigures>,
    /// The groups that it coordinates.
    pub groups: Vec<GroupFigures>,
    /// Number of further groups, which exceed the size limit of an answer.
    pub groups_left_out: usize,
    /// The lag of its groups. The lag of a share group is spread over all nodes.
    pub lags: Vec<GroupLag>,
    /// Whether `lags` has all groups that the node knows offsets of.
    pub has_all_lags: bool,
}

/// The disk of a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// Bytes in use, also by other programs.
    pub used_bytes: u64,
    /// Bytes that the process can still use.
    pub free_bytes: u64,
    /// Whether the disk is above the alert level.
    pub is_filling_up: bool,
    /// Whether the node refuses records because of it.
    pub is_full: bool,
}

/// The counters of a topic on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicFigures {
    /// Id of the topic.
    pub id: Uuid,
    /// Records received.
    pub records_in: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent to clients.
    pub bytes_out: u64,
    /// Size of the partitions that the node leads, with their offloaded records.
    pub led_bytes: u64,
    /// Offsets between the start and the high watermark of these partitions.
    pub led_offsets: u64,
    /// Number of these partitions that have records. Version 0.1 does not report it.
    #[serde(default)]
    pub led_with_records: usize,
    /// Size of all replicas on the node.
    pub replica_bytes: u64,
    /// Number of led partitions that cannot trust their manifest. Earlier releases do not report it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub halted: u32,
    /// Number of led partitions that have lost offloaded records. Earlier releases do not report it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub with_losses: u32,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

/// A group, as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupFigures {
    /// The group.
    pub id: Arc<str>,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: String,
    /// Its state, in Kafka's words.
    pub state: String,
    /// Number of members.
    pub members: usize,
}

/// The lag of a group, by topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupLag {
    /// The group.
    pub id: Arc<str>,
    /// The topics that it has offsets in.
    pub topics: Vec<(Uuid, Lag)>,
}

/// The lag in some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    /// Unread records in the partitions whose lag is known.
    pub records: i64,
    /// The part of `records` whose backoff or delay has not ended. Earlier releases do not report it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub not_due: i64,
    /// Age of the oldest due record when the lag was measured. `None` if none has a timestamp.
    pub age_ms: Option<i64>,
    /// Number of partitions whose lag is known.
    pub known_partitions: usize,
    /// Number of partitions whose leader has not answered.
    pub unknown_partitions: usize,
    /// Number of the known partitions that have no records. Version 0.1 does not report it.
    #[serde(default)]
    pub empty_partitions: usize,
    /// Number of partitions with records and without a committed offset. The snapshot adds it.
    #[serde(skip)]
    pub uncommitted_partitions: usize,
}

impl Lag {
    /// Adds the lag of other partitions.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            not_due: self.not_due.saturating_add(other.not_due),
            age_ms: self.age_ms.max(other.age_ms),
            known_partitions: self.known_partitions + other.known_partitions,
            unknown_partitions: self.unknown_partitions + other.unknown_partitions,
            empty_partitions: self.empty_partitions + other.empty_partitions,
            uncommitted_partitions: self.uncommitted_partitions + other.uncommitted_partitions,
        }
    }
}
