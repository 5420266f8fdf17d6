//! DescribeTransactions (key 65): transactional ids, for operators (KIP-664).

use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_client_apis::permission::check_transactional_id;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_security::acl::{Operation, Resource};
use dlog_transactions::{TransactionDescription, TransactionError};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

/// Answers DescribeTransactions.
pub async fn handle(
    ctx: &Context,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let rights = ctx.rights();
    let mut states = Vec::new();
    // Answer an id only once, even if the request names it often. Otherwise a small request could cause an
    // answer of any size.
    let ids: Vec<_> = named_once(&request.transactional_ids, Clone::clone)
        .map(|(id, _)| id.clone())
        .collect();
    for id in ids {
        let state = match describe(ctx, &rights, &id).await {
            Ok(found) => shown(&rights, &found),
            Err(error) => TransactionState::default()
                .with_error_code(error.code())
                .with_transaction_timeout_ms(0)
                .with_transaction_start_time_ms(0),
        };
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

async fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    id: &TransactionalId,
) -> Result<TransactionDescription, TransactionError> {
    check_transactional_id(rights, Operation::Describe, id)?;
    let shard = ctx.state.transactions.shard(&ctx.state, id).await?;
    shard.read(|machine| machine.describe_transaction(id))
}

/// The transaction, without the topics that the caller may not see.
fn shown(rights: &Rights<'_>, found: &TransactionDescription) -> TransactionState {
    // The partitions are sorted, so those of one topic follow each other.
    let topics = found.partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.filter_map(|partitions| {
        let name = &*partitions.first()?.topic;
        let is_visible = rights.sees(Operation::Describe, Resource::topic(name));
        is_visible.then(|| {
            let partitions = partitions.iter().map(|partition| partition.partition);
            TopicData::default()
                .with_topic(TopicName(text(name)))
                .with_partitions(partitions.collect())
        })
    });
    TransactionState::default()
        .with_transaction_state(StrBytes::from_static_str(found.state.as_str()))
        .with_transaction_timeout_ms(found.timeout_ms)
        .with_transaction_start_time_ms(found.start_ms)
        .with_producer_id(ProducerId(found.producer.id))
        .with_producer_epoch(found.producer.epoch)
        .with_topics(topics.collect())
}
