//! Answers of nodes about offsets, tolerated failures, open connections and denied requests.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change.

use std::sync::Arc;

use dlog_security::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A position in a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Position {
    /// Id of the topic.
    #[serde(rename = "t")]
    pub topic: Uuid,
    /// Index in the topic.
    #[serde(rename = "p")]
    pub partition: i32,
    /// The offset.
    #[serde(rename = "o")]
    pub offset: i64,
    /// Whether the age of the record there is wanted.
    #[serde(rename = "w")]
    pub wants_time: bool,
    /// The share group that starts here, if [`Ahead::due`] is wanted. Earlier releases ignore it.
    #[serde(rename = "q", default, skip_serializing_if = "Option::is_none")]
    pub share_group: Option<Arc<str>>,
}

/// The records ahead of a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead {
    /// First offset that can be read.
    #[serde(rename = "s")]
    pub start: i64,
    /// The offset after the last one.
    #[serde(rename = "e")]
    pub end: i64,
    /// When the next record was written, Unix ms, if that was wanted and there is one.
    #[serde(rename = "m")]
    pub since_ms: Option<i64>,
    /// Size of the log. Earlier releases do not send it.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The high watermark. `end` is lower if only markers and aborted records follow the position. Earlier releases do not send it.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub high_watermark: Option<i64>,
    /// The last stable offset, if it is below the high watermark. Earlier releases do not send it.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub stable: Option<i64>,
    /// The offset of the next record, if its time was wanted and there is one. Earlier releases do not send it.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub next: Option<i64>,
    /// Number of offsets after the position that lie in gaps of recoveries, if there are any. Earlier releases do not send it.
    #[serde(rename = "g", default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<i64>,
    /// The local start, if records are offloaded. Earlier releases do not send it.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub local_start: Option<i64>,
    /// The part of `bytes` that is offloaded, if the leader has read its manifest. Earlier releases do not send it.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub offloaded_bytes: Option<u64>,
    /// Present if the position's share group has delays or running backoffs. Earlier releases do not send it.
    #[serde(rename = "q", default, skip_serializing_if = "Option::is_none")]
    pub due: Option<Due>,
}

/// The lag of a share group whose records are not all due when they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Due {
    /// Number of records whose backoff or delay has not ended.
    #[serde(rename = "n")]
    pub not_due: i64,
    /// When the first of the other records became due, Unix ms.
    #[serde(rename = "m")]
    pub since_ms: Option<i64>,
}

impl Ahead {
    /// The lag of a group at `offset`, in records. `done` is the number of later records that members of a share group have finished.
    /// Deleted records do not count.
    pub fn unread(&self, offset: i64, done: i64) -> i64 {
        // The log start may have passed finished records. They must not be subtracted twice.
        let first = offset.saturating_add(done).max(self.start);
        // A share group finishes a gap as a whole when it reads past it. Then `done` includes the gap.
        let gaps = self.gaps.filter(|gaps| done < gaps / 2).unwrap_or(0);
        self.end.saturating_sub(first).saturating_sub(gaps).max(0)
    }

    /// The start of the lag in time, Unix ms. Records that are not due do not count.
    pub fn due_since_ms(&self) -> Option<i64> {
        self.due.map_or(self.since_ms, |due| due.since_ms)
    }

    /// The offset of the next record, if it is the first one of the oldest open transaction.
    pub fn waits_at(&self) -> Option<i64> {
        self.stable.filter(|stable| self.next == Some(*stable))
    }
}

/// The number of additional nodes that can fail at the same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToleratedFailures {
    /// The number after which the metadata quorum still has a majority.
    pub voters: usize,
    /// The number after which all partitions still accept `acks=all`, and a partition that tolerates no more than that. `None` in a
    /// cluster without partitions.
    pub partitions: Option<(usize, String)>,
}

impl ToleratedFailures {
    /// The number after which the whole cluster keeps serving.
    pub fn total(&self) -> usize {
        let partitions = self.partitions.as_ref();
        partitions.map_or(self.voters, |it| it.0.min(self.voters))
    }
}

/// A client, as operators see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectedClient {
    /// The node that it is connected to.
    pub node: i32,
    /// Number of the connection on that node, as in its log lines.
    pub connection: u64,
    /// Where it comes from.
    pub address: String,
    /// The name that it gives itself.
    pub client_id: Option<String>,
    /// Name and version of its software, if it tells them.
    pub software: Option<(String, String)>,
    /// The user that it has logged in as. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The protocol of its listener, such as `SASL_SSL`. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// Topics that it produced to or fetched from.
    pub topics: Vec<String>,
    /// Whether there may be more of them.
    #[serde(default)]
    pub has_more_topics: bool,
    /// For how long it has been connected, in seconds.
    pub connected_s: u64,
    /// Bytes that it sends in a second.
    pub received_per_s: f64,
    /// Bytes that it is sent in a second.
    pub sent_per_s: f64,
}

/// The clients of one node, or of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Connected {
    /// The busiest first.
    pub clients: Vec<ConnectedClient>,
    /// Further ones that are not named.
    pub others: usize,
    /// Nodes that did not answer.
    pub silent: Vec<i32>,
}

impl Connected {
    /// Puts the busiest clients first.
    pub fn sort(&mut self) {
        let busy = |client: &ConnectedClient| client.received_per_s + client.sent_per_s;
        self.clients.sort_by(|one, other| {
            let busier = busy(other).total_cmp(&busy(one));
            busier.then_with(|| (one.node, one.connection).cmp(&(other.node, other.connection)))
        });
    }
}

/// A kind of denial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Denial {
    /// The principal, such as `User:billing`.
    pub principal: String,
    /// The address of the client.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Type of the resource.
    pub resource_type: ResourceType,
    /// Name of the resource.
    pub resource: String,
}

/// How often a kind of denial has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// Number of times.
    pub count: u64,
    /// The last time, as Unix time in ms.
    pub last_ms: i64,
}

/// The requests that the ACLs denied on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeniedRequests {
    /// Each kind, and how often it has happened.
    pub kinds: Vec<(Denial, Times)>,
    /// Nodes that did not answer.
    pub silent: Vec<i32>,
}
