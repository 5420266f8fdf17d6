//! InitProducerId (key 22): gives a producer id to an idempotent or transactional producer. Earlier producers
//! with the same transactional id are fenced (KIP-98, KIP-360).

use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::transactions::prepare_producer_ids;
use dlog_security::acl::{Operation, Resource};
use dlog_transactions::{
    InitProducerId, Producer, Reply, TransactionApi, TransactionError, TransactionState,
};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use super::permission::check_transactional_id;

/// Answers InitProducerId.
pub async fn handle(ctx: &Context, request: InitProducerIdRequest) -> InitProducerIdResponse {
    if let Err(code) = check(&ctx.rights(), &request) {
        return answer(code, Producer { id: -1, epoch: -1 });
    }
    // Id and epoch must be given together.
    if (request.producer_id.0 == -1) != (request.producer_epoch == -1) {
        return answer(
            ResponseError::InvalidRequest.code(),
            Producer { id: -1, epoch: -1 },
        );
    }
    let result = match &request.transactional_id {
        Some(_) => transactional(ctx, &request).await,
        None => idempotent(ctx).await,
    };
    match result {
        Ok(producer) => answer(0, producer),
        Err(code) => answer(code, Producer { id: -1, epoch: -1 }),
    }
}

fn check(rights: &Rights<'_>, request: &InitProducerIdRequest) -> Result<(), i16> {
    if let Some(id) = &request.transactional_id {
        return check_transactional_id(rights, Operation::Write, id)
            .map_err(TransactionError::code);
    }
    // The topic is not known yet. A denial must not suggest WRITE on all topics, so it is one of IDEMPOTENT_WRITE.
    let is_allowed = rights.has_on_any_topic(Operation::Write)
        || rights.may(Operation::IdempotentWrite, Resource::CLUSTER);
    is_allowed
        .then_some(())
        .ok_or(ResponseError::ClusterAuthorizationFailed.code())
}

async fn idempotent(ctx: &Context) -> Result<Producer, i16> {
    if let Some(id) = ctx.state.producer_ids.next() {
        return Ok(Producer { id, epoch: 0 });
    }
    match ctx.state.producer_ids.take(1, &ctx.state.cluster).await {
        Ok(ids) => Ok(Producer {
            id: ids.start,
            epoch: 0,
        }),
        Err(error) => {
            tracing::error!(event = "producer_ids_failed", connection = ctx.connection.id, %error, "no producer id could be allocated");
            Err(error.code.code())
        }
    }
}

async fn transactional(ctx: &Context, request: &InitProducerIdRequest) -> Result<Producer, i16> {
    let id = request.transactional_id.as_ref().map(|id| id.0.to_string());
    let known = Producer {
        id: request.producer_id.0,
        epoch: request.producer_epoch,
    };
    let init = InitProducerId {
        transactional_id: id.unwrap_or_default(),
        timeout_ms: request.transaction_timeout_ms,
        expected: (known != Producer::NONE).then_some(known),
    };
    let code_of =
        |error: TransactionError| error.code_for(TransactionApi::InitProducerId, ctx.version);
    if init.transactional_id.is_empty() {
        // An empty id is invalid. Refuse it before a coordinator is started for it.
        return Err(code_of(TransactionError::InvalidRequest));
    }
    let transactions = &ctx.state.transactions;
    let shard = transactions.shard(&ctx.state, &init.transactional_id).await;
    let shard = shard.map_err(code_of)?;
    prepare_producer_ids(&ctx.state, &shard).await;
    let mut was_open = false;
    let asked = shard.ask_briefly(&ctx.state, |machine, time, token, effects| {
        let found = machine.describe_transaction(&init.transactional_id);
        was_open = found.is_ok_and(|found| found.state == TransactionState::Ongoing);
        machine.init_producer_id(time, &init, token, effects);
    });
    let result = asked.await.and_then(|reply| match reply {
        Reply::InitProducerId(result) => result,
        _ => Err(TransactionError::UnknownServerError),
    });
    // A producer that names its id and epoch aborts its own transaction.
    if was_open && init.expected.is_none() {
        let code = match result {
            // The abort has begun, and the client repeats its request until the end.
            Ok(_) | Err(TransactionError::ConcurrentTransactions) => 0,
            Err(error) => error.code(),
        };
        let change = format!("aborted the transaction of {}", init.transactional_id);
        ctx.audit(Subject::Data, &change, code);
    }
    result.map_err(code_of)
}

fn answer(code: i16, producer: Producer) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(code)
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_ongoing_txn_producer_id(ProducerId(-1))
        .with_ongoing_txn_producer_epoch(-1)
}
