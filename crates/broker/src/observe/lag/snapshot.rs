//! The last measurement of the lag.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::metrics::Watched;

/// An older measurement is not shown in the console. One that waits for a hanging leader still counts.
const MAX_AGE: Duration = Duration::from_secs(20);

/// The lag of a group.
#[derive(Clone, Debug)]
pub struct GroupLag {
    /// The group.
    pub group_id: Arc<str>,
    /// Number of members, and the generation or epoch, which rises with each rebalance. `None` for a share group: its members are
    /// known to the group coordinator, and its lag to share coordinators.
    pub membership: Option<(usize, i32)>,
    /// The partitions with a committed offset; for a share group, those with a start offset.
    pub partitions: Vec<PartitionLag>,
}

impl GroupLag {
    /// Unread records in all partitions that are known.
    pub fn records(&self) -> i64 {
        self.partitions.iter().map(|one| one.records).sum()
    }

    /// Timestamp of the oldest unread record, Unix ms.
    pub fn since_ms(&self) -> Option<i64> {
        self.partitions.iter().filter_map(|one| one.since_ms).min()
    }
}

/// The lag of a group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Index in the topic.
    pub partition: i32,
    /// The committed offset: that of the next record.
    pub offset: i64,
    /// Records from `offset` on, without those that members of a share group have finished.
    pub records: i64,
    /// Whether the leader has answered since the group committed `offset`. Otherwise `records` is 0.
    pub is_known: bool,
    /// Whether the leader has answered that the partition has no records.
    pub is_empty: bool,
    /// Number of records after `offset` that members of a share group have finished.
    pub(super) done: i64,
    /// Offset of the first unread record. It is not `offset` if that record was deleted.
    pub(super) first: i64,
    /// Timestamp of the first unread record, Unix ms.
    pub since_ms: Option<i64>,
    /// The last stable offset, if a transaction is open.
    pub(super) stable: Option<i64>,
    /// The same, if it is the offset of the first unread record. A reader of committed records waits there.
    pub waits_at: Option<i64>,
}

/// The lag of the groups that this node coordinates, from one measurement.
#[derive(Debug, Default)]
pub struct LagSnapshot {
    /// The groups that this node coordinates.
    pub groups: Vec<GroupLag>,
    /// Number of groups whose lag is not measured, because there are too many offsets.
    pub left_out: usize,
    /// When the offsets were read, Unix ms.
    pub measured_ms: i64,
    /// When the measurement ended; `None` before the first one.
    pub(super) ended: Option<Instant>,
}

/// Publishes the last measurement.
#[derive(Debug, Default)]
pub struct Lag {
    pub(super) last: watch::Sender<Arc<LagSnapshot>>,
    /// Whether a console shows the lag. Its requests do not count as scrapes, because those also start the probe.
    pub(super) watched: Watched,
}

impl Lag {
    /// The last measurement.
    pub fn known(&self) -> Arc<LagSnapshot> {
        self.last.borrow().clone()
    }

    /// A recent measurement, for a console. This starts measurements, and waits a limited time for the first one.
    pub(crate) async fn recent(&self, time_limit: Duration) -> Option<Arc<LagSnapshot>> {
        self.watched.note_scrape();
        let mut last = self.last.subscribe();
        let recent = last.wait_for(|last| last.ended.is_some_and(|at| at.elapsed() < MAX_AGE));
        let recent = tokio::time::timeout(time_limit, recent).await.ok()?;
        recent.ok().map(|recent| recent.clone())
    }
}
