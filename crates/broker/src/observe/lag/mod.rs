//! Consumer lag by group: the number of unread records, and the age of the oldest one.
//!
//! The coordinator of a group knows its committed offsets. The leader of a partition knows the end of the log and the age of its
//! records. So each coordinator asks the leaders every few seconds, with one request for many partitions, and keeps the answers.
//! Only the coordinator of a group shows its lag, so sums over all nodes are right.
//!
//! Invariants: a scrape reads memory only. Leaders are asked only while the metrics are scraped, a console is open, or the history is
//! recorded. The age of a record is read (the header of one batch) only if the group has moved since the last time, or a transaction
//! is open in the partition. Otherwise a group that stands still costs no disk access, however old its records are. The exception
//! is a group before the gap of a recovery: each measurement reads a few headers to find the gap.

mod ahead;
pub(crate) mod snapshot;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dlog_groups::GroupCoordinator;
use dlog_metadata::MetadataImage;
use dlog_share::StateCoordinator;
use futures_util::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

use crate::cluster::Purpose;
use crate::state::BrokerState;
pub(crate) use ahead::answer;
pub use ahead::{Ahead, Position, ask_leaders, unread};
pub use snapshot::{GroupLag, Lag, LagSnapshot, PartitionLag};

/// Pause between two measurements.
const MEASURE_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of committed offsets in one measurement. Groups beyond it are counted, but their lag is not measured.
const MAX_OFFSETS: usize = 50_000;

/// A measurement for the history, which needs fewer than [`run`] makes. `None` if it takes longer than a pause between those.
pub(crate) async fn current(state: &Arc<BrokerState>) -> Option<Arc<LagSnapshot>> {
    let ended = state.lag.known().ended;
    if ended.is_none_or(|at| at.elapsed() > MEASURE_PAUSE) {
        tokio::time::timeout(MEASURE_PAUSE, measure(state))
            .await
            .ok()?;
    }
    Some(state.lag.known())
}

/// Measures the lag again and again while the metrics are scraped or a console is open, until the server stops.
pub(crate) async fn run(state: Arc<BrokerState>) {
    let looking = async {
        loop {
            tokio::select! {
                biased;
                () = state.metrics.watched.until_recent() => {}
                () = state.lag.watched.until_recent() => {}
            }
            measure(&state).await;
            tokio::time::sleep(MEASURE_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = state.stopping.cancelled() => {}
        () = looking => {}
    }
}

/// Measures the lag of the groups that this node coordinates.
pub async fn measure(state: &Arc<BrokerState>) {
    let (mut found, before) = (gather(state), state.lag.known());
    let earlier = earlier(&before);
    let image = state.image();
    let mut by_leader: BTreeMap<i32, LeaderRequest> = BTreeMap::new();
    let mut without_leader = Vec::new();
    for (group_at, group) in found.groups.iter().enumerate() {
        for (at, one) in group.partitions.iter().enumerate() {
            let Some(leader) = leader(&image, one) else {
                without_leader.push(((group_at, at), None));
                continue;
            };
            let known = earlier.get(&key(group, one));
            let asked = by_leader.entry(leader).or_default();
            asked.places.push((group_at, at));
            asked.positions.push(Position {
                topic: one.topic_id,
                partition: one.partition,
                offset: one.offset,
                wants_time: known.is_none_or(|known| !known.is_at(one.offset)),
            });
        }
    }
    let asking = by_leader.into_iter().map(|(leader, asked)| async move {
        let answers = ahead::ask(state, leader, Purpose::Figures, asked.positions).await;
        asked.places.into_iter().zip(answers)
    });
    let answers: Vec<_> = join_all(asking).await.into_iter().flatten().collect();
    // A partition without a leader keeps its last known lag: its group cannot read meanwhile.
    for ((group_at, at), answer) in answers.into_iter().chain(without_leader) {
        let group = &found.groups[group_at];
        let known = earlier.get(&key(group, &group.partitions[at])).copied();
        found.groups[group_at].partitions[at].apply_answer(answer, known);
    }
    found.ended = Some(Instant::now());
    state.lag.last.send_replace(Arc::new(found));
}

/// The positions in a request to one leader, and the places of the answers: indexes of group and partition.
#[derive(Default)]
struct LeaderRequest {
    places: Vec<(usize, usize)>,
    positions: Vec<Position>,
}

type Key<'a> = (&'a str, Uuid, i32);

fn key<'a>(group: &'a GroupLag, of: &PartitionLag) -> Key<'a> {
    (&group.group_id, of.topic_id, of.partition)
}

