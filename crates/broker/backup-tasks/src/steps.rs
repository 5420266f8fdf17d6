//! The answers of this node to requests about object storage, above all its part in the steps of a backup.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::uploads::{CopyState, NotedEnd, RemoteAnswer, RemoteRequest};
use dlog_broker_coordinators::transactions::Shard;
use dlog_broker_coordinators::{CoordinatorState, internal_topics};
use dlog_broker_node::partitions::Partition;
use dlog_objects::Checked;
use dlog_storage::Role;
use dlog_transactions::TransactionCoordinator;
use tokio::time::Instant;
use uuid::Uuid;

use super::session;

/// How long a hold waits for the markers of decided commits.
pub(super) const MARKERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Time between two checks of these markers.
const MARKERS_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Answers another node, or this one.
pub async fn answer_node(state: &Arc<CoordinatorState>, request: RemoteRequest) -> RemoteAnswer {
    match request {
        RemoteRequest::Marks(marks) => RemoteAnswer::Noted(state.remote.note_marks(&marks)),
        RemoteRequest::Hold(id) => RemoteAnswer::Held(hold(state, id).await),
        RemoteRequest::Release(id) => {
            let has_held = |shard: &&Arc<Shard>| {
                shard.step(state, |machine, time, _| {
                    machine.release_commits(time, id.as_u128())
                })
            };
            RemoteAnswer::Held(
                state
                    .transactions
                    .here()
                    .iter()
                    .filter(has_held)
                    .map(place)
                    .collect(),
            )
        }
        RemoteRequest::Ends { of_coordinators } => {
            let topics = state.partitions.topics();
            let topics = topics
                .iter()
                .filter(|topic| internal_topics::ALL.contains(&&*topic.name) == of_coordinators);
            RemoteAnswer::Ends(
                topics
                    .flat_map(|topic| topic.partitions())
                    .filter_map(|one| noted_end(one))
                    .collect(),
            )
        }
        RemoteRequest::Copies { url, ends } => RemoteAnswer::Copies(copies(state, &url, &ends)),
        RemoteRequest::TailEnds => {
            let ends = state.remote.session().map(|session| session.tail_ends());
            RemoteAnswer::TailEnds(ends.unwrap_or_default())
        }
        RemoteRequest::Repair(ids) => {
            let session = state.remote.session();
            RemoteAnswer::Noted(session.inspect(|session| session.repair(&ids)).is_some())
        }
        RemoteRequest::StoreId => RemoteAnswer::StoreId(state.remote.read_store_id().await),
        RemoteRequest::Offloaded(id, epoch) => {
            let key = (id.topic, id.partition);
            RemoteAnswer::Offloaded(state.replication.offloaded_state(key, epoch).await)
        }
        RemoteRequest::Mend(id, task) => {
            RemoteAnswer::Mended(Box::pin(state.remote.mend(id, task)).await)
        }
        RemoteRequest::Sizes(topic) => RemoteAnswer::Sizes(state.remote.sizes(topic)),
        RemoteRequest::Status => RemoteAnswer::Status(state.remote.status(state)),
        RemoteRequest::Check => RemoteAnswer::Checked(match session(state) {
            Ok(session) => session.check(&state.remote).await,
            Err(error) => Checked::unusable("settings", &error),
        }),
    }
}

fn place(shard: &Arc<Shard>) -> (i32, i32) {
    (shard.partition().index, shard.leader_epoch())
}

/// Returns the coordinators whose decided commits have all their markers.
async fn hold(state: &Arc<CoordinatorState>, id: Uuid) -> Vec<(i32, i32)> {
    let (shards, deadline) = (state.transactions.here(), Instant::now() + MARKERS_TIMEOUT);
    for shard in &shards {
        shard.step(state, |machine, time, _| {
            machine.hold_commits(time, id.as_u128());
        });
    }
    let has_finished =
        |shard: &&Arc<Shard>| shard.read(TransactionCoordinator::has_finished_commits);
    while !shards.iter().all(|shard| has_finished(&shard)) && Instant::now() < deadline {
        tokio::time::sleep(MARKERS_CHECK_INTERVAL).await;
    }
    shards.iter().filter(has_finished).map(place).collect()
}

/// The high watermark of a led partition. A new leader names none until it has that of the earlier one.
fn noted_end(partition: &Partition) -> Option<NotedEnd> {
    let log = partition
        .log()
        .ok()
        .filter(|_| partition.leads() && partition.is_settled())?;
    let (Role::Leader { epoch }, end) = (log.role(), log.high_watermark()) else {
        return None;
    };
    Some(NotedEnd {
        id: partition.key().into(),
        end,
        leader_epoch: epoch,
        last_epoch: log.epoch_at(end - 1),
        is_required: false,
    })
}

fn copies(state: &CoordinatorState, url: &str, ends: &[NotedEnd]) -> Vec<CopyState> {
    let node = state.node_id();
    let session =
        session(state)
            .map_err(|error| error.to_string())
            .and_then(|session| match session.archive.store.url() {
                own if own != url => Err(format!(
                    "node {node} uploads to {own}: give all nodes the same dlog.remote.url"
                )),
                _ => Ok(session),
            });
    let session = match session {
        Ok(session) => session,
        Err(reason) => return vec![CopyState::Fails(reason); ends.len()],
    };
    let outage = session
        .outage(&state.remote)
        .map(|reason| format!("node {node}: {reason}"));
    let copy = |noted| match (session.copy_until(noted), &outage) {
        (CopyState::Waits, Some(reason)) => CopyState::Fails(reason.clone()),
        (copy, _) => copy,
    };
    ends.iter().map(copy).collect()
}
