//! Transactions in the server: their part of the common shell ([`crate::coordinator`]), and the work that is done for them.
//!
//! - `markers` writes the end markers into the partitions, on whichever nodes lead them;
//! - `partitions` finds out, for a produce or a commit of offsets, whether a partition is part of a
//!   transaction, and adds it where the client leaves that to the server (KIP-890). The transaction's coordinator may be
//!   another node.
//!
//! Invariants: a producer id is handed to a coordinator once. Work is done outside of the coordinator's lock, and its result is a
//! step of its own.

mod elsewhere;
mod markers;
mod partitions;

use std::sync::Arc;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_node::partitions::Partition;
use dlog_env::task::boxed;
use dlog_transactions::{
    Applied, Reply, TransactionConfig, TransactionCoordinator, TransactionError, TransactionLimits,
    TransactionVersion, Work,
};
use tokio::sync::Notify;

use crate::coordinator::{self, Coordinators, Kind, Stored};
use crate::state::CoordinatorState;
pub use markers::through_groups;
pub use partitions::add_once;
pub use partitions::verify;
pub use partitions::{Membership, join};

/// Name of the topic that transactions are kept in.
pub const STATE_TOPIC: &str = dlog_backup::recovered_metadata::TRANSACTION_TOPIC;

/// Producer ids that a coordinator takes at once.
const PRODUCER_ID_COUNT: i64 = 20;

/// Coordinators of transactions.
pub struct TransactionKind;

/// The transactions of this node.
pub type Transactions = Coordinators<TransactionKind>;

/// The transactional ids of one partition of the topic.
pub type Shard = coordinator::Shard<TransactionKind>;

/// Data that is kept for each coordinator.
#[derive(Default)]
pub struct TransactionEnds {
    /// Notified when a transaction ends, for requests that wait to begin the next one.
    ended: Notify,
}

impl Kind for TransactionKind {
    type Machine = TransactionCoordinator;
    type Error = TransactionError;
    type Extra = TransactionEnds;

    const TOPIC: &'static str = STATE_TOPIC;
    const UNAVAILABLE: TransactionError = TransactionError::CoordinatorNotAvailable;
    const NOT_COORDINATOR: TransactionError = TransactionError::NotCoordinator;

    fn new_topic(state: &CoordinatorState) -> NewTopic {
        let config = |name: &str, value: String| (name.to_owned(), value);
        let settings = &state.settings().transactions;
        let segment_bytes = settings.transaction_state_log_segment_bytes;
        NewTopic {
            name: STATE_TOPIC.to_owned(),
            partitions: settings.transaction_state_log_num_partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: vec![
                config("cleanup.policy", "compact".to_owned()),
                config("compression.type", "uncompressed".to_owned()),
                config("segment.bytes", segment_bytes.to_string()),
                config("unclean.leader.election.enable", "false".to_owned()),
            ],
        }
    }

    fn all_of(state: &CoordinatorState) -> &Transactions {
        &state.transactions
    }

    fn machine(state: &CoordinatorState, leader_epoch: i32) -> TransactionCoordinator {
        TransactionCoordinator::new(config(state), leader_epoch)
    }

    fn apply(machine: &mut TransactionCoordinator, partition: &Partition, stored: Stored<'_>) {
        let Stored::Record {
            offset, key, value, ..
        } = stored
        else {
            return;
        };
        let partition = partition.index;
        match machine.apply_record(key, value) {
            Ok(Applied::Yes) => {}
            Ok(Applied::OtherKind) => {
                tracing::debug!(partition, offset, "a record of another kind is ignored");
            }
            Err(error) => {
                tracing::warn!(event = "coordinator_record_skipped", partition, offset, %error, "a record of the transaction log is skipped");
            }
        }
    }

    fn is_final_refusal(reply: &Reply) -> bool {
        match reply {
            Reply::InitProducerId(result) | Reply::EndTxn(result) => result.is_err_and(is_final),
            Reply::AddPartitions(result) => result.is_err_and(is_final),
        }
    }

    fn work(state: &Arc<CoordinatorState>, shard: &Arc<Shard>, work: Work) {
        match work {
            Work::WriteMarkers(markers) => {
                let (state, shard) = (state.clone(), shard.clone());
                tokio::spawn(boxed(async move {
                    tokio::select! {
                        biased;
                        () = shard.ended() => {}
                        () = markers::write(&state, &shard, markers) => {}
                    }
                }));
            }
            Work::NeedProducerIds => {
                let (state, shard) = (state.clone(), shard.clone());
                tokio::spawn(boxed(
                    async move { give_producer_ids(&state, &shard).await },
                ));
            }
            Work::Ended { transactional_id } => {
                tracing::debug!(%transactional_id, "a transaction has ended");
                shard.extra.ended.notify_waiters();
            }
        }
    }
}

/// Whether an error follows from the state of a coordinator, and ends a transaction or its producer.
fn is_final(error: TransactionError) -> bool {
    use TransactionError::{
        InvalidProducerIdMapping, InvalidTxnState, PolicyViolation, ProducerFenced,
        TransactionAbortable,
    };
    matches!(
        error,
        InvalidProducerIdMapping
            | InvalidTxnState
            | PolicyViolation
            | ProducerFenced
            | TransactionAbortable
    )
}

/// The server's settings for transactions.
fn config(state: &CoordinatorState) -> TransactionConfig {
    let settings = &state.settings().transactions;
    TransactionConfig {
        max_timeout_ms: settings.transaction_max_timeout_ms,
        id_expiration_ms: settings.transactional_id_expiration_ms,
        id_expiration_check_interval_ms: settings
            .transaction_remove_expired_transaction_cleanup_interval_ms,
        transaction_version: TransactionVersion::V2,
        limits: TransactionLimits::default(),
    }
}

/// Whether batches of transactions whose client adds the partitions are verified.
pub fn verification_is_on(state: &CoordinatorState) -> bool {
    let settings = state.settings();
    settings
        .transactions
        .transaction_partition_verification_enable
}

/// Makes sure that the shard has a producer id for the next producer.
pub async fn prepare_producer_ids(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
    if shard.read(TransactionCoordinator::producer_ids_left) == 0 {
        give_producer_ids(state, shard).await;
    }
}

/// Gives producer ids to a shard. If that fails, the next request that needs one tries again.
async fn give_producer_ids(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
    let range = match state
        .producer_ids
        .take(PRODUCER_ID_COUNT, &state.cluster)
        .await
    {
        Ok(range) => range,
        Err(error) => {
            tracing::error!(event = "producer_ids_failed", %error, "no producer ids for transactions could be allocated");
            return;
        }
    };
    shard.step(state, |machine, _, _| machine.add_producer_ids(range));
}
