//! The clock of the machine jumps ahead by 30 days: nothing is deleted by the new time until it is accepted, not even by a server
//! that was started meanwhile. Records that expire by the time before the jump are deleted as always.
//!
//! In a cluster, the other nodes outvote a wrong clock for as long as it lasts.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use common::nodes::Nodes;
use common::{Client, Server, batch, builder, config, now_ms, text, topic_name, until};
use dlog_broker::Broker;
use dlog_broker_monitoring::offline::full_status;
use dlog_env::Env;
use dlog_storage::Log;
use dlog_storage::record::BatchBuilder;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    GroupId, InitProducerIdRequest, ListTransactionsRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProducerId, TransactionalId,
};

const DAY_MS: i64 = 24 * 3_600_000;
const DELAY: &str = "dlog.clock.jump.delay.ms";

/// A server whose clock is as far ahead as `ahead_ms` says at any time.
async fn start(dir: &Path, ahead_ms: &Arc<AtomicI64>) -> Broker {
    let mut config = config(dir);
    for (name, value) in [
        ("log.retention.check.interval.ms", "1"),
        ("log.cleaner.backoff.ms", "1"),
        ("offsets.retention.check.interval.ms", "1"),
        (
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "1",
        ),
    ] {
        config.set(name, value);
    }
    let set_by = ahead_ms.clone();
    let env = Env {
        clock: Arc::new(move || now_ms() + set_by.load(Ordering::Relaxed)),
        ..Env::real()
    };
    common::launch_broker(env, config).await
}

fn log(broker: &Broker, topic: &str) -> Arc<Log> {
    let topic = broker.state().partitions.topic(topic).unwrap();
    topic.partition(0).unwrap().log().unwrap().clone()
}

/// Commits offset 7 of `records`.
async fn commit(client: &mut Client, group: &str) {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(7);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("records"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let answer = client.call(3, &request).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

async fn committed(client: &mut Client, group: &str) -> i64 {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name("records"))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topic]));
    let answer = client.call(5, &request).await;
    answer.topics[0].partitions[0].committed_offset
}

async fn transactional_ids(client: &mut Client) -> usize {
    let answer = client.call(0, &ListTransactionsRequest::default()).await;
    answer.transaction_states.len()
}

/// Seals the segment of the compacted topic, and waits until it was compacted.
async fn compact(broker: &Broker, client: &mut Client) {
    let log = log(broker, "keys");
    let end = log.log_end_offset();
    for number in 0..2 {
        let mut builder = BatchBuilder::new();
        let key = format!("filler-{end}-{number}");
        let value = vec![7; 700_000];
        builder
            .push(now_ms(), Some(key.as_bytes()), Some(&value), &[])
            .unwrap();
        let produced = client.produce("keys", 0, builder.build().unwrap()).await;
        assert_eq!(produced.error, 0);
    }
    until("a compaction", || log.compacted_before() > end).await;
}

/// Whether the tombstone at offset 0 of `keys` is there.
fn has_tombstone(broker: &Broker) -> bool {
    let log = log(broker, "keys");
    let first = log.read(0).unwrap().next().unwrap().unwrap();
    first.offset == 0 && first.value.is_none()
}

/// Creates one of everything that is deleted by age.
async fn fill(broker: &Broker, client: &mut Client) {
    client.topic("records").await;
    client.produce("records", 0, batch(&["a", "b"])).await;
    client.topic("producers").await;
    let idempotent = builder(&["a"]).producer(1_234, 0, 0).build().unwrap();
    client.alter(2, "producers", "retention.ms", "-1").await;
    client.produce("producers", 0, idempotent).await;
    commit(client, "idle").await;
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("id"))))
        .with_transaction_timeout_ms(60_000)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    assert_eq!(client.call(4, &init).await.error_code, 0);
    client.topic("keys").await;
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0"),
    ] {
        client.alter(2, "keys", name, value).await;
    }
    let mut tombstone = BatchBuilder::new();
    tombstone.push(now_ms(), Some(b"gone"), None, &[]).unwrap();
    client.produce("keys", 0, tombstone.build().unwrap()).await;
    compact(broker, client).await;
}

