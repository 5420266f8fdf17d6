//! DescribeTopicPartitions (key 75): topics in pages (KIP-966).

use dlog_broker_client_apis::authorized;
use dlog_broker_client_apis::message_parts::text;
use dlog_broker_client_apis::metadata::SeenPartition;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_coordinators::topics;
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};

/// Most partitions in one answer, whatever the client asks for
/// (`max.request.partition.size.limit` in Kafka).
const MAX_PARTITIONS: i32 = 2000;

/// Answers DescribeTopicPartitions.
pub async fn handle(
    ctx: &Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let rights = ctx.rights();
    let image = rights.image();
    let is_named = !request.topics.is_empty();
    let mut names: Vec<String> = if !is_named {
        image.topics().map(|topic| topic.name.to_string()).collect()
    } else {
        request
            .topics
            .iter()
            .map(|topic| topic.name.to_string())
            .collect()
    };
    names.sort();
    names.dedup();
    let (first_topic, first_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.to_string(), cursor.partition_index.max(0)),
        None => (String::new(), 0),
    };
    names.retain(|name| *name >= first_topic);
    let mut room = request.response_partition_limit.clamp(1, MAX_PARTITIONS) as usize;
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in names {
        let on = Resource::topic(&name);
        if !is_named && !rights.sees(Operation::Describe, on) {
            continue;
        }
        if is_named && let Err(denied) = rights.check(Operation::Describe, on) {
            response.topics.push(refusal(&name, denied.code));
            continue;
        }
        let Some(topic) = image.topic(&name) else {
            response.topics.push(refusal(&name, why_unknown(&name)));
            continue;
        };
        let from = if name == first_topic {
            first_partition as usize
        } else {
            0
        };
        if room == 0 && from < topic.partitions.len() {
            response.next_cursor = Some(cursor(&name, from));
            break;
        }
        let until = topic.partitions.len().min(from.saturating_add(room));
        response
            .topics
            .push(describe(ctx, &rights, topic, from..until));
        room -= until.saturating_sub(from);
        if until < topic.partitions.len() {
            response.next_cursor = Some(cursor(&name, until));
            break;
        }
    }
    response
}

fn cursor(topic: &str, partition: usize) -> Cursor {
    Cursor::default()
        .with_topic_name(TopicName(text(topic)))
        .with_partition_index(i32::try_from(partition).unwrap_or(i32::MAX))
}

fn why_unknown(name: &str) -> ResponseError {
    match topics::check_name(name) {
        Ok(()) => ResponseError::UnknownTopicOrPartition,
        Err(error) => error.code,
    }
}

fn refusal(name: &str, error: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(name))))
        .with_error_code(error.code())
}

fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    topic: &TopicImage,
    range: std::ops::Range<usize>,
) -> DescribeTopicPartitionsResponseTopic {
    let hosted = ctx.state.partitions.topic_by_id(topic.id);
    let partitions = topic
        .partitions
        .iter()
        .enumerate()
        .take(range.end)
        .skip(range.start)
        .map(|(index, partition)| {
            let seen = SeenPartition::of(
                ctx,
                rights.image(),
                hosted.as_deref(),
                (topic.id, index),
                partition,
            );
            DescribeTopicPartitionsResponsePartition::default()
                .with_error_code(seen.error_code)
                .with_partition_index(seen.index)
                .with_leader_id(seen.leader)
                .with_leader_epoch(partition.leader_epoch)
                .with_replica_nodes(seen.replicas)
                .with_isr_nodes(seen.in_sync)
                .with_eligible_leader_replicas(Some(seen.eligible_leaders))
                .with_last_known_elr(Some(Vec::new()))
                .with_offline_replicas(seen.offline)
        });
    let operations = authorized::operations(rights, true, Resource::topic(&topic.name));
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(&*topic.name))))
        .with_topic_id(topic.id)
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations)
}
