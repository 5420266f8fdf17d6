//! Access to the durable state of share-partitions, for the leaders of the partitions and the coordinators of their groups. A
//! share coordinator keeps it, on this node or on another one (KIP-932).
//!
//! Invariant: writes of a share-partition are stored in the order in which they were requested.

use std::sync::Arc;
use std::time::Duration;

use dlog_share::{PartitionState, Reply, ShareKey, StateError, Summary};
use tokio::sync::oneshot::Receiver;
use tokio::time::Instant;

use super::coordinator_client;
use super::store::{self, Change};
use crate::state::CoordinatorState;

/// How long a write is retried while there is no share coordinator, for example while another node takes over.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The node that keeps the state, if it is another one.
async fn elsewhere(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
) -> Result<Option<i32>, StateError> {
    let place = state.share_states.place(state, &key.to_string()).await?;
    let own = state.node_id();
    Ok(place.leader.filter(|leader| *leader != own))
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
    match elsewhere(state, key).await? {
        None => store::initialize(state, key, state_epoch, start_offset).await,
        Some(node) => {
            coordinator_client::initialize(state, node, key, state_epoch, start_offset).await
        }
    }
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
    match elsewhere(state, key).await? {
        None => store::read(state, key, leader_epoch).await,
        Some(node) => coordinator_client::read(state, node, key, leader_epoch).await,
    }
}

/// Deletes the state of a share-partition.
///
/// # Errors
/// [`StateError`].
pub async fn delete(state: &Arc<CoordinatorState>, key: &ShareKey) -> Result<(), StateError> {
    match elsewhere(state, key).await? {
        None => store::delete(state, key).await,
        Some(node) => coordinator_client::delete(state, node, key).await,
    }
}

/// The state of a share-partition without its batches.
///
/// # Errors
/// [`StateError`].
pub async fn summary(state: &Arc<CoordinatorState>, key: &ShareKey) -> Result<Summary, StateError> {
    match elsewhere(state, key).await? {
        None => store::summary(state, key).await,
        Some(node) => coordinator_client::summary(state, node, key).await,
    }
}

/// The result of a write, which may not be known yet.
pub enum PendingWrite {
    /// A share coordinator on this node answers later.
    Here(Receiver<Reply>),
    /// The result is known.
    Done(Result<(), StateError>),
}

impl PendingWrite {
    /// Waits for the result.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn outcome(self, state: &Arc<CoordinatorState>) -> Result<(), StateError> {
        match self {
            Self::Done(result) => result,
            Self::Here(reply) => store::outcome(state, reply).await,
        }
    }
}

/// Stores changes for the leader of a share-partition, in this order, and after the changes of all calls that have returned.
pub async fn write(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
    leader_epoch: i32,
    changes: &[Change],
) -> Vec<PendingWrite> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let error = match write_once(state, key, leader_epoch, changes).await {
            Ok(writing) => return writing,
            Err(error) => error,
        };
        let may_pass = matches!(
            error,
            StateError::NotCoordinator
                | StateError::CoordinatorNotAvailable
                | StateError::CoordinatorLoadInProgress
        );
        if !may_pass || Instant::now() >= deadline || state.stopping.is_cancelled() {
            let same = changes.iter().map(|_| PendingWrite::Done(Err(error)));
            return same.collect();
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Tries to store changes once. An error applies to all of them.
async fn write_once(
    state: &Arc<CoordinatorState>,
    key: &ShareKey,
    leader_epoch: i32,
    changes: &[Change],
) -> Result<Vec<PendingWrite>, StateError> {
    Ok(match elsewhere(state, key).await? {
        None => {
            let writing = store::write(state, key, leader_epoch, changes).await?;
            writing.into_iter().map(PendingWrite::Here).collect()
        }
        Some(node) => {
            let written =
                coordinator_client::write(state, node, key, leader_epoch, changes).await?;
            written.into_iter().map(PendingWrite::Done).collect()
        }
    })
}
