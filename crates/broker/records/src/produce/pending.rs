//! The wait of a request between its appends and its answer.
//!
//! *A request waits at one append at a time: the last one that is unfinished.* The earlier ones have usually finished by then, and
//! cost one poll each. So a request wakes once for its commit, and with several replicated appends once more for its flush.
//!
//! Each append is polled before the answer. That requests its flush if the append did not, as after a change of the flush policy.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dlog_broker_cluster::Cluster;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::metrics::Waits;
use dlog_broker_node::partitions::Partition;
use dlog_storage::{Acknowledged, Appended, CommittedAppend, Log, StorageError};
use futures_util::future::Either;
use futures_util::{FutureExt, poll};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceResponse;
use tokio::time::Instant;

use super::deposed_leader::{self, Doubt};
use super::replica_timeout::ReplicaTimeout;
use super::response::fail;
use super::{ALL, BatchRefusal, Place};

/// The destination of a batch.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) place: Place,
    pub(super) partition: &'a Arc<Partition>,
    /// The epoch in which this node led the partition before the append.
    pub(super) leader_epoch: i32,
}

/// The results of a request that are not final yet.
pub(super) struct Pending {
    /// In the order of the request.
    appends: Vec<PendingAppend>,
    doubts: Vec<Doubt>,
    replica_timeout: ReplicaTimeout,
}

impl Pending {
    /// `timeout` limits the wait for other replicas.
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            appends: Vec::new(),
            doubts: Vec::new(),
            replica_timeout: ReplicaTimeout::new(timeout),
        }
    }

    /// Makes room for this number of further appends.
    pub(super) fn reserve(&mut self, appends: usize) {
        self.appends.reserve(appends);
    }

    /// Whether all results are final.
    pub(super) fn is_empty(&self) -> bool {
        self.appends.is_empty() && self.doubts.is_empty()
    }

    /// Delays the answer until an append to the target's `log` is as safe as `acks` requires.
    pub(super) fn add(&mut self, target: Target<'_>, log: &Log, appended: &Appended, acks: i16) {
        if acks == ALL {
            let committed = log.committed_append(appended);
            if committed.is_ready() {
                return;
            }
            let is_replicated = log.is_replicated();
            if is_replicated {
                self.replica_timeout.begin_after(log, appended);
            }
            self.push(target, is_replicated, Either::Right(committed));
        } else if acks != 0 {
            let flushed = log.acknowledged_append(appended);
            if !flushed.is_ready() {
                self.push(target, false, Either::Left(flushed));
            }
        }
    }

    /// Delays the refusal of a conditional append until it is final. If the wait fails, a retriable error replaces the refusal.
    pub(super) fn delay_refusal(&mut self, target: Target<'_>, committed: CommittedAppend) {
        if !committed.is_ready() {
            let is_replicated = target.partition.standing().state.replicas.len() > 1;
            self.push(target, is_replicated, Either::Right(committed));
        }
    }

    /// Delays a refusal until the controller has confirmed the leader epoch.
    pub(super) fn doubt(&mut self, target: Target<'_>) {
        let doubt = Doubt::of(target.partition, target.leader_epoch, target.place);
        self.doubts.extend(doubt);
    }

    fn push(
        &mut self,
        target: Target<'_>,
        is_replicated: bool,
        acknowledged: Either<Acknowledged, CommittedAppend>,
    ) {
        self.appends.push(PendingAppend {
            place: target.place,
            partition: target.partition.clone(),
            leader_epoch: target.leader_epoch,
            is_replicated,
            acknowledged,
        });
    }

    /// Waits until all results are final, and marks the failures in `response`. Returns the time that the appends waited, by
    /// cause. This node's flush may take as long as it needs, unless the node is deposed.
    pub(super) async fn finish(
        mut self,
        cluster: &Cluster,
        response: &mut ProduceResponse,
    ) -> Waits {
        let began = Instant::now();
        let mut is_local = false;
        while let Some(mut append) = self.appends.pop() {
            is_local |= !append.is_replicated;
            let result = append.result(&mut self.replica_timeout).await;
            if let Some(refusal) = append.refusal(result) {
                let (topic, partition) = append.place;
                let slot = &mut response.responses[topic].partition_responses[partition];
                fail(slot, &refusal);
            }
        }
        let ended = Instant::now();
        let on_disk = match self.replica_timeout.flushed_at() {
            Some(flushed_at) if !is_local => flushed_at,
            _ => ended,
        };
        deposed_leader::resolve(cluster, self.doubts, response).await;
        Waits {
            disk: on_disk - began,
            replicas: ended - on_disk,
            ..Waits::default()
        }
    }
}

/// An append that was not acknowledged at once.
struct PendingAppend {
    place: Place,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Whether other replicas have to have the records as well.
    is_replicated: bool,
    acknowledged: Either<Acknowledged, CommittedAppend>,
}

impl PendingAppend {
    /// Waits for the result of the append; `None` when other replicas take too long.
    async fn result(&mut self, timeout: &mut ReplicaTimeout) -> Option<Result<(), StorageError>> {
        // A finished append needs no timer and no notification.
        if !self.partition.is_deposed(self.leader_epoch)
            && let Poll::Ready(result) = poll!(&mut self.acknowledged)
        {
            return Some(result);
        }
        let acknowledged = if self.is_replicated {
            Either::Left(timeout.wait(&self.partition, &mut self.acknowledged))
        } else {
            Either::Right((&mut self.acknowledged).map(Some))
        };
        tokio::select! {
            biased;
            error = self.partition.deposed(self.leader_epoch) => Some(Err(error)),
            result = acknowledged => result,
        }
    }

    /// The error for the producer, if the append has failed.
    fn refusal(&self, result: Option<Result<(), StorageError>>) -> Option<BatchRefusal> {
        let partition = &self.partition;
        match result {
            Some(Ok(())) if !self.is_replicated => None,
            Some(Ok(())) if partition.standing().has_enough_in_sync(|_| true) => None,
            // The record is committed, but too few replicas have it: one that lost its disk meanwhile had been counted.
            Some(Ok(())) => Some(ResponseError::NotEnoughReplicasAfterAppend.into()),
            Some(Err(error)) => {
                let code = match error {
                    // Another leader did not have the record. The producer sends it to that leader.
                    StorageError::OffsetOutOfRange { .. } => ResponseError::NotLeaderOrFollower,
                    _ => storage_error_code(&error),
                };
                if code != ResponseError::NotLeaderOrFollower {
                    tracing::error!(event = "append_not_acknowledged", topic = %partition.topic, topic_id = %partition.topic_id, partition = partition.index, %error, "an append was not acknowledged");
                }
                Some(BatchRefusal::new(code, error.to_string()))
            }
            None => Some(ResponseError::RequestTimedOut.into()),
        }
    }
}

#[cfg(test)]
mod tests;
