//! Transactions that another node coordinates. AddPartitionsToTxn asks that node whether partitions that this node leads are part
//! of a transaction (KIP-890).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use dlog_broker_cluster::waiting::coordinates;
use dlog_client::ClientError;
use dlog_metadata::MetadataImage;
use dlog_transactions::{AddPartitions, TopicPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, ProducerId, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::STATE_TOPIC;
use super::partitions::{Membership, retry_limits};
use crate::state::CoordinatorState;

/// The version that brokers send.
const VERSION: i16 = 5;

/// The result for each partition, in their order.
pub(super) async fn join(
    state: &Arc<CoordinatorState>,
    coordinator: i32,
    request: &AddPartitions,
    membership: Membership,
) -> Vec<Result<(), ResponseError>> {
    let (max_wait, pause) = retry_limits(state);
    let deadline = Instant::now() + max_wait;
    let asked = question(request, membership != Membership::Add);
    let busy = ResponseError::ConcurrentTransactions.code();
    let id = &request.transactional_id;
    let is_leader = |image: &MetadataImage| coordinates(image, coordinator, STATE_TOPIC, id);
    let codes = loop {
        let answer = pin!(ask(state, coordinator, &asked));
        let answer = state
            .cluster
            .while_linked_leader(coordinator, is_leader, answer);
        match answer.await {
            Ok(codes) => {
                let is_busy = codes.values().any(|code| *code == busy);
                if membership != Membership::Add || !is_busy || Instant::now() >= deadline {
                    break codes;
                }
            }
            Err(error) => {
                tracing::debug!(coordinator, %error, "the coordinator of a transaction cannot be reached");
                break BTreeMap::new();
            }
        }
        tokio::time::sleep(pause).await;
    };
    let result = |partition: &TopicPartition| {
        let Some(code) = codes.get(partition) else {
            return Err(ResponseError::CoordinatorNotAvailable);
        };
        match ResponseError::try_from_code(*code) {
            _ if *code == 0 => Ok(()),
            // This node leads the partitions, so they exist: the coordinator's metadata are older.
            Some(ResponseError::UnknownTopicOrPartition | ResponseError::OperationNotAttempted) => {
                Err(ResponseError::CoordinatorNotAvailable)
            }
            error => Err(error.unwrap_or(ResponseError::UnknownServerError)),
        }
    };
    request.partitions.iter().map(result).collect()
}

fn question(request: &AddPartitions, verify_only: bool) -> AddPartitionsToTxnRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in &request.partitions {
        let indexes = topics.entry(&partition.topic).or_default();
        indexes.push(partition.partition);
    }
    let topics = topics.into_iter().map(|(name, indexes)| {
        AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text(name)))
            .with_partitions(indexes)
    });
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(TransactionalId(text(&request.transactional_id)))
        .with_producer_id(ProducerId(request.producer.id))
        .with_producer_epoch(request.producer.epoch)
        .with_verify_only(verify_only)
        .with_topics(topics.collect());
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

/// The error code of each partition.
async fn ask(
    state: &Arc<CoordinatorState>,
    coordinator: i32,
    request: &AddPartitionsToTxnRequest,
) -> Result<BTreeMap<TopicPartition, i16>, ClientError> {
    let peer = state.cluster.lane(coordinator).await?;
    let answer = peer.call(request, VERSION).await?;
    let transactions = answer.results_by_transaction.iter();
    let topics = transactions.flat_map(|transaction| &transaction.topic_results);
    let codes = topics.flat_map(|topic| {
        let partitions = topic.results_by_partition.iter();
        partitions.map(|one| {
            let partition = TopicPartition::new(&topic.name, one.partition_index);
            (partition, one.partition_error_code)
        })
    });
    let mut by_partition = BTreeMap::new();
    by_partition.extend(codes);
    Ok(by_partition)
}
