//! Metadata (key 3): lists brokers, topics and partitions. Creates a missing topic if the configuration
//! allows it.

use std::ops::RangeInclusive;

use dlog_broker_context::Context;
use dlog_broker_context::access::{Mutations, Rights};
use dlog_broker_context::endpoints::reachable_brokers;
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_coordinators::topics::{self, NewTopic};
use dlog_broker_node::partitions::{HostedTopic, TopicRef};
use dlog_metadata::{MetadataImage, PartitionImage, TopicImage, verdicts};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::authorized;
use crate::message_parts::named_once;

/// Requests name topics by id from this version on. The versions 10 and 11 have the field, but a response of these versions
/// needs a name for every topic.
const TOPIC_IDS: i16 = 12;

/// The version range in which the response has the operations on the cluster. Later clients use DescribeCluster.
const CLUSTER_OPERATIONS: RangeInclusive<i16> = 8..=10;

/// Answers Metadata.
pub async fn handle(ctx: &Context, request: MetadataRequest) -> MetadataResponse {
    ctx.open();
    let asked = request.topics.iter().flatten();
    let mut asked = asked.filter(|topic| topic.name.is_none() || !topic.topic_id.is_nil());
    if ctx.version < TOPIC_IDS && asked.next().is_some() {
        return refuse_all(request);
    }
    ctx.state.cluster.until_replaced().await;
    let rights = ctx.rights();
    let mut answers = Vec::new();
    match &request.topics {
        // Version 0 cannot send null. There, an empty list asks for all topics.
        None => push_all(ctx, &rights, &request, &mut answers),
        Some(topics) if topics.is_empty() && ctx.version == 0 => {
            push_all(ctx, &rights, &request, &mut answers);
        }
        Some(topics) => {
            for (topic, _) in named_once(topics, |topic| (topic.name.clone(), topic.topic_id)) {
                answers.push(answer(ctx, &rights, &request, topic).await);
            }
        }
    }
    let image = ctx.state.image();
    let wants_operations =
        request.include_cluster_authorized_operations && CLUSTER_OPERATIONS.contains(&ctx.version);
    MetadataResponse::default()
        .with_brokers(brokers(ctx, &image))
        .with_cluster_id(Some(StrBytes::from_string(
            ctx.state.identity.cluster_id.clone(),
        )))
        .with_controller_id(controller_for(ctx, &image))
        .with_cluster_authorized_operations(authorized::operations(
            &rights,
            wants_operations,
            Resource::CLUSTER,
        ))
        .with_topics(answers)
}

/// The response to a request that is invalid as a whole.
fn refuse_all(request: MetadataRequest) -> MetadataResponse {
    let topics = request.topics.into_iter().flatten().map(|topic| {
        let name = topic.name.unwrap_or_default();
        refusal(ResponseError::InvalidRequest, Some(name), topic.topic_id)
    });
    MetadataResponse::default().with_topics(topics.collect())
}

/// The brokers of the response, with their endpoints for clients of this listener.
fn brokers(ctx: &Context, image: &MetadataImage) -> Vec<MetadataResponseBroker> {
    let reachable = reachable_brokers(ctx, image).map(|(broker, endpoint)| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(broker.node_id))
            .with_host(StrBytes::from_string(endpoint.host.clone()))
            .with_port(i32::from(endpoint.port))
            .with_rack(broker.rack.clone().map(StrBytes::from_string))
    });
    reachable.collect()
}

/// The broker that clients send their changes to. Each node passes them on, so it is this one, unless it is degraded or the answer
/// does not list it.
pub fn controller_for(ctx: &Context, image: &MetadataImage) -> BrokerId {
    let own = ctx.state.node_id();
    let listed = reachable_brokers(ctx, image).map(|(broker, _)| broker.node_id);
    let best = listed.min_by_key(|&node| {
        let is_inactive = node != own && !image.is_active(node);
        let is_degraded = verdicts::degraded_for(image, node).is_some();
        (is_inactive, is_degraded, node != own)
    });
    BrokerId(best.unwrap_or(own))
}

/// Adds all topics that the caller may describe.
fn push_all(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &MetadataRequest,
    answers: &mut Vec<MetadataResponseTopic>,
) {
    let image = ctx.state.image();
    let seen = image
        .topics()
        .filter(|topic| rights.sees(Operation::Describe, Resource::topic(&topic.name)));
    answers.extend(seen.map(|topic| describe(ctx, rights, request, topic)));
}

