//! Topics, and the settings of all resources.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, DescribeTopicPartitionsRequest, ListConfigResourcesRequest,
    MetadataRequest, RequestKind, alter_configs_request, incremental_alter_configs_request,
};
use kafka_protocol::protocol::StrBytes;

use super::Resource::{Cluster, Group, Topic};
use super::names::text;
use super::{Effect, Names, Need, Right, Row};
use crate::users::Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs};

const OF_TOPICS: &[&str] = &["topics.error_code"];
const RESPONSES: &[&str] = &["responses.error_code"];
const RESULTS: &[&str] = &["results.error_code"];

/// The codes of resources with settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

pub(super) static ROWS: &[Row] = &[
    Row::new(
        ApiKey::Metadata,
        "find the leaders of a topic",
        &[Need::at(OF_TOPICS, &[Right(Describe, Topic)])],
        |version, names| metadata(version, names, false),
    ),
    Row::new(
        ApiKey::Metadata,
        "list topics",
        &[Need::to_see(Topic, &[Right(Describe, Topic)])],
        // Version 0 has no null.
        |version, _| {
            let all = (version == 0).then(Vec::new);
            MetadataRequest::default().with_topics(all).into()
        },
    ),
    Row::new(
        ApiKey::Metadata,
        "create a topic by using it (`auto.create.topics.enable`)",
        &[
            Need::at(OF_TOPICS, &[Right(Describe, Topic)]),
            Need::at(OF_TOPICS, &[Right(Create, Topic), Right(Create, Cluster)]),
        ],
        |version, names| metadata(version, names, true),
    )
    .with(Effect::Creates),
    Row::new(
        ApiKey::DescribeTopicPartitions,
        "describe a topic",
        &[Need::at(OF_TOPICS, &[Right(Describe, Topic)])],
        |_, names| {
            let topics =
                names.topics(|topic| TopicRequest::default().with_name(topic.name_if(true)));
            DescribeTopicPartitionsRequest::default()
                .with_topics(topics)
                .with_response_partition_limit(10)
                .into()
        },
    ),
    Row::new(
        ApiKey::CreateTopics,
        "create a topic",
        &[Need::at(
            OF_TOPICS,
            &[Right(Create, Topic), Right(Create, Cluster)],
        )],
        create_topics,
    )
    .until(4)
    .with(Effect::Creates),
    Row::new(
        ApiKey::CreateTopics,
        "create a topic",
        &[
            Need::at(OF_TOPICS, &[Right(Create, Topic), Right(Create, Cluster)]),
            Need::at(
                &["topics.topic_config_error_code"],
                &[Right(DescribeConfigs, Topic)],
            )
            .only_for("to see its settings"),
        ],
        create_topics,
    )
    .since(5)
    .with(Effect::Creates),
    Row::new(
        ApiKey::DeleteTopics,
        "delete a topic",
        &[Need::at(
            RESPONSES,
            &[Right(Delete, Topic), Right(Delete, Cluster)],
        )],
        |version, names| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(5000);
            if version < 6 {
                return request.with_topic_names(names.topic_names()).into();
            }
            let topics = names
                .topics(|topic| DeleteTopicState::default().with_name(Some(topic.name_if(true))));
            request.with_topics(topics).into()
        },
    )
    .with(Effect::Deletes),
    Row::new(
        ApiKey::DeleteTopics,
        "delete a topic",
        &[Need::at(
            RESPONSES,
            &[Right(Delete, Topic), Right(Delete, Cluster)],
        )],
        |_, names| {
            let topics = names.topics(|topic| {
                DeleteTopicState::default()
                    .with_name(None)
                    .with_topic_id(topic.id_if(true))
            });
            let request = DeleteTopicsRequest::default().with_timeout_ms(5000);
            request.with_topics(topics).into()
        },
    )
    .since(6)
    .with(Effect::Deletes),
    Row::new(
        ApiKey::CreatePartitions,
        "add partitions to a topic",
        &[Need::at(RESULTS, &[Right(Alter, Topic)])],
        |_, names| {
            let topics = names.topics(|topic| {
                CreatePartitionsTopic::default()
                    .with_name(topic.name_if(true))
                    .with_count(2)
                    .with_assignments(None)
            });
            CreatePartitionsRequest::default()
                .with_topics(topics)
                .with_timeout_ms(5000)
                .with_validate_only(true)
                .into()
        },
    ),
    Row::new(
        ApiKey::DescribeConfigs,
        "read topic settings",
        &[Need::at(RESULTS, &[Right(DescribeConfigs, Topic)])],
        |_, names| describe_configs(TOPIC, topics(names)),
    ),
    Row::new(
        ApiKey::DescribeConfigs,
        "read group settings",
        &[Need::at(RESULTS, &[Right(DescribeConfigs, Group)])],
        |_, names| describe_configs(GROUP, groups(names)),
    ),
    Row::new(
        ApiKey::DescribeConfigs,
        "read node settings",
        &[Need::at(RESULTS, &[Right(DescribeConfigs, Cluster)])],
        |_, _| describe_configs(BROKER, node()),
    ),
    Row::new(
        ApiKey::DescribeConfigs,
        "read the log levels of a node",
        &[Need::at(RESULTS, &[Right(DescribeConfigs, Cluster)])],
        |_, _| describe_configs(BROKER_LOGGER, node()),
    ),
    Row::new(
        ApiKey::DescribeConfigs,
        "read client metrics subscriptions",
        &[Need::at(RESULTS, &[Right(DescribeConfigs, Cluster)])],
        |_, _| describe_configs(CLIENT_METRICS, vec![text("subscription")]),
    ),
    Row::new(
        ApiKey::AlterConfigs,
        "change topic settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Topic)])],
        |_, names| alter_configs(TOPIC, topics(names)),
    ),
    Row::new(
        ApiKey::AlterConfigs,
        "change group settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Group)])],
        |_, names| alter_configs(GROUP, groups(names)),
    ),
    Row::new(
        ApiKey::AlterConfigs,
        "change node settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Cluster)])],
        |_, _| alter_configs(BROKER, node()),
    ),
    Row::new(
        ApiKey::IncrementalAlterConfigs,
        "change topic settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Topic)])],
        |_, names| incremental_alter_configs(TOPIC, topics(names)),
    ),
    Row::new(
        ApiKey::IncrementalAlterConfigs,
        "change group settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Group)])],
        |_, names| incremental_alter_configs(GROUP, groups(names)),
    ),
    Row::new(
        ApiKey::IncrementalAlterConfigs,
        "change node settings",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Cluster)])],
        |_, _| incremental_alter_configs(BROKER, node()),
    ),
    Row::new(
        ApiKey::IncrementalAlterConfigs,
        "change the log levels of a node",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Cluster)])],
        |_, _| incremental_alter_configs(BROKER_LOGGER, node()),
    ),
    Row::new(
        ApiKey::IncrementalAlterConfigs,
        "change client metrics subscriptions",
        &[Need::at(RESPONSES, &[Right(AlterConfigs, Cluster)])],
        |_, _| incremental_alter_configs(CLIENT_METRICS, vec![text("subscription")]),
    ),
    Row::new(
        ApiKey::ListConfigResources,
        "list resources with settings",
        &[Need::at(
            &["error_code"],
            &[Right(DescribeConfigs, Cluster)],
        )],
        |_, _| ListConfigResourcesRequest::default().into(),
    ),
];