/// Checks that nothing was deleted by the new time, after everything that deletes has run again.
async fn assert_all_is_kept(broker: &Broker, client: &mut Client) {
    // This is too old by any clock.
    client.topic("short").await;
    client.alter(2, "short", "retention.ms", "1").await;
    client.produce("short", 0, batch(&["a"])).await;
    let short = log(broker, "short");
    let end = short.log_end_offset();
    until("normal expiry", || short.log_start_offset() == end).await;
    // Offsets and ids are looked for each millisecond meanwhile.
    compact(broker, client).await;

    assert_eq!(log(broker, "records").log_start_offset(), 0, "records");
    assert_eq!(log(broker, "producers").producer_count(), 1, "producer ids");
    assert_eq!(committed(client, "idle").await, 7, "offsets");
    assert_eq!(transactional_ids(client).await, 1, "transactional ids");
    assert!(has_tombstone(broker), "tombstones");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_deletes_nothing_before_it_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let ahead_ms = Arc::default();
    let broker = start(dir.path(), &ahead_ms).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    fill(&broker, &mut client).await;
    ahead_ms.store(30 * DAY_MS, Ordering::Relaxed);
    assert_all_is_kept(&broker, &mut client).await;

    // Only the file in the data folder tells the next server that the time was another one.
    broker.shutdown().await.unwrap();
    drop((broker, client));
    let broker = start(dir.path(), &ahead_ms).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    assert_all_is_kept(&broker, &mut client).await;

    client.alter(4, "", DELAY, "0").await;
    let records = log(&broker, "records");
    until("records to expire", || records.log_start_offset() == 2).await;
    let producers = log(&broker, "producers");
    until("producer ids to expire", || producers.producer_count() == 0).await;
    while committed(&mut client, "idle").await != -1 || transactional_ids(&mut client).await > 0 {
        tokio::task::yield_now().await;
    }
    compact(&broker, &mut client).await;
    assert!(!has_tombstone(&broker));
    broker.shutdown().await.unwrap();
}

/// Settings with which a node that believes its clock deletes at once.
const EAGER: &[(&str, &str)] = &[("log.retention.check.interval.ms", "1"), (DELAY, "0")];

fn env_ahead(ahead_ms: i64) -> Env {
    Env {
        clock: Arc::new(move || now_ms() + ahead_ms),
        ..Env::real()
    }
}

/// A cluster of this size with correct clocks.
async fn cluster(count: usize) -> Nodes {
    let mut nodes = Nodes::start_with(Env::real(), EAGER).await;
    for _ in 1..count {
        nodes.grow().await;
    }
    nodes
}

/// Writes a record with the correct time to the leader, and returns the timestamp that it has stored.
async fn write(nodes: &Nodes, at: usize, topic: &str) -> i64 {
    let produced = nodes
        .client(at)
        .await
        .produce(topic, 0, batch(&["a"]))
        .await;
    assert_eq!(produced.error, 0, "{topic}");
    let log = nodes.log(at, topic).unwrap();
    log.read(0).unwrap().last().unwrap().unwrap().timestamp_ms
}

/// Waits until the node at this position has applied retention to its partitions, which shows that a size limit never waits.
async fn until_retention_has_run(nodes: &Nodes, at: usize, topic: &str) {
    let limits = [("retention.bytes", "1"), ("segment.bytes", "1048576")];
    nodes.create_on(topic, &[at], &limits).await;
    let (mut client, value) = (nodes.client(at).await, "x".repeat(700_000));
    let log = nodes.log(at, topic).unwrap();
    client.produce(topic, 0, batch(&[&value])).await;
    // The second deletion is in a run that began after this call.
    for start in 1..=2 {
        assert_eq!(client.produce(topic, 0, batch(&[&value])).await.error, 0);
        until("retention by size", || log.log_start_offset() == start).await;
    }
}

