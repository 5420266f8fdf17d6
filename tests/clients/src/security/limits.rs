//! The quotas for partitions, time and connections, and the limits of single addresses. This server and Apache Kafka must both give
//! the expected answers.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClientQuotasRequest, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest,
    ProduceRequest, TopicName,
};
use kafka_protocol::protocol::Request;

use super::programs::Programs;
use crate::kafka::{BrokerOptions, Distribution, KafkaBroker, ReleaseLine};
use crate::retry;
use crate::server::ServerOptions;
use crate::wire::{Connection, api_versions_request};

pub(super) const PARTITIONS: &str = "controller_mutation_rate";
pub(super) const CONNECTIONS: &str = "connection_creation_rate";
pub(super) const TIME: &str = "request_percentage";

pub(super) type Entity = &'static [(&'static str, Option<&'static str>)];
pub(super) const THIS_CLIENT: Entity = &[("client-id", Some("system-test"))];
pub(super) const ANY_ADDRESS: Entity = &[("ip", None)];

const INVALID: i16 = 42;
const THROTTLED: i16 = 89;

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let server = ServerOptions::of(&programs.dlog, folder.join("node")).start()?;
    ask(server.kafka)
}

pub(super) fn run_on_kafka(programs: &Programs, folder: &Path) -> Result<()> {
    let distribution = Distribution::fetch(&programs.root, ReleaseLine::Newest)?;
    let broker = KafkaBroker::start(&distribution, &BrokerOptions::new(folder.join("kafka")))?;
    ask(broker.address)
}

fn ask(address: SocketAddr) -> Result<()> {
    let admin = &mut retry("the broker", || Connection::open(address))?;
    values(admin)?;
    partitions(admin, address)?;
    overrides(admin, address)?;
    connections(admin, address)?;
    time(admin)
}

fn expect<T: Debug + PartialEq + Copy>(what: impl Debug, found: T, expected: T) -> Result<()> {
    ensure!(found == expected, "{what:?}: {found:?}, not {expected:?}");
    Ok(())
}

/// Sets or removes a quota, and returns the error code.
pub(super) fn set(
    admin: &mut Connection,
    entity: Entity,
    key: &'static str,
    value: Option<f64>,
) -> Result<i16> {
    let parts = entity.iter().map(|&(kind, name)| {
        EntityData::default()
            .with_entity_type(kind.into())
            .with_entity_name(name.map(Into::into))
    });
    let change = OpData::default()
        .with_key(key.into())
        .with_value(value.unwrap_or_default())
        .with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(parts.collect())
        .with_ops(vec![change]);
    let answer = admin.call(
        1,
        &AlterClientQuotasRequest::default().with_entries(vec![entry]),
    )?;
    Ok(answer.entries.first().context("no entry")?.error_code)
}

/// Waits until the entities with a part of this type have exactly these values.
fn await_values(admin: &mut Connection, kind: &'static str, expected: &[f64]) -> Result<()> {
    let all = ComponentData::default()
        .with_entity_type(kind.into())
        .with_match_type(2)
        .with_match(None);
    let request = DescribeClientQuotasRequest::default().with_components(vec![all]);
    retry("the quotas", || {
        let entries = admin.call(1, &request)?.entries.unwrap_or_default();
        let mut found = Vec::from_iter(entries.iter().flat_map(|it| &it.values).map(|it| it.value));
        found.sort_by(f64::total_cmp);
        expect(kind, found.as_slice(), expected)
    })
}

fn values(admin: &mut Connection) -> Result<()> {
    let (user, address): (Entity, Entity) = (&[("user", Some("u"))], &[("ip", Some("127.0.0.9"))]);
    for (entity, key, value, code) in [
        (user, TIME, 250.5, 0),
        (user, TIME, 0.0, INVALID),
        (user, PARTITIONS, 0.25, 0),
        (user, PARTITIONS, -1.0, INVALID),
        (user, CONNECTIONS, 5.0, INVALID),
        (address, CONNECTIONS, 5.0, 0),
        (address, CONNECTIONS, 0.0, INVALID),
        (address, CONNECTIONS, 1.5, INVALID),
        (address, CONNECTIONS, 3e9, INVALID),
        (address, TIME, 5.0, INVALID),
        (address, "producer_byte_rate", 5.0, INVALID),
        (&[("ip", Some(""))], CONNECTIONS, 5.0, INVALID),
        (&[("ip", None), ("user", None)], CONNECTIONS, 5.0, INVALID),
    ] {
        expect(
            (entity, key, value),
            set(admin, entity, key, Some(value))?,
            code,
        )?;
    }
    await_values(admin, "user", &[0.25, 250.5])?;
    await_values(admin, "ip", &[5.0])
}

fn name(topic: &str) -> TopicName {
    TopicName(topic.to_owned().into())
}

pub(super) fn creation(topic: &str, partitions: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions);
    CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)])
}

pub(super) fn deletion(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default()
        .with_topic_names(vec![name(topic)])
        .with_timeout_ms(60_000)
}

