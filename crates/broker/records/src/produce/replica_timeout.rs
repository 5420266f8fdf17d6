//! How long a producer waits for other replicas.

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use dlog_broker_node::partitions::Partition;
use dlog_storage::{Acknowledged, Appended, Log, StorageError};
use futures_util::FutureExt;
use tokio::time::{Instant, timeout_at};

/// The shortest interval at which a request checks whether its timeout has begun.
const MIN_FLUSH_CHECK_INTERVAL: Duration = Duration::from_millis(10);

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
    /// The waker of the first flush.
    stopwatch: Option<Arc<Stopwatch>>,
    has_waited: bool,
}

/// A waker that only notes when a flush has finished. The request still needs a follower's report, so the flush need not wake it.
struct Stopwatch {
    /// A change of the log's settings also calls the waker.
    flush: Acknowledged,
    finished_at: OnceLock<Instant>,
}

impl Wake for Stopwatch {
    fn wake(self: Arc<Self>) {
        if self.flush.is_ready() {
            self.finished_at.get_or_init(Instant::now);
        }
    }
}

impl ReplicaTimeout {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            flushes: Vec::new(),
            flushed_at: None,
            stopwatch: None,
            has_waited: false,
        }
    }

    /// The timeout does not begin before this node has flushed an append.
    pub(super) fn begin_after(&mut self, log: &Log, appended: &Appended) {
        self.flushes.push(log.acknowledged_append(appended));
        self.stopwatch.get_or_insert_with(|| {
            Arc::new(Stopwatch {
                flush: log.acknowledged_append(appended),
                finished_at: OnceLock::new(),
            })
        });
    }

    /// Time at which this node had flushed the appends that other replicas must have; `None` if it has not, or the request did not
    /// wait for other replicas.
    pub(super) fn flushed_at(&mut self) -> Option<Instant> {
        self.has_waited.then(|| self.poll_first_flush())?
    }

    /// Waits until all in-sync replicas have an append; `None` when they take too long.
    pub(super) async fn wait(
        &mut self,
        partition: &Partition,
        mut committed: impl Future<Output = Result<(), StorageError>> + Unpin,
    ) -> Option<Result<(), StorageError>> {
        // The stopwatch can follow only one flush.
        while let [_, .., flush] = &mut self.flushes[..] {
            tokio::select! {
                biased;
                // If it fails, the append fails with the same error.
                _ = flush => self.flushes.pop(),
                result = &mut committed => return Some(result),
            };
        }
        self.has_waited = true;
        let mut until = loop {
            if let Some(flushed_at) = self.poll_first_flush() {
                break flushed_at + self.timeout;
            }
            // A timeout that begins later cannot end before this time.
            let check_at = Instant::now() + self.timeout.max(MIN_FLUSH_CHECK_INTERVAL);
            if let Ok(result) = timeout_at(check_at, &mut committed).await {
                return Some(result);
            }
        };
        loop {
            match timeout_at(until, &mut committed).await {
                Ok(result) => return Some(result),
                Err(_) if partition.needs_followers() => return None,
                // The high watermark is about to follow the flush, unless a follower is about to join the ISR.
                Err(_) => until = Instant::now() + RECHECK_INTERVAL,
            }
        }
    }

    /// Returns the time at which all flushes had finished, or `None` while the first one runs. The others must have finished.
    fn poll_first_flush(&mut self) -> Option<Instant> {
        if let (Some(flush), Some(stopwatch)) = (self.flushes.first_mut(), &self.stopwatch) {
            let waker = Waker::from(stopwatch.clone());
            if flush
                .poll_unpin(&mut Context::from_waker(&waker))
                .is_pending()
            {
                return None;
            }
            self.flushed_at = stopwatch.finished_at.get().copied();
            self.flushes.clear();
        }
        Some(*self.flushed_at.get_or_insert_with(Instant::now))
    }
}
