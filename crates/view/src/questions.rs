//! The questions that a node asks other nodes for one page of the console.
//!
//! *Nodes of different releases exchange these types.* `tests/messages` says how they may change. Times in answers are relative to the
//! moment of the answer, so the clocks of the nodes need not agree.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::events::NodeEvents;
use crate::history::{Recording, Span, Subject};
use crate::transactions::NodeTransactions;
use crate::why::{Fetcher, GroupReport, KeySample};

/// Limit of partitions times moments in [`ViewRequest::OffsetsAt`].
pub const MAX_LOOKUPS: usize = 4_096;

/// A question to one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ViewRequest {
    /// Its open transactions, as a coordinator and as a leader.
    Transactions,
    /// Its part of a history.
    History(Subject, Span),
    /// Its events in these ranges of metadata entries. Each range includes its end.
    Events(Vec<(u64, u64)>),
    /// Its knowledge of a group.
    Group(String),
    /// Its connections that fetch some topics. They note their fetch positions for the next minute.
    Fetchers {
        /// The client id and the address of each wanted client.
        clients: Vec<(String, String)>,
        /// The topics.
        topics: Vec<Uuid>,
    },
    /// The most frequent key in a partition that it leads.
    Keys {
        /// Id of the topic.
        topic: Uuid,
        /// Index in the topic.
        partition: i32,
        /// The first offset of the sample.
        from: i64,
    },
    /// Estimates of the offsets that some times would have in logs sorted by timestamp, in partitions that it leads.
    OffsetsAt {
        /// Id of the topic.
        topic: Uuid,
        /// Indexes in the topic.
        partitions: Vec<i32>,
        /// Unix ms, ascending.
        times_ms: Vec<i64>,
    },
}

/// The answer to the [`ViewRequest`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ViewAnswer {
    /// See [`ViewRequest::Transactions`].
    Transactions(NodeTransactions),
    /// See [`ViewRequest::History`].
    History(Recording),
    /// See [`ViewRequest::Events`].
    Events(NodeEvents),
    /// See [`ViewRequest::Group`].
    Group(GroupReport),
    /// See [`ViewRequest::Fetchers`].
    Fetchers(Vec<Fetcher>),
    /// `None` if the records cannot be read.
    Keys(Option<KeySample>),
    /// The offsets by partition. Partitions that could not be read in time are left out.
    OffsetsAt(Vec<(i32, Vec<i64>)>),
}
