//! The state that all reads of a session share: the memory budget, the cache and the metrics.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use dlog_backup::Archive;
use dlog_broker_node::NodeState;
use dlog_broker_node::metrics::LatencyHistogram;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::cache::Cache;
use crate::pace::Pace;

/// The reader of a node.
pub(crate) struct Reader {
    pub(super) node: Arc<NodeState>,
    pub(super) archive: Archive,
    pub(super) budget_bytes: u32,
    /// One permit for each byte of the budget. A block keeps its permits until its last slice is sent.
    pub(super) room: Arc<Semaphore>,
    /// Downloads that need room queue here.
    pub(super) turns: tokio::sync::Mutex<()>,
    pub(super) cache: Mutex<Cache>,
    pub(super) pace: Pace,
    /// The times of the downloads.
    pub(crate) latency: LatencyHistogram,
    /// Number of downloads that failed.
    pub(crate) errors: AtomicU64,
}

impl Reader {
    pub(crate) fn new(node: Arc<NodeState>, archive: Archive, budget_bytes: u32) -> Self {
        Self {
            node,
            archive,
            budget_bytes,
            room: Arc::new(Semaphore::new(budget_bytes as usize)),
            turns: tokio::sync::Mutex::default(),
            cache: Mutex::default(),
            pace: Pace::default(),
            latency: LatencyHistogram::default(),
            errors: AtomicU64::new(0),
        }
    }

    /// Lets the next reads try again at once, after a repair.
    pub(crate) fn forget_failures(&self) {
        self.cache.lock().forget_failures();
    }

    /// The part of the budget that is in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.budget_bytes as usize - self.room.available_permits()
    }
}
