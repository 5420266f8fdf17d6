//! ListPartitionReassignments (key 46, KIP-455): the partitions that are getting other replicas.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};

/// Answers ListPartitionReassignments.
pub async fn handle(
    ctx: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let response = ListPartitionReassignmentsResponse::default();
    let rights = ctx.rights();
    if let Err(denied) = rights.check(Operation::Describe, Resource::CLUSTER) {
        return response
            .with_error_code(denied.code.code())
            .with_error_message(Some(text(denied.message)));
    }
    let image = rights.image();
    let topics = match &request.topics {
        None => {
            let all = image.topics();
            all.filter_map(|topic| ongoing(topic, |_| true)).collect()
        }
        Some(asked) => {
            let found = asked.iter().filter_map(|asked| {
                let topic = image.topic(&asked.name)?;
                ongoing(topic, |index| asked.partition_indexes.contains(&index))
            });
            found.collect()
        }
    };
    response.with_error_message(None).with_topics(topics)
}

fn ongoing(topic: &TopicImage, asked: impl Fn(i32) -> bool) -> Option<OngoingTopicReassignment> {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let partitions = topic.partitions.iter().zip(0..);
    let moving = partitions.filter(|(now, index)| asked(*index) && now.is_moving());
    let moving = moving.map(|(now, index)| {
        OngoingPartitionReassignment::default()
            .with_partition_index(index)
            .with_replicas(ids(&now.replicas))
            .with_adding_replicas(ids(&now.adding))
            .with_removing_replicas(ids(&now.removing))
    });
    let moving: Vec<_> = moving.collect();
    let answer = OngoingTopicReassignment::default().with_name(TopicName(text(&*topic.name)));
    (!moving.is_empty()).then(|| answer.with_partitions(moving))
}
