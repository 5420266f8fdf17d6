//! The last measurement of the lag.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::Ahead;
use dlog_broker_node::metrics::Watched;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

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
    /// Whether the group has members. For a share group, only the node of its group coordinator knows that.
    pub has_members: bool,
    /// The partitions with a committed offset; for a share group, those with a start offset.
    pub partitions: Vec<PartitionLag>,
}

impl GroupLag {
    /// Unread records in all partitions that are known.
    pub fn records(&self) -> i64 {
        self.partitions.iter().map(|one| one.records).sum()
    }

    /// Timestamp of the oldest unread record, Unix ms.
    pub fn oldest_ms(&self) -> Option<i64> {
        self.partitions.iter().filter_map(|one| one.oldest_ms).min()
    }

    /// The start of the lag in time, Unix ms. Records that are not due do not count.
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
    pub done: i64,
    /// Offset of the first unread record. It is not `offset` if that record was deleted.
    pub first: i64,
    /// The part of `records` whose backoff or delay has not ended.
    pub not_due: i64,
    /// Timestamp of the first unread record, Unix ms.
    pub oldest_ms: Option<i64>,
    /// The same, or for a share group with backoffs or delays the time at which its first due record became due.
    pub since_ms: Option<i64>,
    /// The last stable offset, if a transaction is open.
    pub stable: Option<i64>,
    /// The same, if it is the offset of the first unread record. A reader of committed records waits there.
    pub waits_at: Option<i64>,
}

impl PartitionLag {
    /// A partition whose leader was not asked yet.
    pub fn of(topic: Arc<str>, topic_id: Uuid, partition: i32, offset: i64) -> Self {
        Self {
            topic,
            topic_id,
            partition,
            offset,
            records: 0,
            is_known: false,
            is_empty: false,
            done: 0,
            first: offset,
            not_due: 0,
            oldest_ms: None,
            since_ms: None,
            stable: None,
            waits_at: None,
        }
    }

    /// Whether the age of the record at this offset is known. An open transaction may still remove that record.
    pub fn is_at(&self, offset: i64) -> bool {
        self.offset == offset && self.oldest_ms.is_some() && self.stable.is_none()
    }

    /// Applies the leader's answer. Without one, the lag that was known `before` stays.
    pub fn apply_answer(&mut self, answer: Option<Ahead>, before: Option<&Self>) {
        let before = before.filter(|before| before.offset == self.offset);
        let Some(ahead) = answer else {
            // Most likely the partition is getting another leader. The lag must not vanish meanwhile.
            if let Some(before) = before {
                *self = before.clone();
            }
            return;
        };
        self.is_known = true;
        self.is_empty = ahead.end <= ahead.start;
        (self.stable, self.waits_at) = (ahead.stable, ahead.waits_at());
        self.first = self.offset.max(ahead.start);
        self.records = ahead.unread(self.offset, self.done);
        // The known timestamp is that of another record if the first one was deleted since.
        let known = before.filter(|before| before.first == self.first);
        let oldest_ms = ahead.since_ms.or_else(|| known?.oldest_ms);
        self.oldest_ms = oldest_ms.filter(|_| self.records > 0);
        self.not_due = ahead.due.map_or(0, |due| due.not_due.min(self.records));
        let since_ms = ahead.due.map_or(oldest_ms, |due| due.since_ms);
        self.since_ms = since_ms.filter(|_| self.records > self.not_due);
    }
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
    pub ended: Option<Instant>,
}

/// Publishes the last measurement.
#[derive(Debug, Default)]
pub struct Lag {
    pub last: watch::Sender<Arc<LagSnapshot>>,
    /// Whether a console shows the lag. Its requests do not count as scrapes, because those also start the probe.
    pub watched: Watched,
}

impl Lag {
    /// The last measurement.
    pub fn known(&self) -> Arc<LagSnapshot> {
        self.last.borrow().clone()
    }

    /// A recent measurement, for a console. This starts measurements, and waits a limited time for the first one.
    pub async fn recent(&self, time_limit: Duration) -> Option<Arc<LagSnapshot>> {
        self.watched.note_scrape();
        let mut last = self.last.subscribe();
        let recent = last.wait_for(|last| last.ended.is_some_and(|at| at.elapsed() < MAX_AGE));
        let recent = tokio::time::timeout(time_limit, recent).await.ok()?;
        recent.ok().map(|recent| recent.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> PartitionLag {
        PartitionLag::of("t".into(), Uuid::nil(), 0, offset)
    }

    fn ahead(start: i64, end: i64, since_ms: Option<i64>) -> Option<Ahead> {
        Some(Ahead {
            start,
            end,
            since_ms,
            ..Ahead::default()
        })
    }

    #[test]
    fn the_age_of_a_record_is_kept_until_the_group_moves_or_the_record_is_deleted() {
        let mut first = at(10);
        first.apply_answer(ahead(0, 15, Some(700)), None);
        assert_eq!((first.records, first.since_ms), (5, Some(700)));
        let mut shared = at(10);
        shared.done = 3;
        shared.apply_answer(ahead(0, 15, Some(700)), None);
        assert_eq!(shared.records, 2, "members are done with three");
        shared.apply_answer(ahead(12, 15, Some(700)), None);
        assert_eq!(shared.records, 2, "of which two were deleted");
        assert!(first.is_at(10) && !first.is_at(11));

        let mut still = at(10);
        still.apply_answer(ahead(0, 20, None), Some(&first));
        assert_eq!((still.records, still.since_ms), (10, Some(700)));
        let mut unknown = at(10);
        unknown.apply_answer(None, Some(&still));
        assert_eq!(unknown, still, "nobody leads for a moment");

        let mut deleted = at(10);
        deleted.apply_answer(ahead(12, 20, None), Some(&still));
        assert_eq!((deleted.records, deleted.since_ms), (8, None));
        assert!(!deleted.is_at(10), "it is asked for next time");

        let mut moved = at(20);
        moved.apply_answer(ahead(12, 20, None), Some(&still));
        assert_eq!((moved.records, moved.since_ms), (0, None));
    }
}
