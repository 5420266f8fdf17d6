//! EndTxn (key 26): commits or aborts a transaction (KIP-98). The answer is sent when the decision is
//! durable. From version 5 on it has the producer's next epoch (KIP-890).

use dlog_broker_context::Context;
use dlog_security::acl::Operation;
use dlog_transactions::{
    EndTxn, Producer, Reply, TransactionApi, TransactionError, TransactionVersion,
};
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};

use super::permission::check_transactional_id;

/// Clients of version 2 of the transaction protocol send this version.
const TRANSACTION_V2: i16 = 5;

/// Time between two checks whether a backup still holds commits back.
const HOLD_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(2);

/// Answers EndTxn.
pub async fn handle(ctx: &Context, request: EndTxnRequest) -> EndTxnResponse {
    let (code, producer) = match end(ctx, &request).await {
        Ok(producer) => (0, producer),
        Err(error) => {
            let code = error.code_for(TransactionApi::EndTxn, ctx.version);
            (code, Producer::NONE)
        }
    };
    EndTxnResponse::default()
        .with_error_code(code)
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
}

async fn end(ctx: &Context, request: &EndTxnRequest) -> Result<Producer, TransactionError> {
    let id = &request.transactional_id;
    check_transactional_id(&ctx.rights(), Operation::Write, id)?;
    let end = EndTxn {
        transactional_id: id.to_string(),
        producer: Producer {
            id: request.producer_id.0,
            epoch: request.producer_epoch,
        },
        committed: request.committed,
        client_version: if ctx.version >= TRANSACTION_V2 {
            TransactionVersion::V2
        } else {
            TransactionVersion::V0
        },
    };
    let transactions = &ctx.state.transactions;
    let shard = transactions
        .shard(&ctx.state, &end.transactional_id)
        .await?;
    // A backup holds commits for some milliseconds. A client that got an error would wait much longer before its next attempt.
    while end.committed && shard.read(|machine| machine.holds_commits(ctx.state.time())) {
        tokio::time::sleep(HOLD_CHECK_INTERVAL).await;
    }
    let asked = shard.ask_briefly(&ctx.state, |machine, time, token, effects| {
        machine.end_txn(time, &end, token, effects);
    });
    match asked.await? {
        Reply::EndTxn(result) => result,
        _ => Err(TransactionError::UnknownServerError),
    }
}
