//! Keeps share-partitions with unfinished records loaded while their group has no members. Their metrics then stay current, and
//! records that retention deletes are counted and logged.
//!
//! A leader does not know which groups read its partitions. So each share coordinator sends the leaders its start offsets at an
//! interval. A cluster that has never had a share group sends nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::QueuePosition;
use dlog_broker_cluster::{PeerRequest, Purpose};
use dlog_broker_node::partitions::TopicRef;
use dlog_env::task::BoxFuture;
use dlog_share::{Events, StateCoordinator};
use futures_util::future::{join, join_all};

use super::store::STATE_TOPIC;
use super::{Loaded, backlog, setup};
use crate::state::CoordinatorState;

const INTERVAL: Duration = Duration::from_secs(5);

/// The time for which a position keeps its share-partition loaded, in ms.
const KEEP_LOADED_MS: i64 = 3 * INTERVAL.as_millis() as i64;

/// The most positions in one request.
const MAX_POSITIONS: usize = 1_000;

/// Marks a share-partition that no member has used since it was loaded for monitoring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Monitoring {
    /// The state epoch, the start offset and the number of finished records in the stored state. If they change, an operator may
    /// have reset the group, so the share-partition is loaded again.
    pub(super) stored: (i32, i64, i32),
    /// By the monotonic clock.
    pub(super) until_ms: i64,
}

impl Monitoring {
    /// Keeps a share-partition loaded only until the next round, which loads it again or frees it.
    pub(super) const UNTIL_NEXT_ROUND: Self = Self {
        stored: (-1, -1, -1),
        until_ms: 0,
    };
}

/// Sends the positions, updates the [`backlog`] and frees unused memory, until the node stops.
pub fn run(state: Arc<CoordinatorState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let monitoring = async {
            let mut metadata = state.cluster.controller.watch();
            while state.image().topic(STATE_TOPIC).is_none() {
                if metadata.changed().await.is_err() {
                    return;
                }
            }
            loop {
                tokio::time::sleep(INTERVAL).await;
                join(send_positions(&state), backlog::refresh(&state)).await;
                state.share.remove_unused(state.monotonic_ms());
            }
        };
        state.stopping.run_until_cancelled(monitoring).await;
    })
}

async fn send_positions(state: &Arc<CoordinatorState>) {
    let (image, mut by_leader) = (state.image(), BTreeMap::<_, Vec<_>>::new());
    for shard in state.share_states.here() {
        for (key, summary) in shard.read(StateCoordinator::summaries) {
            let topic = image.topic_by_id(key.topic_id);
            let leader = topic.and_then(|it| it.partition(key.partition)?.leader);
            if let Some(leader) = leader.filter(|_| backlog::is_in_use(&image, &key, &summary)) {
                by_leader.entry(leader).or_default().push(QueuePosition {
                    group: key.group,
                    topic: key.topic_id,
                    partition: key.partition,
                    start_offset: summary.start_offset,
                    state_epoch: summary.state_epoch,
                    finished: summary.delivery_complete_count,
                });
            }
        }
    }
    let requests = by_leader.into_iter().map(|(leader, positions)| async move {
        if leader == state.node_id() {
            return handle(state, positions);
        }
        for chunk in positions.chunks(MAX_POSITIONS) {
            let request = PeerRequest::MonitorQueues(chunk.to_vec());
            let response = state
                .cluster
                .ask_node(leader, Purpose::Figures, &request, INTERVAL);
            if response.await.is_err() {
                // The next round repeats the request.
                return;
            }
        }
    });
    join_all(requests).await;
}

/// Refreshes the share-partitions at these positions in the background, if this node leads them.
pub fn handle(state: &Arc<CoordinatorState>, positions: Vec<QueuePosition>) {
    let state = state.clone();
    tokio::spawn(async move {
        let refreshing = async {
            for position in &positions {
                refresh(&state, position).await;
            }
        };
        // The next request continues with the share-partitions that are not loaded by then.
        let refreshing = tokio::time::timeout(2 * INTERVAL, refreshing);
        state.stopping.run_until_cancelled(refreshing).await;
    });
}

async fn refresh(state: &Arc<CoordinatorState>, position: &QueuePosition) -> Option<()> {
    let topic = TopicRef::Id(position.topic);
    let (_, partition) = state.find_partition(topic, position.partition).ok()?;
    let log = partition.log().ok()?;
    let key = setup::key(&position.group, (position.topic, position.partition));
    // Recent events are reported with the share-partition.
    let has_events = state.share.counters.recent(&key, state.monotonic_ms()) != Events::default();
    if !partition.leads() || (position.start_offset >= log.high_watermark() && !has_events) {
        return None;
    }
    let monitoring = Monitoring {
        stored: (
            position.state_epoch,
            position.start_offset,
            position.finished,
        ),
        until_ms: state.monotonic_ms() + KEEP_LOADED_MS,
    };
    let part = state
        .share
        .monitored_part(&position.group, &partition, monitoring)?;
    let part = state.share.load_or_retire(state, part).await.ok()?;
    let has_delays = part.step(state, |core, now| {
        core.raise_start(log.log_start_offset());
        now.settings.delay_header().is_some()
    })?;
    if has_delays {
        part.fill(state, 0, &mut Loaded::default()).await.ok()?;
    }
    Some(())
}
