//! Requests about topics and the cluster while ACLs are enforced. The clients of these tests have no login.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;
use crate::share_groups::{Member, initialize};

use common::{Client, Server, batch, fetch_request, produce_request, start, text, topic_name};
use dlog_metadata::MetadataRecord;
use dlog_security::AccessMode;
use dlog_security::acl::{
    Acl, AclHost, AclPrincipal, Operation, PatternType, Permission, ResourceType,
};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeClusterRequest,
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeProducersRequest,
    DescribeQuorumRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest, FetchRequest,
    ListConfigResourcesRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest,
    MetadataRequest, OffsetForLeaderEpochRequest, ProduceRequest, ShareFetchRequest,
    TransactionalId, UnregisterBrokerRequest, UpdateFeaturesRequest, describe_producers_request,
    describe_topic_partitions_request,
};
use uuid::Uuid;

/// `TOPIC_AUTHORIZATION_FAILED`.
const TOPIC: i16 = 29;
/// `CLUSTER_AUTHORIZATION_FAILED`.
const CLUSTER: i16 = 31;
/// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
const TRANSACTIONAL_ID: i16 = 53;

/// A topic that the caller may not use, one with all rights, and one that does not exist.
const NAMES: [&str; 3] = ["closed", "open", "missing"];

/// The errors for `NAMES`. A missing topic looks like a forbidden one.
const ONLY_OPEN: [i16; 3] = [TOPIC, 0, TOPIC];

/// Allows clients without a login an operation on topics whose names begin with a prefix.
fn allow(operation: Operation, prefix: &str) -> MetadataRecord {
    let acl = Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        name: prefix.into(),
        principal: AclPrincipal::Anonymous,
        host: AclHost::Any,
        operation,
        permission: Permission::Allow,
    };
    MetadataRecord::AclAdded { acl }
}

/// A server with the topics `closed` and `open`, and their ids.
async fn server() -> (Server, Client, [Uuid; 2]) {
    let server = start().await;
    let mut client = server.client().await;
    let ids = [client.topic("closed").await, client.topic("open").await];
    (server, client, ids)
}

/// Adds ACLs, which allow everything on `open`, and changes the mode.
async fn set(server: &Server, mode: AccessMode) {
    let records = vec![
        allow(Operation::All, "open"),
        allow(Operation::Create, "made"),
        MetadataRecord::AccessModeChanged { mode },
    ];
    apply(server, records).await;
}

async fn apply(server: &Server, records: Vec<MetadataRecord>) {
    let controller = &server.broker.state().cluster.controller;
    let changed = controller.change(|_| Ok::<_, std::convert::Infallible>((records, ())));
    changed.await.unwrap();
}

