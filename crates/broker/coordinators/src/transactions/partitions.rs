//! Whether partitions are part of a producer's transaction (KIP-890).
//!
//! A batch that is appended after its transaction has ended would begin a transaction that never ends. So the coordinator is
//! asked before the first batch of a transaction is appended to a partition. For clients of version 2 the server also adds the
//! partition; for older ones it only verifies it. The caller holds a guard of the log ([`dlog_storage::VerificationGuard`]),
//! which the end of a transaction invalidates. So the append is refused if the transaction has ended since the answer.

use std::sync::Arc;
use std::time::Duration;

use dlog_transactions::{
    AddPartitions, Producer, Reply, TopicPartition, TransactionError, TransactionVersion,
};
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{Shard, elsewhere, is_final};
use crate::state::CoordinatorState;

/// How partitions become part of a transaction, by the version of the client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The client adds partitions itself, and knows no TRANSACTION_ABORTABLE.
    Verify,
    /// The client adds partitions itself, and knows TRANSACTION_ABORTABLE.
    VerifyAbortable,
    /// The server adds partitions: version 2 of the transaction protocol.
    Add,
}

impl Membership {
    /// The membership of a request's version. `abortable` and `adds` are the first versions of their kind.
    pub fn of(version: i16, abortable: i16, adds: i16) -> Self {
        if version >= adds {
            Self::Add
        } else if version >= abortable {
            Self::VerifyAbortable
        } else {
            Self::Verify
        }
    }
}

/// The result for each partition, in the order of `partitions`.
pub async fn join(
    state: &Arc<CoordinatorState>,
    transactional_id: &str,
    producer: Producer,
    partitions: Vec<TopicPartition>,
    membership: Membership,
) -> Vec<Result<(), ResponseError>> {
    let count = partitions.len();
    let request = AddPartitions {
        transactional_id: transactional_id.to_owned(),
        producer,
        client_version: TransactionVersion::V2,
        partitions,
    };
    let place = state.transactions.place(state, transactional_id).await;
    let own = state.node_id();
    let results = match place.map(|place| place.leader) {
        Ok(Some(node)) if node != own => elsewhere::join(state, node, &request, membership).await,
        Ok(_) => join_here(state, request, membership).await,
        Err(error) => vec![Err(error_of(error)); count],
    };
    let results = results.into_iter();
    results
        .map(|result| result.map_err(|error| client_error(error, membership)))
        .collect()
}

async fn join_here(
    state: &Arc<CoordinatorState>,
    request: AddPartitions,
    membership: Membership,
) -> Vec<Result<(), ResponseError>> {
    let count = request.partitions.len();
    let shard = state
        .transactions
        .shard(state, &request.transactional_id)
        .await;
    let shard = match shard {
        Ok(shard) => shard,
        Err(error) => return vec![Err(error_of(error)); count],
    };
    if membership == Membership::Add {
        return vec![add(state, &shard, request).await.map_err(error_of); count];
    }
    let results = verify(state, &shard, &request).await.into_iter();
    results.map(|result| result.map_err(error_of)).collect()
}

/// Whether each partition of a request is part of its transaction. A deposed coordinator returns no final refusal.
pub async fn verify(
    state: &CoordinatorState,
    shard: &Shard,
    request: &AddPartitions,
) -> Vec<Result<(), TransactionError>> {
    let verified = shard.read(|machine| machine.verify_partitions(request));
    let mut results: Vec<_> = verified.into_iter().map(|(_, result)| result).collect();
    if results.iter().any(|it| it.is_err_and(is_final))
        && let Err(error) = Box::pin(shard.confirm(state)).await
    {
        results.fill(Err(error));
    }
    results
}

/// How long, and with which pause, the addition of partitions is retried while the end of the last transaction is written: the
/// client already has the answer that it ended.
pub(super) fn retry_limits(state: &CoordinatorState) -> (Duration, Duration) {
    let settings = &state.settings().transactions;
    let max_wait = settings.add_partitions_to_txn_retry_backoff_max_ms;
    let pause = settings.add_partitions_to_txn_retry_backoff_ms;
    (
        Duration::from_millis(max_wait),
        Duration::from_millis(pause),
    )
}

/// Adds partitions, and retries as [`retry_limits`] says.
async fn add(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    request: AddPartitions,
) -> Result<(), TransactionError> {
    let (max_wait, pause) = retry_limits(state);
    let deadline = Instant::now() + max_wait;
    loop {
        let ended = shard.extra.ended.notified();
        tokio::pin!(ended);
        // From here on an end is not missed.
        ended.as_mut().enable();
        let added = add_once(state, shard, request.clone()).await;
        if added != Err(TransactionError::ConcurrentTransactions) || Instant::now() >= deadline {
            return added;
        }
        // Try again in both cases: after an end, and after the pause.
        let _ = tokio::time::timeout(pause, ended).await;
    }
}

/// Adds partitions to a transaction.
///
/// # Errors
/// The error of the coordinator.
pub async fn add_once(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    request: AddPartitions,
) -> Result<(), TransactionError> {
    let asked = shard.ask_briefly(state, |machine, time, token, effects| {
        machine.add_partitions(time, request, token, effects);
    });
    match asked.await? {
        Reply::AddPartitions(result) => result,
        _ => Err(TransactionError::UnknownServerError),
    }
}

fn error_of(error: TransactionError) -> ResponseError {
    ResponseError::try_from_code(error.code()).unwrap_or(ResponseError::UnknownServerError)
}

/// Translates the coordinator's error for the client, as Kafka does.
fn client_error(error: ResponseError, membership: Membership) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if membership == Membership::Verify => {
            ResponseError::InvalidTxnState
        }
        error => error,
    }
}