fn metadata(version: i16, names: &Names<'_>, creates: bool) -> RequestKind {
    let topics =
        names.topics(|topic| MetadataRequestTopic::default().with_name(Some(topic.name_if(true))));
    MetadataRequest::default()
        .with_topics(Some(topics))
        // Earlier versions always create.
        .with_allow_auto_topic_creation(creates || version < 4)
        .into()
}

fn create_topics(_version: i16, names: &Names<'_>) -> RequestKind {
    let topics = names.topics(|topic| {
        CreatableTopic::default()
            .with_name(topic.name_if(true))
            .with_num_partitions(1)
            .with_replication_factor(1)
    });
    CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(5000)
        .with_validate_only(true)
        .into()
}

fn topics(names: &Names<'_>) -> Vec<StrBytes> {
    let names = names.topic_names().into_iter();
    names.map(|name| name.0).collect()
}

fn groups(names: &Names<'_>) -> Vec<StrBytes> {
    names.groups("").into_iter().map(|name| name.0).collect()
}

fn node() -> Vec<StrBytes> {
    vec![text("1")]
}

fn describe_configs(resource_type: i8, names: Vec<StrBytes>) -> RequestKind {
    let resources = names.into_iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(name)
            .with_configuration_keys(None)
    });
    DescribeConfigsRequest::default()
        .with_resources(resources.collect())
        .into()
}

fn alter_configs(resource_type: i8, names: Vec<StrBytes>) -> RequestKind {
    use alter_configs_request::AlterConfigsResource;
    let resources = names.into_iter().map(|name| {
        AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(name)
    });
    kafka_protocol::messages::AlterConfigsRequest::default()
        .with_resources(resources.collect())
        .with_validate_only(true)
        .into()
}

fn incremental_alter_configs(resource_type: i8, names: Vec<StrBytes>) -> RequestKind {
    use incremental_alter_configs_request::AlterConfigsResource;
    let resources = names.into_iter().map(|name| {
        AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(name)
    });
    kafka_protocol::messages::IncrementalAlterConfigsRequest::default()
        .with_resources(resources.collect())
        .with_validate_only(true)
        .into()
}
