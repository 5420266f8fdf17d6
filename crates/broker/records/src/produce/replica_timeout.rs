//! How long a producer waits for other replicas.

use std::future::Future;
use std::time::Duration;

use dlog_broker_node::partitions::Partition;
use dlog_storage::{Acknowledged, StorageError};
use tokio::time::{Instant, timeout_at};

/// Interval at which a request whose timeout is over checks whether it still waits for followers.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The timeout of a produce request. It limits only the wait for other replicas and begins when this node has flushed the
/// request's records. The records are in the log by then: a failure would make the producer send duplicates.
pub(super) struct ReplicaTimeout {
    timeout: Duration,
    /// Flushes of this node that may not have finished.
    flushes: Vec<Acknowledged>,
    /// When the last of them finished.
    flushed_at: Option<Instant>,
}

impl ReplicaTimeout {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            flushes: Vec::new(),
            flushed_at: None,
        }
    }

    /// The timeout does not begin before this node has flushed an append.
    pub(super) fn begin_after(&mut self, flush: Acknowledged) {
        self.flushes.push(flush);
    }

    /// Time at which this node had flushed the appends that other replicas must have; `None` if the request did not wait for
    /// that.
    pub(super) fn flushed_at(&self) -> Option<Instant> {
        self.flushed_at
    }

    /// Waits until all in-sync replicas have an append; `None` when they take too long.
    pub(super) async fn wait(
        &mut self,
        partition: &Partition,
        mut committed: impl Future<Output = Result<(), StorageError>> + Unpin,
    ) -> Option<Result<(), StorageError>> {
        let flushed_at = tokio::select! {
            biased;
            flushed_at = self.flushed() => flushed_at,
            // It failed: for example, another node leads by now.
            result = &mut committed => return Some(result),
        };
        let mut until = flushed_at + self.timeout;
        loop {
            match timeout_at(until, &mut committed).await {
                Ok(result) => return Some(result),
                Err(_) if partition.needs_followers() => return None,
                // The high watermark is about to follow the flush, unless a follower is about to join the ISR.
                Err(_) => until = Instant::now() + RECHECK_INTERVAL,
            }
        }
    }

    async fn flushed(&mut self) -> Instant {
        while let Some(flush) = self.flushes.last_mut() {
            // If it fails, the append fails with the same error.
            let _ = flush.await;
            self.flushes.pop();
        }
        *self.flushed_at.get_or_insert_with(Instant::now)
    }
}
