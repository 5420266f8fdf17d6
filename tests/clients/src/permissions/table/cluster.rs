//! The cluster, its nodes, users and ACLs.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    AlterUserScramCredentialsRequest, ApiKey, BrokerId, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeClusterRequest,
    DescribeLogDirsRequest, DescribeQuorumRequest, DescribeUserScramCredentialsRequest,
    ElectLeadersRequest, ListPartitionReassignmentsRequest, RequestKind, SaslAuthenticateRequest,
    SaslHandshakeRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
};

use super::Resource::{Cluster, Topic};
use super::names::text;
use super::{Names, Need, Right, Row};
use crate::users::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use crate::wire::api_versions_request;

const TOP: &[&str] = &["error_code"];
const RESULTS: &[&str] = &["results.error_code"];
const ELECTED: &str = "replica_election_results.partition_result.error_code";
const DESCRIBE: &[Need] = &[Need::at(TOP, &[Right(Describe, Cluster)])];
const ALTER: &[Need] = &[Need::at(TOP, &[Right(Alter, Cluster)])];

/// Codes in ACLs and filters of ACLs.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const READ: i8 = 3;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

pub(super) static ROWS: &[Row] = &[
    Row::new(
        ApiKey::ApiVersions,
        "connect and authenticate",
        &[],
        |_, _| api_versions_request().into(),
    ),
    Row::new(
        ApiKey::SaslHandshake,
        "connect and authenticate",
        &[],
        |_, _| {
            let request = SaslHandshakeRequest::default();
            request.with_mechanism(text("PLAIN")).into()
        },
    ),
    Row::new(
        ApiKey::SaslAuthenticate,
        "connect and authenticate",
        &[],
        |_, _| SaslAuthenticateRequest::default().into(),
    ),
    Row::new(ApiKey::DescribeCluster, "list the nodes", &[], |_, _| {
        DescribeClusterRequest::default().into()
    }),
    Row::new(
        ApiKey::DescribeLogDirs,
        "list log directories",
        &[Need::to_see(Topic, &[Right(Describe, Cluster)])],
        |_, _| DescribeLogDirsRequest::default().with_topics(None).into(),
    )
    .until(2),
    Row::new(
        ApiKey::DescribeLogDirs,
        "list log directories",
        DESCRIBE,
        |_, _| DescribeLogDirsRequest::default().with_topics(None).into(),
    )
    .since(3),
    Row::new(
        ApiKey::AlterReplicaLogDirs,
        "move a partition to another log directory",
        &[Need::at(
            &["results.partitions.error_code"],
            &[Right(Alter, Cluster)],
        )],
        |_, names| {
            let topics = names.topics(|topic| {
                AlterReplicaLogDirTopic::default()
                    .with_name(topic.name_if(true))
                    .with_partitions(vec![0])
            });
            let folder = AlterReplicaLogDir::default()
                .with_path(text("/nowhere"))
                .with_topics(topics);
            let request = AlterReplicaLogDirsRequest::default();
            request.with_dirs(vec![folder]).into()
        },
    ),
    Row::new(
        ApiKey::ListPartitionReassignments,
        "list reassignments",
        DESCRIBE,
        |_, _| {
            let request = ListPartitionReassignmentsRequest::default();
            request.with_topics(None).into()
        },
    ),
    Row::new(
        ApiKey::AlterPartitionReassignments,
        "reassign partitions",
        &[Need::at(
            &["error_code", "responses.partitions.error_code"],
            &[Right(Alter, Cluster)],
        )],
        |_, names| {
            let cancelled = ReassignablePartition::default().with_replicas(None);
            let topics = names.topics(|topic| {
                ReassignableTopic::default()
                    .with_name(topic.name_if(true))
                    .with_partitions(vec![cancelled.clone()])
            });
            let request = AlterPartitionReassignmentsRequest::default();
            request.with_topics(topics).into()
        },
    ),
    Row::new(
        ApiKey::ElectLeaders,
        "elect preferred leaders",
        &[Need::at(&[ELECTED], &[Right(Alter, Cluster)])],
        elect_leaders,
    )
    .until(0),
    Row::new(
        ApiKey::ElectLeaders,
        "elect preferred leaders",
        &[Need::at(&["error_code", ELECTED], &[Right(Alter, Cluster)])],
        elect_leaders,
    )
    .since(1),
    Row::new(
        ApiKey::DescribeQuorum,
        "describe the controller quorum",
        DESCRIBE,
        |_, _| {
            let topic = TopicData::default()
                .with_topic_name(text("__cluster_metadata").into())
                .with_partitions(vec![PartitionData::default()]);
            let request = DescribeQuorumRequest::default();
            request.with_topics(vec![topic]).into()
        },
    ),
    Row::new(
        ApiKey::UpdateFeatures,
        "change feature levels",
        ALTER,
        |version, _| {
            let unknown = FeatureUpdateKey::default()
                .with_feature(text("no.such.feature"))
                .with_max_version_level(1);
            UpdateFeaturesRequest::default()
                .with_feature_updates(vec![unknown])
                .with_validate_only(version >= 1)
                .into()
        },
    ),
    Row::new(ApiKey::UnregisterBroker, "remove a node", ALTER, |_, _| {
        let request = UnregisterBrokerRequest::default();
        request.with_broker_id(BrokerId(77)).into()
    }),
    Row::new(ApiKey::DescribeAcls, "list ACLs", DESCRIBE, |_, _| {
        DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(Some(text("none")))
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY)
            .into()
    }),
    Row::new(
        ApiKey::CreateAcls,
        "add and remove ACLs",
        &[Need::at(RESULTS, &[Right(Alter, Cluster)])],
        |_, _| {
            let acl = AclCreation::default()
                .with_resource_type(TOPIC)
                .with_resource_name(text("unused"))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text("User:unused"))
                .with_host(text("*"))
                .with_operation(READ)
                .with_permission_type(ALLOW);
            let request = CreateAclsRequest::default();
            request.with_creations(vec![acl]).into()
        },
    ),
    Row::new(
        ApiKey::DeleteAcls,
        "add and remove ACLs",
        &[Need::at(
            &["filter_results.error_code"],
            &[Right(Alter, Cluster)],
        )],
        |_, _| {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(TOPIC)
                .with_resource_name_filter(Some(text("unused")))
                .with_pattern_type_filter(LITERAL)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(ANY)
                .with_permission_type(ANY);
            let request = DeleteAclsRequest::default();
            request.with_filters(vec![filter]).into()
        },
    ),
    Row::new(
        ApiKey::DescribeUserScramCredentials,
        "list users",
        DESCRIBE,
        |_, _| {
            // Kafka does not answer a refused request without users.
            let user = UserName::default().with_name(text("unknown"));
            let request = DescribeUserScramCredentialsRequest::default();
            request.with_users(Some(vec![user])).into()
        },
    ),
    Row::new(
        ApiKey::AlterUserScramCredentials,
        "add and remove users, change passwords",
        &[Need::at(RESULTS, &[Right(Alter, Cluster)])],
        |_, _| {
            let unknown = ScramCredentialDeletion::default()
                .with_name(text("unknown"))
                .with_mechanism(1);
            let request = AlterUserScramCredentialsRequest::default();
            request.with_deletions(vec![unknown]).into()
        },
    ),
    Row::new(
        ApiKey::DescribeClientQuotas,
        "list quotas",
        &[Need::at(TOP, &[Right(DescribeConfigs, Cluster)])],
        |_, _| DescribeClientQuotasRequest::default().into(),
    ),
    Row::new(
        ApiKey::AlterClientQuotas,
        "change quotas",
        &[Need::at(
            &["entries.error_code"],
            &[Right(AlterConfigs, Cluster)],
        )],
        |_, _| {
            let user = EntityData::default()
                .with_entity_type(text("user"))
                .with_entity_name(Some(text("unused")));
            let rate = OpData::default()
                .with_key(text("producer_byte_rate"))
                .with_value(1e6);
            let entry = EntryData::default()
                .with_entity(vec![user])
                .with_ops(vec![rate]);
            AlterClientQuotasRequest::default()
                .with_entries(vec![entry])
                .with_validate_only(true)
                .into()
        },
    ),
];

fn elect_leaders(_version: i16, names: &Names<'_>) -> RequestKind {
    let topics = names.topics(|topic| {
        TopicPartitions::default()
            .with_topic(topic.name_if(true))
            .with_partitions(vec![0])
    });
    let request = ElectLeadersRequest::default();
    request.with_topic_partitions(Some(topics)).into()
}