/// Each request has a new connection, because the last one may pause.
fn call<R: Request>(address: SocketAddr, version: i16, request: &R) -> Result<R::Response> {
    Connection::open(address)?.call(version, request)
}

/// One partition takes 1,000 s, so the pause shows the debt in partitions.
fn partitions(admin: &mut Connection, address: SocketAddr) -> Result<()> {
    set(admin, THIS_CLIENT, PARTITIONS, Some(0.001))?;
    await_values(admin, "client-id", &[0.001])?;
    let debt = |pause_ms: i32| (pause_ms + 500_000) / 1_000_000;
    for (version, request, expected) in [
        (7, creation("no name", 9), (17, 0)),
        (7, creation("a", 3), (0, 0)),
        (7, creation("a", 3), (36, 0)),
        (6, creation("b", 1), (THROTTLED, 3)),
        (7, creation("b", 1).with_validate_only(true), (THROTTLED, 3)),
        (5, creation("b", 1), (0, 4)),
    ] {
        let answer = call(address, version, &request)?;
        expect(
            request,
            (answer.topics[0].error_code, debt(answer.throttle_time_ms)),
            expected,
        )?;
    }
    let more = CreatePartitionsTopic::default()
        .with_name(name("a"))
        .with_count(5)
        .with_assignments(None);
    let growth = CreatePartitionsRequest::default()
        .with_topics(vec![more])
        .with_timeout_ms(60_000);
    for (version, expected) in [(3, (THROTTLED, 4)), (2, (0, 6))] {
        let answer = call(address, version, &growth)?;
        expect(
            "growth",
            (answer.results[0].error_code, debt(answer.throttle_time_ms)),
            expected,
        )?;
    }
    for (version, expected) in [(5, (THROTTLED, 6)), (4, (0, 11))] {
        let answer = call(address, version, &deletion("a"))?;
        expect(
            "deletion",
            (
                answer.responses[0].error_code,
                debt(answer.throttle_time_ms),
            ),
            expected,
        )?;
    }
    let unknown = MetadataRequestTopic::default().with_name(Some(name("c")));
    let answer = call(
        address,
        12,
        &MetadataRequest::default().with_topics(Some(vec![unknown])),
    )?;
    expect(
        "automatic creation",
        (answer.topics[0].error_code, answer.throttle_time_ms),
        (3, 0),
    )
}

fn overrides(admin: &mut Connection, address: SocketAddr) -> Result<()> {
    let mut set = |value: &'static str| {
        let setting = AlterableConfig::default()
            .with_name("max.connections.per.ip.overrides".into())
            .with_value(Some(value.into()));
        let brokers = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(vec![setting]);
        let answer = admin.call(
            1,
            &IncrementalAlterConfigsRequest::default().with_resources(vec![brokers]),
        )?;
        anyhow::Ok(answer.responses[0].error_code)
    };
    expect("a wrong count", set("127.0.0.1:many")?, INVALID)?;
    for (value, is_admitted) in [("127.0.0.9:5,127.0.0.1:0", false), ("127.0.0.9:0", true)] {
        expect(value, set(value)?, 0)?;
        retry("the limit", || {
            expect(value, Connection::open(address).is_ok(), is_admitted)
        })?;
    }
    Ok(())
}

fn connections(admin: &mut Connection, address: SocketAddr) -> Result<()> {
    set(admin, ANY_ADDRESS, CONNECTIONS, Some(1.0))?;
    await_values(admin, "ip", &[1.0, 5.0])?;
    let admitted = (0..100)
        .take_while(|_| Connection::open(address).is_ok())
        .count();
    ensure!(
        (10..100).contains(&admitted),
        "{admitted} connections at once"
    );
    set(
        admin,
        &[("ip", Some("127.0.0.1"))],
        CONNECTIONS,
        Some(1000.0),
    )?;
    retry("the quota of the address", || {
        (0..30).try_for_each(|_| Connection::open(address).map(drop))
    })
}

/// The field has another place in each of these answers.
fn time(admin: &mut Connection) -> Result<()> {
    set(admin, THIS_CLIENT, TIME, Some(1e-6))?;
    retry("a pause", || {
        expect("Metadata", admin.metadata("b")?.throttle_time_ms, 1000)
    })?;
    let began = std::time::Instant::now();
    let topic = TopicProduceData::default()
        .with_name(name("unknown"))
        .with_partition_data(vec![PartitionProduceData::default()]);
    let produce = ProduceRequest::default()
        .with_acks(1)
        .with_topic_data(vec![topic]);
    let pauses = [
        admin.call(3, &api_versions_request())?.throttle_time_ms,
        admin.call(9, &produce)?.throttle_time_ms,
        admin.call(11, &FetchRequest::default())?.throttle_time_ms,
    ];
    ensure!(
        began.elapsed() >= Duration::from_millis(1900),
        "the connection did not pause"
    );
    expect("ApiVersions, Produce and Fetch", pauses, [1000; 3])
}
