//! The messages in which a node reports its offline replicas, its full disk, and the checksums of its records.

use dlog_view::answers::ToleratedFailures;
use dlog_view::condition::ConditionReport;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A replica whose log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineReplica {
    /// The node that has it.
    pub node: i32,
    /// Topic and partition.
    pub partition: String,
    /// Why.
    pub reason: String,
}

/// The disk of a node that is full: the node refuses to write records of producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullDisk {
    /// The node.
    pub node: i32,
    /// Its data folder.
    pub dir: String,
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Bytes that producers do not get.
    pub reserve_bytes: u64,
}

/// The unusable replicas of a node, or of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offline {
    /// How many there are.
    pub count: usize,
    /// The first of each node.
    pub examples: Vec<OfflineReplica>,
    /// Nodes that serve, but did not answer.
    pub silent: Vec<i32>,
    /// The nodes that are sick, degraded, recovering or demoted. Only the status of the cluster has them.
    #[serde(default)]
    pub conditions: Vec<ConditionReport>,
    /// Disks that are full. Nodes of earlier releases do not send them.
    #[serde(default)]
    pub full_disks: Vec<FullDisk>,
    /// The reasons why moves wait for room: the fact, a colon, and the figures. Nodes of earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused_moves: Vec<String>,
    /// Warnings about topics in which some partitions have fewer replicas than others. Only the cluster status contains them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_replicas: Vec<String>,
    /// Messages about damage that is not repaired yet. Nodes of earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<String>,
    /// Messages about the storage faults of the last day, repaired or not. Nodes of earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disk_faults: Vec<String>,
    /// Messages about the nodes that elections are waiting for. Only the cluster status contains them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_elections: Vec<String>,
    /// Messages about the commit rules that are in effect. Only the cluster status contains them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commit_rules: Vec<String>,
    /// Messages about the nodes whose clocks are wrong. Only the cluster status contains them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wrong_clocks: Vec<String>,
    /// Warnings about the configuration. Nodes of earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub configuration_warnings: Vec<String>,
    /// For each node that trails this leader, the most committed records that one of its in-sync replicas lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub isr_lags: Vec<(i32, i64)>,
    /// Only the cluster status contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerated_failures: Option<ToleratedFailures>,
}

/// A range of records of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordRange {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The first offset.
    pub from: i64,
    /// The offset after the last one. Without it, the range has as many committed records as are read at a time.
    pub to: Option<i64>,
}

impl RecordRange {
    /// The size at which a range without a fixed end is cut off.
    pub const MAX_BYTES: usize = 16 << 20;
    /// As `to`, this requests a check of the disk. Earlier releases read the whole log.
    pub const LOG_END: i64 = i64::MAX;
    /// Time limit for reading a range.
    pub const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);
}

/// The result of reading a range of records on a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Read {
    /// These records.
    Sum(Sum),
    /// An invalid batch of records. The replica handles that itself.
    Damaged(String),
    /// No result: the partition is not here, or offline.
    Nothing(String),
}

/// Records that were read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sum {
    /// The first offset that there was.
    pub from: i64,
    /// The offset after the last one.
    pub to: i64,
    /// Their bytes.
    pub bytes: usize,
    /// A checksum of all batches.
    pub crc: u32,
    /// Compaction may have removed some.
    pub has_holes: bool,
}
