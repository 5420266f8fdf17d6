//! The answers of nodes about a group.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A node's knowledge of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupReport {
    /// `None` unless the node coordinates the group.
    pub group: Option<CoordinatedGroup>,
    /// Its committed offsets. The start offsets of a share group are spread over all nodes.
    pub offsets: Vec<ReportedOffset>,
    /// The share-partitions of the group that the node leads and has loaded. Earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<ReportedWindow>,
}

/// The unfinished records in the window of a share-partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReportedWindow {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The most unfinished records that the window takes.
    pub size: i64,
    /// Number of unfinished records. The following four numbers are parts of it.
    pub unfinished: i64,
    /// Number of records that members hold.
    pub locked: i64,
    /// Number of records whose backoff or delay has not ended.
    pub not_due: i64,
    /// Number of records that wait for an earlier record of their key.
    pub behind_key: i64,
    /// Number of records whose dead letters are not written.
    pub letters: i64,
    /// Number of records that members could fetch now, including those after the window. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<i64>,
    /// Whether the window has no room for a later record.
    pub is_full: bool,
    /// The record for which most others wait, or else the oldest one.
    pub blocker: Option<HeldRecord>,
    /// The error of the last attempt to write dead letters.
    pub letter_error: Option<String>,
    /// An unfinished offset whose last read from the disk or the store has failed.
    pub unreadable_offset: Option<i64>,
    /// Number of records whose locks expired in the last five minutes. Earlier releases do not send this and the next two.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub expired_locks: i64,
    /// Number of repeated deliveries in that time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub redeliveries: i64,
    /// Number of unfinished records that retention or compaction deleted in that time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub deleted: i64,
    /// Number of dead letters that were written in that time. Releases before 0.5.0 do not send this and the next one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub dead_letters: i64,
    /// Number of failed records that were discarded in that time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub discarded: i64,
}

fn is_zero(count: &i64) -> bool {
    *count == 0
}

/// An unfinished record of a share-partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HeldRecord {
    /// Its offset.
    pub offset: i64,
    /// Its delivery count.
    pub deliveries: u16,
    /// The reason why it is not finished.
    pub hold: Hold,
    /// The id of the member that holds it.
    pub member: Option<Arc<str>>,
    /// The time until its backoff or delay ends.
    pub due_in_ms: i64,
    /// Number of records of its key that wait for it.
    pub behind: i64,
    /// Its key, if that is short.
    pub key: Option<NamedKey>,
}

/// The reason why a record is not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// No member has fetched it.
    #[default]
    Ready,
    /// A member holds it.
    Locked,
    /// Its backoff has not ended.
    Backoff,
    /// Its delay has not ended.
    Delay,
    /// Its dead letter is not written.
    Letter,
    /// Its new state is not committed.
    Storing,
    /// A reason that only a newer release knows.
    #[serde(other)]
    Unknown,
}

/// A key in a form that people can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    /// The key, or its hex digits.
    pub text: String,
    /// Whether the key is not text.
    pub is_hex: bool,
}

impl NamedKey {
    /// A longer key is not named.
    pub const MAX_BYTES: usize = 200;

    /// `None` for a key that is too long.
    pub fn new(key: &[u8]) -> Option<Self> {
        (key.len() <= Self::MAX_BYTES).then(|| match str::from_utf8(key) {
            Ok(text) => Self {
                text: text.to_owned(),
                is_hex: false,
            },
            Err(_) => Self {
                text: key.iter().map(|byte| format!("{byte:02x}")).collect(),
                is_hex: true,
            },
        })
    }
}

/// A group, as its coordinator knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CoordinatedGroup {
    /// Whether it is a share group.
    pub is_share: bool,
    /// Whether no rebalance is in progress.
    pub is_stable: bool,
    /// Whether it is a streams group that lacks a topic, or has one that does not fit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_not_ready: bool,
    /// Its generation or epoch.
    pub epoch: i32,
    /// Its members.
    pub members: Vec<ReportedMember>,
    /// The age of each recent rebalance in ms, and the number of members afterwards. The oldest is first.
    pub rebalances: Vec<(i64, usize)>,
}

/// A member of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReportedMember {
    /// Its member id.
    pub id: Arc<str>,
    /// Its client id and its address, as [`client_key`] returns them.
    pub client: (String, String),
    /// Its partitions, by topic.
    pub assigned: Vec<(Uuid, Vec<i32>)>,
}

/// The place of a group in a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReportedOffset {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The committed offset, or the start offset of a share group.
    pub offset: i64,
    /// Later records that members of a share group have finished.
    pub done: i64,
    /// The time of the commit by the coordinator's clock in Unix ms, and its age in ms.
    pub commit: Option<(i64, i64)>,
}

/// A connection that has fetched.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fetcher {
    /// Its client id and its address, as [`client_key`] returns them.
    pub client: (String, String),
    /// The time since its last fetch was answered.
    pub idle_ms: i64,
    /// The time since a quota last delayed it.
    pub throttled_ms: Option<i64>,
    /// For how long it has noted its positions.
    pub watched_ms: i64,
    /// The positions that it has noted.
    pub positions: Vec<FetchPosition>,
}

/// The last fetch of a connection from a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FetchPosition {
    /// Id of the topic.
    pub topic: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The offset that it asked for.
    pub offset: i64,
    /// The time since then.
    pub age_ms: i64,
}

/// The most frequent key in some records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySample {
    /// Number of records in the sample.
    pub records: usize,
    /// Number of records with the key. Null is no key.
    pub matches: usize,
    /// The key, if it is short text.
    pub key: Option<String>,
}

/// The form in which members and connections are compared. Connections remember only the first 200 characters of a client id.
pub fn client_key(client_id: &str, host: &str) -> (String, String) {
    (
        client_id.chars().take(200).collect(),
        host.trim_start_matches('/').to_owned(),
    )
}
