//! CreateTopics (key 19): topics with their partitions and settings (KIP-4, KIP-195, KIP-525).

use std::sync::Arc;

use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_context::access::{Mutations, Rights};
use dlog_broker_context::{BrokerState, Context};
use dlog_broker_coordinators::topics::{NewTopic, TopicError};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::configs::in_force;

/// The first version with `THROTTLING_QUOTA_EXCEEDED`.
const STRICT_QUOTA: i16 = 6;

/// Answers CreateTopics.
pub async fn handle(ctx: &Context, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let CreateTopicsRequest {
        topics,
        validate_only,
        ..
    } = request;
    let rights = ctx.rights();
    let mut mutations = Mutations::new(ctx, ctx.version >= STRICT_QUOTA);
    let mut results = Vec::with_capacity(topics.len());
    for (topic, repeated) in named_once(&topics, |topic| topic.name.clone()) {
        results.push(match repeated {
            true => refused(topic, &TopicError::duplicate_topic()),
            false => match create(&mut mutations, &rights, topic, validate_only).await {
                Ok(image) => created(&ctx.state, &rights, &image),
                Err(error) => refused(topic, &error),
            },
        });
    }
    CreateTopicsResponse::default()
        .with_topics(results)
        .with_throttle_time_ms(mutations.throttle())
}

async fn create(
    mutations: &mut Mutations<'_>,
    rights: &Rights<'_>,
    topic: &CreatableTopic,
    validate_only: bool,
) -> Result<Arc<TopicImage>, TopicError> {
    rights.check_cluster_or_topic(Operation::Create, &topic.name)?;
    let new = planned(topic)?;
    mutations.create(&new, validate_only).await
}

/// The request as the server's own type.
fn planned(topic: &CreatableTopic) -> Result<NewTopic, TopicError> {
    let mut configs = Vec::with_capacity(topic.configs.len());
    for config in &topic.configs {
        let value = config.value.as_ref().ok_or_else(|| {
            let message = format!(
                "Null value not supported for topic configs: {}",
                config.name
            );
            TopicError::new(ResponseError::InvalidConfig, message)
        })?;
        configs.push((config.name.to_string(), value.to_string()));
    }
    let mut assignments: Vec<_> = topic
        .assignments
        .iter()
        .map(|a| {
            (
                a.partition_index,
                a.broker_ids.iter().map(|id| id.0).collect::<Vec<_>>(),
            )
        })
        .collect();
    assignments.sort_by_key(|(index, _)| *index);
    if let Some(twice) = assignments.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        let message = format!(
            "Found multiple manual partition assignments for partition {}",
            twice[0].0
        );
        return Err(TopicError::new(
            ResponseError::InvalidReplicaAssignment,
            message,
        ));
    }
    if assignments
        .iter()
        .enumerate()
        .any(|(at, (index, _))| i32::try_from(at) != Ok(*index))
    {
        return Err(TopicError::new(
            ResponseError::InvalidReplicaAssignment,
            "partitions should be a consecutive 0-based integer sequence",
        ));
    }
    Ok(NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments
            .into_iter()
            .map(|(_, replicas)| replicas)
            .collect(),
        configs,
    })
}

fn created(state: &BrokerState, rights: &Rights<'_>, topic: &TopicImage) -> CreatableTopicResult {
    let answer = CreatableTopicResult::default()
        .with_name(TopicName(text(&*topic.name)))
        .with_topic_id(topic.id)
        .with_error_message(None);
    if !rights.sees(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
        // As Kafka: the numbers of partitions and replicas count as settings.
        return answer
            .with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_configs(Some(Vec::new()));
    }
    let replicas = topic
        .partitions
        .first()
        .map_or(1, |partition| partition.replicas.len());
    answer
        .with_num_partitions(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(replicas).unwrap_or(i16::MAX))
        .with_configs(Some(effective_configs(state, &state.image(), topic)))
}

/// Every setting as it holds for the new topic (KIP-525).
fn effective_configs(
    state: &BrokerState,
    image: &MetadataImage,
    topic: &TopicImage,
) -> Vec<CreatableTopicConfigs> {
    in_force::of_topic(state, image, topic)
        .iter()
        .map(|resolved| {
            let def = resolved.def;
            CreatableTopicConfigs::default()
                .with_name(StrBytes::from_static_str(def.name))
                .with_value(resolved.value().filter(|_| !def.is_sensitive()).map(text))
                .with_config_source(resolved.source() as i8)
                .with_is_sensitive(def.is_sensitive())
        })
        .collect()
}

fn refused(topic: &CreatableTopic, error: &TopicError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(topic.name.clone())
        .with_error_code(error.code.code())
        .with_error_message(Some(text(&error.message)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