fn earlier(known: &LagSnapshot) -> HashMap<Key<'_>, &PartitionLag> {
    let groups = known.groups.iter();
    groups
        .flat_map(|group| group.partitions.iter().map(|one| (key(group, one), one)))
        .collect()
}

/// The groups that this node coordinates, with their committed offsets in topics that exist.
fn gather(state: &BrokerState) -> LagSnapshot {
    let image = state.image();
    let (mut found, mut room) = (LagSnapshot::default(), MAX_OFFSETS);
    found.measured_ms = state.now_ms();
    for shard in state.groups.here() {
        for figures in shard.read(GroupCoordinator::figures) {
            // The lock is taken for one group at a time, so that others can commit meanwhile.
            let committed = shard.read(|groups| groups.committed(&figures.group_id, room + 1));
            if committed.len() > room {
                // Part of a lag would look as if the group had caught up.
                found.left_out += 1;
                continue;
            }
            room -= committed.len();
            let partitions = committed.into_iter();
            let partitions = partitions.filter_map(|(topic, partition, offset)| {
                let topic_id = image.topic(&topic)?.id;
                Some(PartitionLag::of(topic, topic_id, partition, offset))
            });
            found.groups.push(GroupLag {
                group_id: figures.group_id,
                membership: Some((figures.members, figures.epoch)),
                partitions: partitions.collect(),
            });
        }
    }
    gather_shared(state, &image, room, &mut found);
    found
}

/// Adds the share groups, with the partitions whose state this node keeps. Other nodes keep the rest of a group, so sums over all
/// nodes are right here, too.
fn gather_shared(
    state: &BrokerState,
    image: &MetadataImage,
    mut room: usize,
    found: &mut LagSnapshot,
) {
    let mut groups: BTreeMap<Arc<str>, Vec<PartitionLag>> = BTreeMap::new();
    for shard in state.share_states.here() {
        for (key, summary) in shard.read(StateCoordinator::summaries) {
            let Some(topic) = image.topic_by_id(key.topic_id) else {
                continue;
            };
            // A group that has not begun to read has no start.
            if summary.start_offset < 0 {
                continue;
            }
            let name = topic.name.clone();
            let mut lag = PartitionLag::of(name, topic.id, key.partition, summary.start_offset);
            lag.done = i64::from(summary.delivery_complete_count.max(0));
            groups.entry(key.group).or_default().push(lag);
        }
    }
    for (group_id, partitions) in groups {
        match room.checked_sub(partitions.len()) {
            Some(left) => room = left,
            None => {
                found.left_out += 1;
                continue;
            }
        }
        found.groups.push(GroupLag {
            group_id,
            membership: None,
            partitions,
        });
    }
}

fn leader(image: &MetadataImage, of: &PartitionLag) -> Option<i32> {
    let topic = image.topic_by_id(of.topic_id)?;
    topic.partition(of.partition)?.leader
}

impl PartitionLag {
    /// A partition whose leader was not asked yet.
    fn of(topic: Arc<str>, topic_id: Uuid, partition: i32, offset: i64) -> Self {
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
            since_ms: None,
            stable: None,
            waits_at: None,
        }
    }

    /// Whether the age of the record at this offset is known. An open transaction may still remove that record.
    fn is_at(&self, offset: i64) -> bool {
        self.offset == offset && self.since_ms.is_some() && self.stable.is_none()
    }

    /// Applies the leader's answer. Without one, the lag that was known `before` stays.
    fn apply_answer(&mut self, answer: Option<Ahead>, before: Option<&Self>) {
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
        let since_ms = ahead
            .since_ms
            .or_else(|| known.and_then(|known| known.since_ms));
        self.since_ms = since_ms.filter(|_| self.records > 0);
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
