//! Asks the leaders of partitions for the records that follow a position.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::tiering;
use dlog_broker_uploads::NextRecord;
use dlog_view::answers::Due;
use futures_util::future::join_all;

use crate::state::BrokerState;
pub use dlog_broker_cluster::message::{Ahead, Position};

/// Maximum number of positions in one request.
const MAX_POSITIONS: usize = 5_000;

/// Timeout of a request. The leader may have to read the header of a batch for each position.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Limit of positions whose lag one call of [`unread`] measures, and its time limit.
const MAX_UNREAD_POSITIONS: usize = 10_000;
const UNREAD_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the leaders of all positions at once, each for a limited time. The answers are in the order of the positions; `None`
/// where the leader gives no answer.
pub async fn ask_leaders(
    state: &Arc<BrokerState>,
    positions: &[Position],
    time_limit: Duration,
) -> Vec<Option<Ahead>> {
    let image = state.image();
    let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for (at, position) in positions.iter().enumerate() {
        let topic = image.topic_by_id(position.topic);
        if let Some(leader) = topic.and_then(|it| it.partition(position.partition)?.leader) {
            by_leader.entry(leader).or_default().push(at);
        }
    }
    by_leader.retain(|leader, _| state.cluster.is_there(&image, *leader));
    let asking = by_leader.into_iter().map(|(leader, places)| async move {
        let asked = places.iter().map(|at| positions[*at].clone()).collect();
        let answers = ask(state, leader, Purpose::Offsets, asked);
        let answers = dlog_env::transfer::timeout(time_limit, answers).await;
        places.into_iter().zip(answers.unwrap_or_default())
    });
    let mut answers = vec![None; positions.len()];
    for (at, answer) in join_all(asking).await.into_iter().flatten() {
        answers[at] = answer;
    }
    answers
}

/// The lag at each position, in records; `None` where it is unknown. Each position comes with the number of later records that
/// members of a share group have finished.
pub async fn unread(state: &Arc<BrokerState>, positions: &[(Position, i64)]) -> Vec<Option<i64>> {
    let asked = positions.iter().take(MAX_UNREAD_POSITIONS);
    let asked: Vec<_> = asked.map(|(position, _)| position.clone()).collect();
    let mut answers = ask_leaders(state, &asked, UNREAD_TIMEOUT).await;
    answers.resize(positions.len(), None);
    let all = positions.iter().zip(answers);
    all.map(|((position, done), ahead)| Some(ahead?.unread(position.offset, *done)))
        .collect()
}

/// Asks a leader. The answers are in the order of the positions; `None` where the leader gives no answer.
pub async fn ask(
    state: &Arc<BrokerState>,
    leader: i32,
    purpose: Purpose,
    positions: Vec<Position>,
) -> Vec<Option<Ahead>> {
    if leader == state.node_id() {
        return ahead_here(state, positions).await;
    }
    let mut answers = Vec::with_capacity(positions.len());
    for (asked, until) in positions.chunks(MAX_POSITIONS).zip(1..) {
        let request = PeerRequest::Ahead(asked.to_vec());
        let answer = state
            .cluster
            .ask_node(leader, purpose, &request, REQUEST_TIMEOUT);
        match answer.await {
            Ok(PeerAnswer::Ahead(ahead)) => answers.extend(ahead),
            Ok(answer) => tracing::debug!(
                leader,
                ?answer,
                "cannot get the lag of groups from a leader"
            ),
            Err(error) => {
                tracing::debug!(leader, %error, "cannot get the lag of groups from a leader");
            }
        }
        // An answer with too few or too many entries must not shift the answers to the next request.
        answers.resize(until * MAX_POSITIONS, None);
    }
    answers.truncate(positions.len());
    answers
}

/// Answers the request of another node, up to the maximum number of positions.
pub async fn answer(state: &Arc<BrokerState>, mut positions: Vec<Position>) -> Vec<Option<Ahead>> {
    positions.truncate(MAX_POSITIONS);
    ahead_here(state, positions).await
}

/// The records that follow positions in partitions that this node leads.
async fn ahead_here(state: &Arc<BrokerState>, positions: Vec<Position>) -> Vec<Option<Ahead>> {
    let reading = state.clone();
    // Old records may have to be read from the disk.
    let read = state.run_blocking(move || {
        let ahead = positions
            .iter()
            .map(|position| ahead_of(&reading, position));
        ahead.collect()
    });
    // Only a runtime that shuts down drops blocking work.
    read.await.unwrap_or_default()
}

fn ahead_of(state: &BrokerState, position: &Position) -> Option<Ahead> {
    let topic = state.partitions.topic_by_id(position.topic)?;
    let partition = topic.partition(position.partition)?;
    if !partition.leads() || !partition.is_settled() {
        return None;
    }
    let log = partition.log().ok()?;
    let (start, end) = (log.log_start_offset(), log.high_watermark());
    let whole = state.remote.whole_log(partition, log);
    let (bytes, offloaded_bytes) = whole.size_bytes();
    let mut ahead = Ahead {
        start,
        end,
        bytes: Some(bytes),
        local_start: tiering::announced_local_start(log),
        offloaded_bytes,
        high_watermark: Some(end),
        stable: Some(log.last_stable_offset()).filter(|stable| *stable < end),
        ..Ahead::default()
    };
    let first = position.offset.max(start);
    ahead.gaps = Some(whole.offsets_in_gaps(first)).filter(|gaps| *gaps > 0);
    if position.wants_time {
        match whole.next_record(first..end) {
            NextRecord::At { offset, time_ms } => {
                ahead.since_ms = time_ms;
                ahead.next = Some(offset);
            }
            // Some clients commit the offset behind a record, and not the one behind the end of its transaction.
            NextRecord::OnlySkipped => ahead.end = first,
            NextRecord::Unknown => {}
        }
    }
    let key = (position.topic, position.partition);
    if let Some(group) = &position.share_group
        && let Some(status) = state.share.due(&state.coordinators, group, key)
    {
        let first_due = status.first_due.max(first).min(end);
        let since_ms = match whole.next_record(first_due..end) {
            NextRecord::At { time_ms, .. } => time_ms.max(status.delay_end_ms),
            NextRecord::OnlySkipped => {
                ahead.end = ahead.end.min(first_due);
                None
            }
            NextRecord::Unknown => None,
        };
        ahead.due = Some(Due {
            not_due: status.not_due,
            since_ms,
        });
    }
    Some(ahead)
}
