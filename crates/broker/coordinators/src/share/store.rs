//! The durable state of share-partitions: `__share_group_state` behind the common shell of coordinators. These are the share
//! coordinators of this node; `persister` finds the right one on any node.

use std::sync::Arc;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_node::partitions::Partition;
pub use dlog_broker_node::queue_backlog::STATE_TOPIC;
use dlog_share::{
    Applied, PartitionState, Reply, ShareKey, StateConfig, StateCoordinator, StateError,
    StateWrite, Summary,
};
use dlog_storage::StorageError;
use tokio::sync::oneshot::Receiver;

use crate::coordinator::{self, Coordinators, Kind, Stored};
use crate::state::CoordinatorState;

/// Share coordinators.
pub struct ShareStateKind;

/// The share coordinators of this node.
pub type ShareStates = Coordinators<ShareStateKind>;

type Shard = coordinator::Shard<ShareStateKind>;

impl Kind for ShareStateKind {
    type Machine = StateCoordinator;
    type Error = StateError;
    type Extra = ();

    const TOPIC: &'static str = STATE_TOPIC;
    const UNAVAILABLE: StateError = StateError::CoordinatorNotAvailable;
    const NOT_COORDINATOR: StateError = StateError::NotCoordinator;

    fn new_topic(state: &CoordinatorState) -> NewTopic {
        let settings = &state.settings().groups;
        let segment_bytes = settings.share_coordinator_state_topic_segment_bytes;
        let config = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        NewTopic {
            name: STATE_TOPIC.to_owned(),
            partitions: settings.share_coordinator_state_topic_num_partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            // Old records are deleted when snapshots have made them redundant, not by age.
            configs: vec![
                config("cleanup.policy", "delete"),
                config("compression.type", "producer"),
                config("segment.bytes", &segment_bytes.to_string()),
                config("retention.ms", "-1"),
            ],
        }
    }

    fn all_of(state: &CoordinatorState) -> &ShareStates {
        &state.share_states
    }

    fn machine(state: &CoordinatorState, _: i32) -> StateCoordinator {
        let settings = &state.settings().groups;
        StateCoordinator::new(StateConfig {
            updates_per_snapshot: settings.share_coordinator_snapshot_update_records_per_snapshot,
            cold_snapshot_interval_ms: settings
                .share_coordinator_cold_partition_snapshot_interval_ms,
        })
    }

    fn apply(states: &mut StateCoordinator, partition: &Partition, stored: Stored<'_>) {
        let Stored::Record {
            offset, key, value, ..
        } = stored
        else {
            return;
        };
        let partition = partition.index;
        match states.apply_record(key, value, offset) {
            Ok(Applied::Yes) => {}
            Ok(Applied::OtherKind(kind)) => {
                tracing::debug!(
                    partition,
                    offset,
                    kind,
                    "a record of share-group state is ignored"
                );
            }
            Err(error) => {
                tracing::warn!(event = "coordinator_record_skipped", partition, offset, %error, "a record of share-group state is skipped");
            }
        }
    }

    /// Removes the state of topics that were deleted while no node kept it.
    fn begins(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
        let image = state.image();
        let is_gone = |id| image.topic_by_id(id).is_none();
        shard.step(state, |states, _, out| states.topics_deleted(is_gone, out));
    }

    /// Deletes records that snapshots have made redundant.
    fn work(state: &Arc<CoordinatorState>, shard: &Arc<Shard>, before: i64) {
        let partition = shard.partition().clone();
        state.run_blocking(move || {
            let Ok(log) = partition.log() else { return };
            match log.delete_records_before(before) {
                Ok(_) | Err(StorageError::Closed { .. }) => {}
                Err(error) => {
                    tracing::warn!(event = "share_state_failed", partition = partition.index, before, %error, "old share-group state could not be deleted");
                }
            }
        });
    }
}

fn exists(state: &CoordinatorState, key: &ShareKey) -> bool {
    let image = state.image();
    let topic = image.topic_by_id(key.topic_id);
    topic.is_some_and(|topic| topic.partition(key.partition).is_some())
}

async fn shard(state: &Arc<CoordinatorState>, key: &ShareKey) -> Result<Arc<Shard>, StateError> {
    state.share_states.shard(state, &key.to_string()).await
}

fn done(reply: &Reply) -> Result<(), StateError> {
    match reply {
        Reply::Done(result) => *result,
        Reply::State(_) => Err(StateError::Unknown),
    }
}

/// Initializes the state of a share-partition, and replaces an earlier one.
///
/// # Errors
/// [`StateError`].
pub async fn initialize(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
    state_epoch: i32,
    start_offset: i64,
) -> Result<(), StateError> {
    let exists = exists(state, key);
    let asked = shard(state, key).await?;
    let asked = asked.ask(state, |states, time, token, out| {
        states.initialize(time, key, exists, (state_epoch, start_offset), token, out);
    });
    done(&asked.await?)
}

/// Reads the state of a share-partition for its leader.
///
/// # Errors
/// [`StateError`].
pub async fn read(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
    leader_epoch: i32,
) -> Result<PartitionState, StateError> {
    let exists = exists(state, key);
    let asked = shard(state, key).await?;
    let asked = asked.ask(state, |states, time, token, out| {
        states.read(time, key, exists, leader_epoch, token, out);
    });
    match asked.await? {
        Reply::State(result) => result,
        Reply::Done(_) => Err(StateError::Unknown),
    }
}

/// A change to store for the leader of a share-partition.
#[derive(Clone, Debug)]
pub struct Change {
    /// The epoch of the state that it belongs to.
    pub state_epoch: i32,
    /// The new values.
    pub write: StateWrite,
}

/// Stores changes for the leader of a share-partition, in this order, and after the changes of all calls that have returned. The
/// result of each change is known later.
///
/// # Errors
/// [`StateError`]: none of the changes is stored.
pub async fn write(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
    leader_epoch: i32,
    changes: &[Change],
) -> Result<Vec<Receiver<Reply>>, StateError> {
    let exists = exists(state, key);
    let shard = shard(state, key).await?;
    let submit = |change: &Change| {
        let epochs = (change.state_epoch, leader_epoch);
        shard.submit(state, |states, time, token, out| {
            states.write(time, (key, exists), epochs, &change.write, token, out);
        })
    };
    Ok(changes.iter().map(submit).collect())
}

/// Waits for the result of a write.
///
/// # Errors
/// [`StateError`].
pub async fn outcome(
    state: &Arc<CoordinatorState>,
    reply: Receiver<Reply>,
) -> Result<(), StateError> {
    let unavailable = StateError::CoordinatorNotAvailable;
    tokio::select! {
        biased;
        reply = reply => done(&reply.map_err(|_| unavailable)?),
        () = state.stopping.cancelled() => Err(unavailable),
    }
}

/// Deletes the state of a share-partition.
///
/// # Errors
/// [`StateError`].
pub async fn delete(state: &Arc<CoordinatorState>, key: &ShareKey) -> Result<(), StateError> {
    let exists = exists(state, key);
    let asked = shard(state, key).await?;
    let asked = asked.ask(state, |states, _, token, out| {
        states.delete(key, exists, token, out);
    });
    done(&asked.await?)
}

/// The state of a share-partition without its batches.
///
/// # Errors
/// [`StateError`].
pub async fn summary(state: &Arc<CoordinatorState>, key: &ShareKey) -> Result<Summary, StateError> {
    let exists = exists(state, key);
    let shard = shard(state, key).await?;
    shard.read(|states| states.summary(key, exists))
}
