//! DescribeProducers (key 61): the producers with state in a partition (KIP-664).

use std::collections::HashSet;

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::partitions::TopicRef;
use dlog_security::acl::Operation;
use dlog_storage::ProducerSummary;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};

/// Answers DescribeProducers.
pub async fn handle(ctx: &Context, request: DescribeProducersRequest) -> DescribeProducersResponse {
    // Answer a partition only once, even if the request names it often. Otherwise a small request could cause
    // an answer of any size.
    let mut seen = HashSet::new();
    let rights = ctx.rights();
    let answer = |topic: &TopicRequest| {
        let allowed = rights.check_topic(Operation::Read, TopicRef::Name(&topic.name));
        let partitions = topic
            .partition_indexes
            .iter()
            .filter(|index| seen.insert((topic.name.clone(), **index)))
            .map(|&index| {
                let described = match &allowed {
                    Ok(()) => describe(ctx, &topic.name, index),
                    Err(denied) => Err(denied.clone()),
                };
                let answer = PartitionResponse::default().with_partition_index(index);
                match described {
                    Ok(producers) => answer.with_active_producers(producers),
                    Err(error) => answer
                        .with_error_code(error.code.code())
                        .with_error_message(Some(text(error.message))),
                }
            });
        TopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    };
    DescribeProducersResponse::default().with_topics(request.topics.iter().map(answer).collect())
}

fn describe(ctx: &Context, topic: &str, index: i32) -> Result<Vec<ProducerState>, TopicError> {
    let found = ctx.state.find_partition(TopicRef::Name(topic), index);
    let (_, partition) = found.map_err(|error| {
        TopicError::new(error, "This server does not host this topic-partition.")
    })?;
    let log = partition.log();
    let log = log.map_err(|error| TopicError::new(error, "The partition is offline."))?;
    Ok(log.producers().iter().map(shown).collect())
}

fn shown(producer: &ProducerSummary) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp_ms)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.current_txn_start.unwrap_or(-1))
}
