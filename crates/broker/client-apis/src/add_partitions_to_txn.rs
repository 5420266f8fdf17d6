//! AddPartitionsToTxn (key 24): adds partitions to a transaction (KIP-98). From version 4 on brokers send it,
//! for several transactions at once. They can also ask whether partitions are part of a transaction without
//! adding them (KIP-890).

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_coordinators::transactions::{add_once, verify};
use dlog_metadata::mirror::MirrorState;
use dlog_security::acl::{Operation, Resource};
use dlog_transactions::{
    AddPartitions, Producer, TopicPartition, TransactionApi, TransactionError, TransactionVersion,
};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::permission::check_transactional_id;

/// Requests come from brokers, with several transactions, from this version on.
const BATCHED: i16 = 4;

/// Answers AddPartitionsToTxn.
pub async fn handle(
    ctx: &Context,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let rights = ctx.rights();
    let response = AddPartitionsToTxnResponse::default();
    if ctx.version < BATCHED {
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        let id = &transaction.transactional_id;
        let results = match check_transactional_id(&rights, Operation::Write, id) {
            Ok(()) => answer(ctx, &rights, &transaction).await,
            Err(error) => results(&transaction.topics, |_, _| error.code()),
        };
        return response.with_results_by_topic_v3_and_below(results);
    }
    if !rights.may(Operation::ClusterAction, Resource::CLUSTER) {
        return response.with_error_code(ResponseError::ClusterAuthorizationFailed.code());
    }
    let mut results = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let of_topics = answer(ctx, &rights, &transaction).await;
        results.push(
            AddPartitionsToTxnResult::default()
                .with_transactional_id(transaction.transactional_id)
                .with_topic_results(of_topics),
        );
    }
    response.with_results_by_transaction(results)
}

async fn answer(
    ctx: &Context,
    rights: &Rights<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let partitions = match check_partitions(rights, ctx.version, &transaction.topics) {
        Ok(partitions) => partitions,
        Err(results) => return results,
    };
    let version = ctx.version;
    let request = AddPartitions {
        transactional_id: transaction.transactional_id.to_string(),
        producer: Producer {
            id: transaction.producer_id.0,
            epoch: transaction.producer_epoch,
        },
        client_version: if version < BATCHED {
            TransactionVersion::V0
        } else {
            TransactionVersion::V2
        },
        partitions,
    };
    let transactions = &ctx.state.transactions;
    let shard = match transactions
        .shard(&ctx.state, &request.transactional_id)
        .await
    {
        Ok(shard) => shard,
        Err(error) => {
            let code = code(version, Err(error));
            return results(&transaction.topics, |_, _| code);
        }
    };
    if transaction.verify_only {
        let verified = verify(&ctx.state, &shard, &request).await;
        // The results are in the order of the request.
        let mut codes = verified.into_iter().map(|result| code(version, result));
        return results(&transaction.topics, |_, _| codes.next().unwrap_or_default());
    }
    let added = code(version, add_once(&ctx.state, &shard, request).await);
    results(&transaction.topics, |_, _| added)
}

/// The partitions of a request. If one of them is forbidden or does not exist, none is added, and every partition gets an
/// error.
fn check_partitions(
    rights: &Rights<'_>,
    version: i16,
    topics: &[AddPartitionsToTxnTopic],
) -> Result<Vec<TopicPartition>, Vec<AddPartitionsToTxnTopicResult>> {
    // Later versions come from brokers, which have checked the topics.
    let may_write = |topic: &str| {
        let on = Resource::topic(topic);
        version >= BATCHED || (!is_internal(topic) && rights.may(Operation::Write, on))
    };
    let (mut partitions, mut errors) = (Vec::new(), Vec::new());
    for topic in topics {
        let known = rights.image().topic(&topic.name);
        let mirrored = known.and_then(|known| rights.image().mirrored(known.id));
        let is_forbidden = !may_write(&topic.name);
        for &index in &topic.partitions {
            let exists = known.is_some_and(|known| known.partition(index).is_some());
            errors.push(match exists {
                _ if is_forbidden => Some(ResponseError::TopicAuthorizationFailed),
                true => mirrored.map(|it| match it.state {
                    MirrorState::Copying => ResponseError::PolicyViolation,
                    // Producers retry until the cut-over has ended.
                    _ => ResponseError::ConcurrentTransactions,
                }),
                false => Some(ResponseError::UnknownTopicOrPartition),
            });
            partitions.push(TopicPartition::new(&topic.name, index));
        }
    }
    if errors.iter().all(Option::is_none) {
        return Ok(partitions);
    }
    let mut errors = errors.into_iter();
    Err(results(topics, |_, _| {
        let error = errors.next().flatten();
        error.unwrap_or(ResponseError::OperationNotAttempted).code()
    }))
}

fn code(version: i16, result: Result<(), TransactionError>) -> i16 {
    let api = TransactionApi::AddPartitionsToTxn;
    result.map_or_else(|error| error.code_for(api, version), |()| 0)
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    mut code: impl FnMut(&str, i32) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut answer = Vec::with_capacity(topics.len());
    for topic in topics {
        let partitions = topic.partitions.iter().map(|&index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(code(&topic.name, index))
        });
        answer.push(
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(partitions.collect()),
        );
    }
    answer
}
