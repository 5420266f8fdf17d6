//! Consumer lag by group: the number of unread records, and the age of the oldest one.
//!
//! The coordinator of a group knows its committed offsets. The leader of a partition knows the end of the log and the age of its
//! records. So each coordinator asks the leaders every few seconds, with one request for many partitions, and keeps the answers.
//! Only the coordinator of a group shows its lag, so sums over all nodes are right.
//!
//! Invariants: a scrape reads memory only. Leaders are asked only while the metrics are scraped, a console is open, or the history is
//! recorded. The age of a record is read (the header of one batch) only if the group has moved since the last time, or a transaction
//! is open in the partition. Otherwise a group that stands still costs no disk access, however old its records are. One exception
//! is a group before the gap of a recovery: each measurement reads a few headers to find the gap. Likewise, it reads the
//! first due record of a share group with delays or running backoffs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Purpose;
use dlog_broker_context::BrokerState;
use dlog_broker_context::lag::ahead::Position;
use dlog_broker_context::lag::snapshot::{GroupLag, LagSnapshot, PartitionLag};
use dlog_broker_coordinators::coordinator::Shard;
use dlog_broker_coordinators::groups::GroupKind;
use dlog_groups::{GroupCoordinator, GroupFigures};
use dlog_metadata::MetadataImage;
use dlog_share::StateCoordinator;
use futures_util::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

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
pub async fn run(state: Arc<BrokerState>) {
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
                share_group: group.membership.is_none().then(|| group.group_id.clone()),
            });
        }
    }
    let asking = by_leader.into_iter().map(|(leader, asked)| async move {
        let answers =
            dlog_broker_context::lag::ahead::ask(state, leader, Purpose::Figures, asked.positions)
                .await;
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

/// The groups that this node coordinates, with their committed offsets in topics that exist. Consumer groups without members come
/// last, so abandoned groups never displace live ones.
fn gather(state: &BrokerState) -> LagSnapshot {
    let image = state.image();
    let (mut found, mut room) = (LagSnapshot::default(), MAX_OFFSETS);
    found.measured_ms = state.now_ms();
    let shards = state.groups.here();
    let groups = shards.iter().flat_map(|shard| {
        let groups = shard.read(GroupCoordinator::figures).into_iter();
        groups.map(move |group| (shard, group))
    });
    let (live, empty): (Vec<_>, Vec<_>) = groups.partition(|(_, group)| group.members > 0);
    gather_committed(&live, &image, &mut room, &mut found);
    let live_ids = live.iter().map(|(_, group)| &*group.group_id).collect();
    gather_shared(state, &image, &live_ids, &mut room, &mut found);
    gather_committed(&empty, &image, &mut room, &mut found);
    found
}

/// Adds the groups whose committed offsets fit into `room`.
fn gather_committed(
    groups: &[(&Arc<Shard<GroupKind>>, GroupFigures)],
    image: &MetadataImage,
    room: &mut usize,
    found: &mut LagSnapshot,
) {
    for (shard, group) in groups {
        // The lock is taken for one group at a time, so that others can commit meanwhile.
        let committed = shard.read(|groups| groups.committed(&group.group_id, *room + 1));
        if committed.len() > *room {
            // Part of a lag would look as if the group had caught up.
            found.left_out += 1;
            continue;
        }
        *room -= committed.len();
        let partitions = committed.into_iter();
        let partitions = partitions.filter_map(|(topic, partition, offset)| {
            let topic_id = image.topic(&topic)?.id;
            Some(PartitionLag::of(topic, topic_id, partition, offset))
        });
        found.groups.push(GroupLag {
            group_id: group.group_id.clone(),
            membership: Some((group.members, group.epoch)),
            has_members: group.members > 0,
            partitions: partitions.collect(),
        });
    }
}

/// Adds the share groups, with the partitions whose state this node keeps. Other nodes keep the rest of a group, so sums over all
/// nodes are right here, too.
fn gather_shared(
    state: &BrokerState,
    image: &MetadataImage,
    live_ids: &HashSet<&str>,
    room: &mut usize,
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
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(group_id, _)| !live_ids.contains(&**group_id));
    for (group_id, partitions) in groups {
        match room.checked_sub(partitions.len()) {
            Some(left) => *room = left,
            None => {
                found.left_out += 1;
                continue;
            }
        }
        found.groups.push(GroupLag {
            has_members: live_ids.contains(&*group_id),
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
