//! Settings whose default the server computes are described with the value in force.

use crate::common;

use common::nodes::Nodes;
use common::{Client, start, text, topic_name};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{CreateTopicsRequest, DescribeConfigsRequest};

/// Kafka's types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Kafka's sources of values. MirrorMaker 2 copies no value with the source `DEFAULT`.
const SET_ON_TOPIC: i8 = 1;
const SET_FOR_BROKERS: i8 = 3;
const DEFAULT: i8 = 5;

const MIN_ISR: &str = "min.insync.replicas";
const NEVER: &str = "9223372036854775807";

/// Checks the value and the source of settings, and that the first synonym agrees with them.
async fn check(client: &mut Client, (kind, name): (i8, &str), expected: &[(&str, &str, i8)]) {
    let asked = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![asked]);
    let answer = client.call(4, &request.with_include_synonyms(true)).await;
    for (setting, value, source) in expected {
        let mut configs = answer.results[0].configs.iter();
        let found = configs.find(|it| &*it.name == *setting).unwrap();
        let first = &found.synonyms[0];
        assert_eq!(
            [
                (found.value.as_deref(), found.config_source),
                (first.value.as_deref(), first.source)
            ],
            [(Some(*value), *source); 2],
            "{setting} of {name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_replicas_are_described_with_a_minimum_of_two() {
    let nodes = Nodes::start(3).await;
    nodes.create_on("pair", &[0, 1], &[]).await;
    nodes.create_on("set", &[0, 1, 2], &[(MIN_ISR, "1")]).await;
    let mut client = nodes.client(0).await;
    let topic = CreatableTopic::default()
        .with_name(topic_name("t"))
        .with_num_partitions(1)
        .with_replication_factor(3);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = client.call(7, &request.with_timeout_ms(30_000)).await;

    check(&mut client, (TOPIC, "t"), &[(MIN_ISR, "2", DEFAULT)]).await;
    check(&mut client, (TOPIC, "pair"), &[(MIN_ISR, "1", DEFAULT)]).await;
    check(&mut client, (TOPIC, "set"), &[(MIN_ISR, "1", SET_ON_TOPIC)]).await;
    let mut configs = created.topics[0].configs.iter().flatten();
    let found = configs.find(|it| &*it.name == MIN_ISR).unwrap();
    assert_eq!(found.value.as_deref(), Some("2"));
    let of_broker = [
        (MIN_ISR, "2", DEFAULT),
        ("default.replication.factor", "3", DEFAULT),
        ("offsets.topic.replication.factor", "3", DEFAULT),
        ("transaction.state.log.min.isr", "2", DEFAULT),
    ];
    check(&mut client, (BROKER, &nodes.id(0).to_string()), &of_broker).await;

    client.alter(BROKER, "", MIN_ISR, "1").await;
    check(
        &mut client,
        (TOPIC, "t"),
        &[(MIN_ISR, "1", SET_FOR_BROKERS)],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_describes_the_defaults_that_it_uses() {
    let server = start().await;
    let state = server.broker.state();
    let cores = std::thread::available_parallelism().unwrap().to_string();
    let expected = [
        (MIN_ISR, "1", DEFAULT),
        ("default.replication.factor", "1", DEFAULT),
        ("offsets.topic.replication.factor", "1", DEFAULT),
        ("transaction.state.log.replication.factor", "1", DEFAULT),
        ("transaction.state.log.min.isr", "1", DEFAULT),
        ("num.recovery.threads.per.data.dir", &cores, DEFAULT),
        ("log.flush.interval.messages", "1", DEFAULT),
        ("cluster.id", &state.identity.cluster_id, DEFAULT),
    ];
    let broker = state.node_id().to_string();
    check(&mut server.client().await, (BROKER, &broker), &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_flushes_describe_the_policy_in_force() {
    let server = start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    let always = [
        ("dlog.flush", "always", DEFAULT),
        ("flush.messages", "1", DEFAULT),
        ("flush.ms", NEVER, DEFAULT),
    ];
    check(&mut client, (TOPIC, "t"), &always).await;

    client.alter(BROKER, "", "log.flush", "interval:50ms").await;
    let by_time = [
        ("dlog.flush", "interval:50ms", SET_FOR_BROKERS),
        ("flush.messages", NEVER, DEFAULT),
        ("flush.ms", "50", DEFAULT),
    ];
    check(&mut client, (TOPIC, "t"), &by_time).await;

    client.alter(TOPIC, "t", "flush.messages", "7").await;
    let by_count = [
        ("dlog.flush", "messages:7", DEFAULT),
        ("flush.messages", "7", SET_ON_TOPIC),
        ("flush.ms", NEVER, DEFAULT),
    ];
    check(&mut client, (TOPIC, "t"), &by_count).await;
}