/// Waits until the status of each node names the node at this position, and only that.
async fn until_named(nodes: &Nodes, at: usize, how: &str) {
    let expected = format!("The clock of node {} is 30 days {how}", nodes.id(at));
    for node in nodes.nodes.iter().flatten() {
        let state = node.broker.state();
        until("the wrong clock", || {
            !state.cluster.clock.wrong_clocks().is_empty()
        })
        .await;
        let named = full_status(state).await.offline.wrong_clocks;
        assert!(
            matches!(&named[..], [one] if one.starts_with(&expected)),
            "{named:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_uses_the_time_of_the_majority() {
    let mut nodes = cluster(3).await;
    let rounds = [
        (true, 30 * DAY_MS, "ahead"),
        (false, -30 * DAY_MS, "behind"),
    ];
    for (has_new_disk, ahead_ms, name) in rounds {
        nodes.create_on(name, &[2, 0, 1], &[]).await;
        write(&nodes, 2, name).await;
        let (id, old_dir) = (nodes.id(2), nodes.kill(2));
        let dir = if has_new_disk {
            tempfile::tempdir().unwrap()
        } else {
            old_dir
        };
        let mut config = nodes.config(2, dir.path());
        config.set("node.id", id);
        nodes.nodes[2] = Some(Server::launch(env_ahead(ahead_ms), config, dir).await);

        let stamped = format!("{name}-stamped");
        let settings = [("message.timestamp.type", "LogAppendTime")];
        nodes.create_on(&stamped, &[2], &settings).await;
        assert!(write(&nodes, 2, &stamped).await.abs_diff(now_ms()) < 60_000);
        // The HTTP and gRPC ports stamp records by the clock of their client.
        let config = nodes.node(2).broker.port_clients("port").unwrap().as_node();
        let port = dlog_client::Client::connect(config).await.unwrap();
        assert!(port.now_ms().abs_diff(now_ms()) < 60_000);
        let bounded = format!("{name}-bounded");
        let settings = [("message.timestamp.before.max.ms", "3600000")];
        nodes.create_on(&bounded, &[2], &settings).await;
        write(&nodes, 2, &bounded).await;

        let is_copied = || {
            nodes
                .log(2, name)
                .is_some_and(|log| log.high_watermark() == 1)
        };
        until("the replica", is_copied).await;
        until_retention_has_run(&nodes, 2, &format!("{name}-limited")).await;
        assert_eq!(nodes.log(2, &bounded).unwrap().log_start_offset(), 0);
        assert!((0..3).all(|at| nodes.log(at, name).unwrap().log_start_offset() == 0));
        nodes
            .client(2)
            .await
            .alter(2, &bounded, "retention.ms", "1")
            .await;
        let log = nodes.log(2, &bounded).unwrap();
        until("normal expiry", || log.log_start_offset() == 1).await;
        until_named(&nodes, 2, name).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_node_with_a_wrong_clock_deletes_by_size_but_not_by_age() {
    let mut nodes = cluster(1).await;
    nodes.grow_in(env_ahead(30 * DAY_MS)).await;
    let settings = [
        ("message.timestamp.type", "LogAppendTime"),
        ("retention.ms", "60000"),
    ];
    nodes.create_on("records", &[1], &settings).await;
    assert!(write(&nodes, 1, "records").await.abs_diff(now_ms()) < 60_000);
    nodes
        .client(1)
        .await
        .alter(2, "records", "retention.ms", "1")
        .await;
    until_retention_has_run(&nodes, 1, "limited").await;
    until_named(&nodes, 1, "ahead").await;
    let log = nodes.log(1, "records").unwrap();
    assert_eq!(log.log_start_offset(), 0);

    nodes.grow().await;
    until("a majority", || log.log_start_offset() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_with_a_fast_clock_takes_the_time_of_the_first_majority_at_once() {
    let mut nodes = Nodes::start_in(env_ahead(30 * DAY_MS)).await;
    nodes.grow().await;
    nodes.grow().await;
    let state = nodes.node(0).broker.state();
    until("the correct time", || {
        let time = state.time();
        let times_ms = [state.now_ms(), time.wall_ms, time.expiry_ms];
        times_ms.iter().all(|ms| ms.abs_diff(now_ms()) < 60_000)
    })
    .await;
}