fn produce_to_all(ids: [Uuid; 3]) -> ProduceRequest {
    let each = NAMES.iter().zip(ids).flat_map(|(name, id)| {
        let one = produce_request(name, id, 0, batch(&["x"]), -1);
        one.topic_data
    });
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(each.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_need_the_right_to_write() {
    let (server, mut client, [closed, open]) = server().await;
    set(&server, AccessMode::On).await;
    let unknown = Uuid::from_u128(1);
    for (version, ids, missing) in [
        (9, [Uuid::nil(); 3], TOPIC),
        (13, [closed, open, unknown], 100),
    ] {
        let answer = client.call(version, &produce_to_all(ids)).await;
        let codes = answer
            .responses
            .iter()
            .map(|topic| topic.partition_responses[0].error_code);
        assert_eq!(
            codes.collect::<Vec<_>>(),
            [TOPIC, 0, missing],
            "version {version}"
        );
    }
    let transactional = common::builder(&["x"])
        .producer(1, 0, 0)
        .transactional(true);
    let transactional = transactional.build().unwrap();
    let request = produce_request("open", Uuid::nil(), 0, transactional, -1)
        .with_transactional_id(Some(TransactionalId(text("id"))));
    let answer = client.call(9, &request).await;
    assert_eq!(common::Produced::of(&answer).error, TRANSACTIONAL_ID);
    let request = produce_request("closed", Uuid::nil(), 0, batch(&["x"]), 0);
    client.send(9, &request).await;
    assert!(client.is_closed_by_server().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fetch_of_a_session_needs_the_right_to_read() {
    let (server, mut client, _) = server().await;
    let mut request = fetch_request("closed", Uuid::nil(), 0, 0).with_session_epoch(0);
    let other = fetch_request("open", Uuid::nil(), 0, 0).topics;
    request.topics.extend(other);
    let begun = client.call(12, &request).await;
    assert!(begun.session_id > 0);
    set(&server, AccessMode::On).await;
    let request = request
        .with_topics(Vec::new())
        .with_session_id(begun.session_id)
        .with_session_epoch(1);
    let answer = client.call(12, &request).await;
    let [refused] = &answer.responses[..] else {
        panic!("{answer:?}");
    };
    assert_eq!(
        (&**refused.topic, refused.partitions[0].error_code),
        ("closed", TOPIC)
    );
    // Only nodes fetch as replicas.
    let as_replica = fetch_request("open", Uuid::nil(), 0, 0).with_replica_id(1.into());
    let answer = client.call(12, &as_replica).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, TOPIC);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_fetches_get_no_record_that_was_written_after_a_deny() {
    let (server, mut writer, [_, open]) = server().await;
    assert_eq!(initialize(&mut writer, open, 0, 0).await, 0);
    let read = |resource_type, permission| {
        let acl = Acl {
            resource_type,
            pattern_type: PatternType::Literal,
            name: "*".into(),
            principal: AclPrincipal::Anonymous,
            host: AclHost::Any,
            operation: Operation::Read,
            permission,
        };
        vec![MetadataRecord::AclAdded { acl }]
    };
    let mut member = Member::join(&server, "a", open).await;
    member.fetch(1, &[]).await;
    let mut consumer = server.client().await;
    let request = fetch_request("open", Uuid::nil(), 0, 0).with_max_wait_ms(60_000);
    let fetch = consumer.send(12, &request).await;
    apply(&server, read(ResourceType::Group, Permission::Allow)).await;
    let share_fetch = member.send(60_000, 1, &[]).await;
    set(&server, AccessMode::On).await;

    apply(&server, read(ResourceType::Topic, Permission::Deny)).await;
    assert_eq!(writer.produce("open", 0, batch(&["x"])).await.error, 0);
    let response = consumer.receive::<FetchRequest>(12, fetch).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, TOPIC);
    assert!(partition.records.as_ref().is_none_or(|it| it.is_empty()));
    let response = member.client.receive::<ShareFetchRequest>(1, share_fetch);
    let topics = response.await.responses;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    assert!(partitions.all(|it| it.acquired_records.is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replica_id_of_tools_needs_the_rights_of_a_consumer() {
    let (server, mut client, _) = server().await;
    set(&server, AccessMode::On).await;
    for (name, expected) in NAMES.into_iter().zip(ONLY_OPEN) {
        let fetch = fetch_request(name, Uuid::nil(), 0, 0).with_replica_id((-2).into());
        let answer = client.call(12, &fetch).await;
        assert_eq!(answer.responses[0].partitions[0].error_code, expected);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)]);
        let list = ListOffsetsRequest::default().with_topics(vec![topic]);
        let answer = client.call(7, &list.with_replica_id((-2).into())).await;
        assert_eq!(answer.topics[0].partitions[0].error_code, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_learn_only_about_topics_that_they_may_describe() {
    let (server, mut client, [closed, open]) = server().await;
    set(&server, AccessMode::On).await;
    let all = MetadataRequest::default().with_topics(None);
    let all = client.call(9, &all).await.topics;
    let names: Vec<_> = all
        .iter()
        .map(|topic| topic.name.as_ref().unwrap().to_string())
        .collect();
    assert_eq!(names, ["open"]);

    let asked = MetadataRequestTopic::default;
    let by_name = NAMES.map(|name| asked().with_name(Some(topic_name(name))));
    let by_id =
        [closed, open, Uuid::from_u128(1)].map(|id| asked().with_topic_id(id).with_name(None));
    for (topics, expected) in [(by_name, ONLY_OPEN), (by_id, [TOPIC, 0, 100])] {
        let has_ids = topics[0].name.is_none();
        let request = MetadataRequest::default().with_topics(Some(topics.into()));
        let found = client.call(12, &request).await.topics;
        let codes: Vec<_> = found.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, expected);
        // The answer does not connect name and id.
        assert_eq!(
            (found[0].name.is_none(), found[0].topic_id.is_nil()),
            (has_ids, !has_ids)
        );
    }

    let topics = NAMES.map(|name| {
        describe_topic_partitions_request::TopicRequest::default().with_name(topic_name(name))
    });
    let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(9);
    let found = client
        .call(0, &request.clone().with_topics(topics.into()))
        .await;
    let found = found
        .topics
        .iter()
        .map(|topic| (topic.name.as_ref().unwrap().to_string(), topic.error_code));
    let sorted = [("closed", TOPIC), ("missing", TOPIC), ("open", 0)];
    assert_eq!(
        found.collect::<Vec<_>>(),
        sorted.map(|(name, code)| (name.to_owned(), code))
    );
    assert_eq!(client.call(0, &request).await.topics.len(), 1);

    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let cluster = client.call(0, &request).await;
    assert_eq!(
        (cluster.brokers.len(), cluster.cluster_authorized_operations),
        (1, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn half_of_a_request_may_be_allowed() {
    let (server, mut client, _) = server().await;
    set(&server, AccessMode::On).await;

    let topics = NAMES.map(|name| {
        ListOffsetsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)])
    });
    let request = ListOffsetsRequest::default().with_topics(topics.into());
    let answer = client.call(6, &request).await;
    let codes = answer
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), ONLY_OPEN);

    let topics = NAMES.map(|name| {
        let asked = OffsetForLeaderPartition::default().with_current_leader_epoch(-1);
        OffsetForLeaderTopic::default()
            .with_topic(topic_name(name))
            .with_partitions(vec![asked])
    });
    let request = OffsetForLeaderEpochRequest::default().with_topics(topics.into());
    let answer = client.call(4, &request).await;
    let codes = answer
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), ONLY_OPEN);

    let topics = NAMES.map(|name| {
        DeleteRecordsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)])
    });
    let request = DeleteRecordsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(topics.into());
    let answer = client.call(2, &request).await;
    let codes = answer
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), ONLY_OPEN);

    let topics = NAMES.map(|name| {
        describe_producers_request::TopicRequest::default()
            .with_name(topic_name(name))
            .with_partition_indexes(vec![0])
    });
    let request = DescribeProducersRequest::default().with_topics(topics.into());
    let answer = client.call(0, &request).await;
    let codes = answer
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code);
    assert_eq!(codes.collect::<Vec<_>>(), ONLY_OPEN);

    let topics = NAMES.map(|name| {
        CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(2)
            .with_assignments(None)
    });
    let request = CreatePartitionsRequest::default().with_topics(topics.into());
    let answer = client.call(3, &request).await;
    let codes = answer.results.iter().map(|topic| topic.error_code);
    assert_eq!(codes.collect::<Vec<_>>(), ONLY_OPEN);

    // The settings of a broker belong to the cluster.
    let asked = [(2, "closed"), (2, "open"), (2, "missing"), (4, "1")];
    let asked = asked.map(|(kind, name)| {
        DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(None)
    });
    let request = DescribeConfigsRequest::default().with_resources(asked.into());
    let answer = client.call(4, &request).await;
    let codes = answer.results.iter().map(|result| result.error_code);
    assert_eq!(codes.collect::<Vec<_>>(), [TOPIC, 0, TOPIC, CLUSTER]);
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_and_deleted_with_the_right_to_it() {
    let (server, mut client, [closed, open]) = server().await;
    set(&server, AccessMode::On).await;
    let topics = ["opened", "made", "closed"].map(|name| {
        CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(1)
            .with_replication_factor(1)
    });
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(topics.into());
    let created = client.call(7, &request).await.topics;
    let codes = created.iter().map(|topic| {
        (
            topic.error_code,
            topic.topic_config_error_code,
            topic.num_partitions,
        )
    });
    // The right to create a topic does not include its settings.
    assert_eq!(
        codes.collect::<Vec<_>>(),
        [(0, 0, 1), (0, TOPIC, -1), (TOPIC, 0, -1)]
    );

    let ids = [closed, open].map(|id| DeleteTopicState::default().with_topic_id(id));
    let request = DeleteTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(ids.into());
    let deleted = client.call(6, &request).await.responses;
    let results = deleted
        .iter()
        .map(|topic| (topic.error_code, topic.name.clone()));
    assert_eq!(
        results.collect::<Vec<_>>(),
        [(TOPIC, None), (0, Some(topic_name("open")))]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_is_for_callers_with_rights_on_it() {
    let (server, mut client, _) = server().await;
    set(&server, AccessMode::On).await;
    let name = || topic_name("open");

    let partition = ReassignablePartition::default().with_replicas(None);
    let topic = ReassignableTopic::default()
        .with_name(name())
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let answer = client.call(0, &request).await;
    assert_eq!(answer.error_code, CLUSTER);
    assert_eq!(answer.responses[0].partitions[0].error_code, CLUSTER);

    let asked = TopicPartitions::default()
        .with_topic(name())
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![asked]));
    // Version 0 has no error for the whole request.
    for (version, whole) in [(0, 0), (2, CLUSTER)] {
        let answer = client.call(version, &request).await;
        assert_eq!(answer.error_code, whole);
        let results = &answer.replica_election_results;
        assert_eq!(results[0].partition_result[0].error_code, CLUSTER);
    }

    let topic = AlterReplicaLogDirTopic::default()
        .with_name(name())
        .with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default().with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let answer = client.call(2, &request).await;
    assert_eq!(answer.results[0].partitions[0].error_code, CLUSTER);

    let request = DescribeLogDirsRequest::default().with_topics(None);
    for (version, code) in [(2, 0), (3, CLUSTER)] {
        let answer = client.call(version, &request).await;
        assert_eq!((answer.error_code, answer.results.len()), (code, 0));
    }

    let codes = [
        client
            .call(0, &UpdateFeaturesRequest::default())
            .await
            .error_code,
        client
            .call(0, &UnregisterBrokerRequest::default())
            .await
            .error_code,
        client
            .call(2, &DescribeQuorumRequest::default())
            .await
            .error_code,
        client
            .call(0, &ListPartitionReassignmentsRequest::default())
            .await
            .error_code,
        client
            .call(1, &ListConfigResourcesRequest::default())
            .await
            .error_code,
    ];
    assert_eq!(codes, [CLUSTER; 5]);
    let denials = server.broker.state().denials.list();
    let denials = denials
        .iter()
        .map(|(denial, times)| (denial.operation, times.count));
    let expected = [
        (Operation::Alter, 6),
        (Operation::Describe, 4),
        (Operation::DescribeConfigs, 1),
    ];
    assert_eq!(denials.collect::<Vec<_>>(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_mode_watch_denied_requests_succeed() {
    let (server, mut client, _) = server().await;
    set(&server, AccessMode::Watch).await;
    let all = MetadataRequest::default().with_topics(None);
    assert_eq!(client.call(9, &all).await.topics.len(), 2);
    assert_eq!(client.produce("closed", 0, batch(&["x"])).await.error, 0);
    let new = CreatableTopic::default()
        .with_name(topic_name("new"))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![new]);
    assert_eq!(client.call(7, &request).await.topics[0].num_partitions, 1);
    let denials = server.broker.state().denials.list();
    let denials = denials.iter().map(|(denial, times)| {
        let resource = denial.resource.as_str();
        (denial.operation, resource, times.count)
    });
    let expected = [
        (Operation::Write, "closed", 1),
        (Operation::Create, "new", 1),
    ];
    assert_eq!(denials.collect::<Vec<_>>(), expected);
}