async fn answer(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &MetadataRequest,
    asked: &MetadataRequestTopic,
) -> MetadataResponseTopic {
    let image = ctx.state.image();
    // If there is an id, ignore the name: Java clients send an empty one instead of null.
    let named = asked.name.as_ref().filter(|_| asked.topic_id.is_nil());
    let topic = match named {
        Some(name) => TopicRef::Name(name),
        None => TopicRef::Id(asked.topic_id),
    };
    if let Err(denied) = rights.check_topic(Operation::Describe, topic) {
        return refusal(denied.code, named.cloned(), asked.topic_id);
    }
    let Some(name) = named else {
        return match image.topic_by_id(asked.topic_id) {
            Some(topic) => describe(ctx, rights, request, topic),
            None => refusal(ResponseError::UnknownTopicId, None, asked.topic_id),
        };
    };
    if let Some(topic) = image.topic(name) {
        return describe(ctx, rights, request, topic);
    }
    if let Err(error) = topics::check_name(name) {
        return refusal(error.code, Some(name.clone()), Uuid::nil());
    }
    // Before version 4 a request cannot forbid the creation of topics.
    let wanted = ctx.version < 4 || request.allow_auto_topic_creation;
    if !(ctx.state.settings().topics.auto_create_topics_enable && wanted) {
        return refusal(
            ResponseError::UnknownTopicOrPartition,
            Some(name.clone()),
            Uuid::nil(),
        );
    }
    if let Err(denied) = rights.check_cluster_or_topic(Operation::Create, name) {
        return refusal(denied.code, Some(name.clone()), Uuid::nil());
    }
    let new = NewTopic {
        name: name.to_string(),
        partitions: -1,
        replication_factor: -1,
        ..NewTopic::default()
    };
    match Mutations::new(ctx, true).create(&new, false).await {
        Ok(topic) => describe(ctx, rights, request, &topic),
        // The client asks again. Its other requests need no pause.
        Err(error) if error.code == ResponseError::ThrottlingQuotaExceeded => refusal(
            ResponseError::UnknownTopicOrPartition,
            Some(name.clone()),
            Uuid::nil(),
        ),
        // Another client has created the topic in the meantime.
        Err(error) if error.code == ResponseError::TopicAlreadyExists => {
            match ctx.state.image().topic(name) {
                Some(topic) => describe(ctx, rights, request, topic),
                None => refusal(
                    ResponseError::LeaderNotAvailable,
                    Some(name.clone()),
                    Uuid::nil(),
                ),
            }
        }
        Err(error) => {
            tracing::warn!(event = "topic_not_created", connection = ctx.connection.id, topic = %name.0, %error, "the topic was not created");
            refusal(error.code, Some(name.clone()), Uuid::nil())
        }
    }
}

fn refusal(error: ResponseError, name: Option<TopicName>, id: Uuid) -> MetadataResponseTopic {
    // Before version 12 the name cannot be null: such requests without a name are refused as a whole.
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(name)
        .with_topic_id(id)
}

/// A partition as clients see it. Replicas whose broker does not serve are offline, and no offline replica is named as the
/// leader.
pub struct SeenPartition {
    pub index: i32,
    pub error_code: i16,
    pub leader: BrokerId,
    pub replicas: Vec<BrokerId>,
    pub in_sync: Vec<BrokerId>,
    pub eligible_leaders: Vec<BrokerId>,
    pub offline: Vec<BrokerId>,
}

impl SeenPartition {
    /// `hosted` is the partition's topic on this node, if a partition of it is here.
    pub fn of(
        ctx: &Context,
        image: &MetadataImage,
        hosted: Option<&HostedTopic>,
        (topic_id, index): (Uuid, usize),
        partition: &PartitionImage,
    ) -> Self {
        let index = i32::try_from(index).unwrap_or(i32::MAX);
        let own = hosted.and_then(|hosted| hosted.partition(index));
        // Only each node itself knows whether its replica is broken.
        let is_broken = own.is_some_and(|own| own.offline_reason().is_some());
        let is_offline =
            |node: &i32| !image.is_active(*node) || (is_broken && *node == ctx.state.node_id());
        let brokers =
            |nodes: &mut dyn Iterator<Item = &i32>| nodes.copied().map(BrokerId).collect();
        let replicas = || partition.replicas.iter();
        let leader = partition.leader.filter(|leader| !is_offline(leader));
        let isr = ctx
            .state
            .cluster
            .reported_isr(image, (topic_id, index), partition);
        Self {
            index,
            error_code: match leader {
                Some(_) => 0,
                None => ResponseError::LeaderNotAvailable.code(),
            },
            leader: BrokerId(leader.unwrap_or(-1)),
            in_sync: brokers(&mut isr.in_sync.iter()),
            eligible_leaders: brokers(&mut isr.eligible_leaders.iter()),
            offline: brokers(&mut replicas().filter(|node| is_offline(node))),
            replicas: brokers(&mut replicas()),
        }
    }
}

fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &MetadataRequest,
    topic: &TopicImage,
) -> MetadataResponseTopic {
    let image = ctx.state.image();
    let hosted = ctx.state.partitions.topic_by_id(topic.id);
    let partitions = topic
        .partitions
        .iter()
        .enumerate()
        .map(|(index, partition)| {
            let seen =
                SeenPartition::of(ctx, &image, hosted.as_deref(), (topic.id, index), partition);
            MetadataResponsePartition::default()
                .with_error_code(seen.error_code)
                .with_partition_index(seen.index)
                .with_leader_id(seen.leader)
                .with_leader_epoch(partition.leader_epoch)
                .with_replica_nodes(seen.replicas)
                .with_isr_nodes(seen.in_sync)
                .with_offline_replicas(seen.offline)
        });
    let wants_operations = request.include_topic_authorized_operations;
    let operations = authorized::operations(rights, wants_operations, Resource::topic(&topic.name));
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(
            topic.name.to_string(),
        ))))
        .with_topic_id(topic.id)
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(operations)
}
