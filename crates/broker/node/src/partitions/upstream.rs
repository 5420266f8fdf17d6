//! The link of a partition to the node that leads it: channels to the tasks that copy partitions from there and report to it.

use std::sync::Arc;

use dlog_replication::NodeId;
use dlog_storage::StorageError;
use dlog_storage::record::RecordError;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use uuid::Uuid;

use super::{Partition, PartitionKey};
use crate::disk_space::Refused;

/// The progress of a follower in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Id of the topic.
    #[serde(rename = "t")]
    pub topic: Uuid,
    /// Index in the topic.
    #[serde(rename = "p")]
    pub partition: i32,
    /// The leader epoch in which it copies.
    #[serde(rename = "e")]
    pub leader_epoch: i32,
    /// Records before this offset are as safe there as the topic's flush policy asks for.
    #[serde(rename = "o")]
    pub end: i64,
    /// Records before this one are deleted there.
    #[serde(rename = "s", default)]
    pub start: i64,
}

/// Why a partition is not copied for now.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The leader refuses.
    #[error("the leader returned {0}")]
    Leader(ResponseError),
    /// The received records are damaged.
    #[error("the leader sent an invalid record batch: {0}")]
    Record(#[from] RecordError),
    /// The disk is too full.
    #[error("the disk is full: {} bytes are free, and {} are reserved", .0.free_bytes, .0.reserve_bytes)]
    DiskFull(Refused),
    /// The leader has not described its offloaded records.
    #[error("the leader has offloaded the next records, and has not sent their state: {0}")]
    Offloaded(String),
    /// The log refuses.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl CopyError {
    /// Whether a batch has a wrong checksum, offset or epoch, which points to the leader's disk.
    pub fn is_invalid_batch(&self) -> bool {
        matches!(
            self,
            Self::Record(_) | Self::Storage(StorageError::Record(_))
        )
    }

    /// Whether the leader epoch is over. Then this node gets another role in a moment.
    pub fn is_over(&self) -> bool {
        let fenced = |error: &RecordError| matches!(error, RecordError::FencedLeaderEpoch { .. });
        matches!(self, Self::Storage(StorageError::Record(error)) if fenced(error))
    }
}

/// A message for the task that copies partitions from a leader.
#[derive(Debug)]
pub enum FetcherMessage {
    /// Copy a partition in this leader epoch.
    Copy(Arc<Partition>, i32),
    /// Stop copying a partition.
    Forget(PartitionKey),
    /// Work that waited for the disk has ended, for a partition in this epoch.
    Done(PartitionKey, i32, Result<(), CopyError>),
    /// The records that the leader deleted or offloaded are still here, and the next attempt is due.
    NotDeleted(PartitionKey),
}

/// A message for the task that reports to a leader.
#[derive(Debug)]
pub enum ReporterMessage {
    /// Report how much this node has of a partition when the report is sent.
    Progress(Arc<Partition>),
    /// Ask the leader to answer the waiting fetch, since the next one asks for more.
    AnswerFetch,
}

/// The link to a leader.
#[derive(Debug)]
pub struct Upstream {
    node: NodeId,
    orders: UnboundedSender<FetcherMessage>,
    reports: UnboundedSender<ReporterMessage>,
}

impl Upstream {
    /// The link to a node. Also returns the receivers for the two tasks.
    pub fn new(
        node: NodeId,
    ) -> (
        Self,
        UnboundedReceiver<FetcherMessage>,
        UnboundedReceiver<ReporterMessage>,
    ) {
        let (orders, ordered) = mpsc::unbounded_channel();
        let (reports, reported) = mpsc::unbounded_channel();
        let upstream = Self {
            node,
            orders,
            reports,
        };
        (upstream, ordered, reported)
    }

    /// The leader.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Copies a partition from now on, in this leader epoch.
    pub(super) fn copy(&self, partition: &Arc<Partition>, epoch: i32) {
        self.order(FetcherMessage::Copy(partition.clone(), epoch));
    }

    /// Stops copying a partition.
    pub(super) fn forget(&self, partition: PartitionKey) {
        self.order(FetcherMessage::Forget(partition));
    }

    /// Sends a message to the task that copies.
    pub fn order(&self, order: FetcherMessage) {
        // The task ends with the server.
        let _ = self.orders.send(order);
    }

    /// Reports how much this node has of a partition.
    pub(super) fn report(&self, partition: &Arc<Partition>) {
        let _ = self
            .reports
            .send(ReporterMessage::Progress(partition.clone()));
    }

    /// Has the leader answer the waiting fetch.
    pub fn answer_fetch(&self) {
        let _ = self.reports.send(ReporterMessage::AnswerFetch);
    }
}
