//! AddOffsetsToTxn (key 25): adds the partition of `__consumer_offsets` that belongs to a group to a
//! transaction (KIP-98).

use dlog_broker_context::Context;
use dlog_broker_coordinators::groups::OFFSETS_TOPIC;
use dlog_broker_coordinators::transactions::add_once;
use dlog_transactions::{
    AddPartitions, Producer, TopicPartition, TransactionApi, TransactionError, TransactionVersion,
};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::permission::check_offsets_in_transaction;

/// Answers AddOffsetsToTxn.
pub async fn handle(ctx: &Context, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let response = AddOffsetsToTxnResponse::default();
    let (id, group_id) = (&request.transactional_id, &request.group_id);
    if let Err(code) = check_offsets_in_transaction(&ctx.rights(), id, group_id) {
        return response.with_error_code(code);
    }
    let code = match add(ctx, &request).await {
        Ok(()) => 0,
        Err(error) => error.code_for(TransactionApi::AddOffsetsToTxn, ctx.version),
    };
    response.with_error_code(code)
}

async fn add(ctx: &Context, request: &AddOffsetsToTxnRequest) -> Result<(), TransactionError> {
    // Another node may coordinate the group: only its place matters.
    let place = ctx.state.groups.place(&ctx.state, &request.group_id).await;
    let place = place.map_err(|_| TransactionError::CoordinatorNotAvailable)?;
    let add = AddPartitions {
        transactional_id: request.transactional_id.to_string(),
        producer: Producer {
            id: request.producer_id.0,
            epoch: request.producer_epoch,
        },
        client_version: TransactionVersion::V0,
        partitions: vec![TopicPartition::new(OFFSETS_TOPIC, place.partition)],
    };
    let transactions = &ctx.state.transactions;
    let shard = transactions
        .shard(&ctx.state, &add.transactional_id)
        .await?;
    add_once(&ctx.state, &shard, add).await
}
