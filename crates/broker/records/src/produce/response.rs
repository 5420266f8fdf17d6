//! The answer to a producer: the result of each batch, and the leaders of partitions that have moved.

use dlog_broker_context::Context;
use dlog_broker_context::endpoints::leader_endpoints;
use dlog_broker_context::reply::Reply;
use dlog_broker_hosting::reads::current_leader::{current_leader, is_elsewhere};
use dlog_protocol::{ProtocolError, encode_response};
use dlog_storage::Appended;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use kafka_protocol::messages::{ApiKey, BrokerId, ProduceResponse};
use kafka_protocol::protocol::StrBytes;

use super::{BatchRefusal, named};

/// Versions from this one on contain the leader of a partition that is refused.
const CURRENT_LEADER: i16 = 10;

/// The result of a batch in the partition with this index.
pub(super) fn slot(
    index: i32,
    result: &Result<Appended, BatchRefusal>,
) -> PartitionProduceResponse {
    let mut slot = PartitionProduceResponse::default().with_index(index);
    match result {
        Ok(appended) => {
            slot.base_offset = appended.base_offset;
            slot.log_append_time_ms = appended.log_append_time_ms.unwrap_or(-1);
            slot.log_start_offset = appended.log_start_offset;
        }
        Err(refusal) => {
            slot.log_start_offset = -1;
            fail(&mut slot, refusal);
        }
    }
    slot
}

/// Replaces the result of a batch by a refusal.
pub(super) fn fail(slot: &mut PartitionProduceResponse, refusal: &BatchRefusal) {
    slot.error_code = refusal.code.code();
    slot.base_offset = -1;
    slot.log_append_time_ms = -1;
    slot.error_message =
        (!refusal.message.is_empty()).then(|| StrBytes::from_string(refusal.message.clone()));
    slot.record_errors = refusal
        .records
        .iter()
        .map(|(index, message)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(*index)
                .with_batch_index_error_message(Some(StrBytes::from_string(message.clone())))
        })
        .collect();
}

/// The error codes of the refused batches.
pub(super) fn error_codes(response: &ProduceResponse) -> impl Iterator<Item = i16> {
    let topics = response.responses.iter();
    let slots = topics.flat_map(|topic| &topic.partition_responses);
    slots.map(|slot| slot.error_code).filter(|&code| code != 0)
}

/// Encodes a response whose results are final.
pub(super) fn encode(
    ctx: &Context,
    correlation_id: i32,
    mut response: ProduceResponse,
) -> Result<Reply, ProtocolError> {
    let errors: Vec<_> = error_codes(&response).collect();
    let has_moved = |code: &i16| ResponseError::try_from_code(*code).is_some_and(is_elsewhere);
    if ctx.version >= CURRENT_LEADER && errors.iter().any(has_moved) {
        name_leaders(ctx, &mut response);
    }
    let frame = encode_response(ApiKey::Produce, ctx.version, correlation_id, &response)?;
    Ok(Reply {
        errors,
        ..Reply::bytes(frame)
    })
}

/// Adds the current leader, and its endpoint, to results that were refused because another node leads the partition.
fn name_leaders(ctx: &Context, response: &mut ProduceResponse) {
    let image = ctx.state.image();
    let mut leaders = Vec::new();
    for topic in &mut response.responses {
        let named = named(ctx.version, topic.topic_id, &topic.name);
        for slot in &mut topic.partition_responses {
            let error = ResponseError::try_from_code(slot.error_code);
            let leader = error
                .filter(|error| is_elsewhere(*error))
                .and_then(|_| current_leader(&image, named, slot.index));
            if let Some(leader) = leader {
                slot.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(BrokerId(leader.node_id))
                    .with_leader_epoch(leader.epoch);
                leaders.push(leader);
            }
        }
    }
    let endpoints = leader_endpoints(ctx, &image, leaders.into_iter()).into_iter();
    response.node_endpoints = endpoints
        .map(|(broker, endpoint)| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(broker.node_id))
                .with_host(StrBytes::from_string(endpoint.host))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.map(StrBytes::from_string))
        })
        .collect();
}
