//! Partitions have replicas: acknowledged records are on several nodes, and any of these may end.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use common::nodes::Nodes;
use common::{Client, Produced, batch, fetch_request, produce_request, records, topic_name, until};
use dlog_env::Env;
use dlog_metadata::record::PartitionState;
use dlog_storage::disk::{SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{CompactionOptions, Log, ReadLimit, Unhurried};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest, DeleteTopicsRequest,
    FetchRequest, MetadataRequest, UnregisterBrokerRequest,
};
use uuid::Uuid;

const TOPIC: &str = "t";

/// The partition as a running node knows it.
fn state(nodes: &Nodes, at: usize) -> Option<PartitionState> {
    let image = nodes.node(at).broker.state().image();
    Some(image.topic(TOPIC)?.partition(0)?.clone())
}

fn running(nodes: &Nodes) -> Vec<usize> {
    let all = nodes.nodes.iter().enumerate();
    all.filter_map(|(at, node)| node.as_ref().map(|_| at))
        .collect()
}

/// Positions of the running replicas, the leader first, once one of them leads and all know it.
async fn replicas(nodes: &Nodes) -> Vec<usize> {
    let running = running(nodes);
    let led = |at: &usize| nodes.leads(*at, TOPIC);
    let mut leader = None;
    until("a leader", || {
        leader = running.iter().copied().find(led);
        leader.is_some()
    })
    .await;
    let others = running.iter().copied().filter(|at| Some(*at) != leader);
    leader.into_iter().chain(others).collect()
}

fn log(nodes: &Nodes, at: usize) -> Arc<Log> {
    let state = nodes.node(at).broker.state();
    let partition = state.partitions.partition(TOPIC, 0).unwrap();
    partition.log().unwrap().clone()
}

/// All bytes of a replica.
fn bytes(nodes: &Nodes, at: usize) -> Bytes {
    let log = log(nodes, at);
    let (mut all, mut next) = (Vec::new(), log.log_start_offset());
    while next < log.log_end_offset() {
        let read = log.read_range(next, 1 << 30, ReadLimit::End).unwrap();
        let read = read.to_bytes().unwrap();
        next = records(read.clone()).last().unwrap().0 + 1;
        all.extend(read);
    }
    all.into()
}

async fn until_in_sync(nodes: &Nodes, count: usize) {
    nodes
        .until_metadata("replicas to be in sync", |image| {
            let partition = image.topic(TOPIC).and_then(|topic| topic.partition(0));
            partition.is_some_and(|partition| partition.isr.len() == count)
        })
        .await;
}

/// Waits until all running replicas have the same.
async fn until_equal(nodes: &Nodes) {
    let running = running(nodes);
    let ends = || -> BTreeSet<_> {
        let logs = running.iter().map(|at| log(nodes, *at));
        logs.map(|log| {
            (
                log.log_start_offset(),
                log.log_end_offset(),
                log.high_watermark(),
            )
        })
        .collect()
    };
    until("the replicas to have the same", || {
        let ends = ends();
        ends.len() == 1 && ends.iter().all(|(_, end, committed)| end == committed)
    })
    .await;
    let all: Vec<_> = running.iter().map(|at| bytes(nodes, *at)).collect();
    assert!(all.windows(2).all(|two| two[0] == two[1]));
}

async fn send(client: &mut Client, value: &str, acks: i16, timeout_ms: i32) -> Produced {
    let request = produce_request(TOPIC, Uuid::nil(), 0, batch(&[value]), acks);
    Produced::of(&client.call(9, &request.with_timeout_ms(timeout_ms)).await)
}

/// Sends to the current leader until all in-sync replicas have acknowledged it.
async fn commit(nodes: &Nodes, value: &str) -> i64 {
    loop {
        let leader = replicas(nodes).await[0];
        let mut client = nodes.client(leader).await;
        let sent = send(&mut client, value, -1, 30_000).await;
        if sent.error == 0 {
            return sent.offset;
        }
        let error = ResponseError::try_from_code(sent.error).unwrap();
        assert!(error.is_retriable(), "{error}");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

/// Creates the topic with a partition on these nodes.
async fn create_on(client: &mut Client, replicas: &[i32]) {
    create_named_on(client, TOPIC, replicas).await;
}

async fn create_named_on(client: &mut Client, name: &str, replicas: &[i32]) {
    let replicas = replicas.iter().copied().map(BrokerId);
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas.collect());
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = client.call(7, &request.with_timeout_ms(30_000)).await;
    assert_eq!(response.topics[0].error_code, 0);
}

async fn create(client: &mut Client, configs: &[(&str, &str)]) {
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(common::text(name))
            .with_value(Some(common::text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_num_partitions(1)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = client.call(7, &request.with_timeout_ms(30_000)).await;
    assert_eq!(response.topics[0].error_code, 0);
}

/// The values in the order of the log; one that `commit` had to send again appears once.
fn values(nodes: &Nodes, at: usize) -> Vec<String> {
    let records = records(bytes(nodes, at));
    let mut values: Vec<_> = records.into_iter().map(|(_, value)| value).collect();
    values.dedup();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_acknowledged_by_all_is_on_every_disk() {
    let nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[("dlog.commit", "all")]).await;
    let replicas = replicas(&nodes).await;
    until_in_sync(&nodes, 3).await;
    let mut client = nodes.client(replicas[0]).await;
    for number in 0..100 {
        let sent = send(&mut client, &number.to_string(), -1, 30_000).await;
        assert_eq!((sent.error, sent.offset), (0, number));
        for at in &replicas {
            assert!(log(&nodes, *at).durable_end() > number);
        }
    }
    until_equal(&nodes).await;
    let mut elsewhere = nodes.client(replicas[1]).await;
    let refused = send(&mut elsewhere, "no", 1, 30_000).await;
    let expected = ResponseError::NotLeaderOrFollower.code();
    assert_eq!(refused.error, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_has_all_that_was_acknowledged_and_the_old_one_comes_back() {
    let mut nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    let mut sent = Vec::new();
    for round in 0..3 {
        for number in 0..20 {
            let value = format!("{round}-{number}");
            commit(&nodes, &value).await;
            sent.push(value);
        }
        let leader = replicas(&nodes).await[0];
        let dir = nodes.kill(leader);
        commit(&nodes, &format!("without {leader}")).await;
        let found = values(&nodes, replicas(&nodes).await[0]);
        let found: BTreeSet<_> = found.into_iter().collect();
        assert!(sent.iter().all(|value| found.contains(value)));
        nodes.revive(leader, dir).await;
        until_in_sync(&nodes, 3).await;
        until_equal(&nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_leader_truncates_records_that_no_other_replica_has() {
    let mut nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "everywhere").await;
    let replicas = replicas(&nodes).await;
    let others = [replicas[1], replicas[2]].map(|at| (at, nodes.kill(at)));
    let mut client = nodes.client(replicas[0]).await;
    for _ in 0..5 {
        assert_eq!(send(&mut client, "here only", 1, 30_000).await.error, 0);
    }
    let dir = nodes.kill(replicas[0]);
    let [(first, first_dir), (second, second_dir)] = others;
    let configs = [
        nodes.config(first, first_dir.path()),
        nodes.config(second, second_dir.path()),
    ];
    for config in &configs {
        common::until_free(config).await;
    }
    // Neither can go on without the other.
    let started = configs.map(|config| common::launch_broker(Env::real(), config));
    let mut started = futures_util::future::join_all(started).await.into_iter();
    for (at, dir) in [(first, first_dir), (second, second_dir)] {
        let broker = started.next().unwrap();
        nodes.nodes[at] = Some(common::Server { broker, dir });
    }
    commit(&nodes, "instead").await;
    nodes.revive(replicas[0], dir).await;
    until_in_sync(&nodes, 3).await;
    until_equal(&nodes).await;
    let found = values(&nodes, replicas[0]);
    assert!(found.contains(&"everywhere".to_owned()) && found.contains(&"instead".to_owned()));
    assert!(!found.contains(&"here only".to_owned()));
}

/// Kafka Streams deletes at the offsets that it has committed, wherever these are.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_a_log_that_begins_inside_a_batch() {
    let nodes = Nodes::start(2).await;
    let mut client = nodes.client(0).await;
    create_on(&mut client, &[1]).await;
    client.produce(TOPIC, 0, batch(&["a", "b", "c", "d"])).await;
    client.produce(TOPIC, 0, batch(&["e"])).await;
    client.delete_before(TOPIC, 2).await;
    reassign(&mut client, &[1, 2]).await;
    until_in_sync(&nodes, 2).await;
    commit(&nodes, "f").await;
    until_equal(&nodes).await;
    assert_eq!(log(&nodes, 1).log_start_offset(), 2);
}

/// A replica that comes back after a tombstone was removed does not learn of the deletion from it.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_deleted_while_a_replica_was_away_does_not_come_back() {
    let mut nodes = Nodes::start(3).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("delete.retention.ms", "0"),
    ];
    create(&mut nodes.client(0).await, &configs).await;
    until_in_sync(&nodes, 3).await;
    let replicas = replicas(&nodes).await;
    let mut client = nodes.client(replicas[0]).await;
    let mut put = async |key: &str, value: Option<&str>| {
        let (key, value) = (key.as_bytes(), value.map(str::as_bytes));
        let mut builder = BatchBuilder::new();
        builder
            .push(common::now_ms(), Some(key), value, &[])
            .unwrap();
        let request = produce_request(TOPIC, Uuid::nil(), 0, builder.build().unwrap(), -1);
        let sent = Produced::of(&client.call(9, &request.with_timeout_ms(30_000)).await);
        assert_eq!(sent.error, 0);
    };
    let large = "x".repeat(600_000);
    put("deleted", Some("gone")).await;
    put("other", Some("stays")).await;
    let dir = nodes.kill(replicas[1]);
    until_in_sync(&nodes, 2).await;
    put("deleted", None).await;
    let options = CompactionOptions {
        map_bytes: 1 << 20,
        map_load_factor: 0.9,
        hash_key: [1, 2],
    };
    // The first run finds the tombstone, the second one removes it.
    for round in 1..=2 {
        for _ in 0..3 {
            put("large", Some(&large)).await;
        }
        let now_ms = common::now_ms() + round * 10_000;
        let leads = log(&nodes, replicas[0]);
        leads.compact(now_ms, &options, &Unhurried).unwrap();
    }
    assert_eq!(log(&nodes, replicas[0]).deleted_before(), 3);
    nodes.revive(replicas[1], dir).await;
    until_in_sync(&nodes, 3).await;
    let found = values(&nodes, replicas[1]);
    assert!(found.contains(&"stays".to_owned()) && !found.contains(&"gone".to_owned()));
}

/// A broker that comes back with the same id may have another disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_forgotten_is_in_sync_nowhere() {
    let mut nodes = Nodes::start(3).await;
    let mut client = nodes.client(0).await;
    create_on(&mut client, &[1, 2]).await;
    until_in_sync(&nodes, 2).await;
    commit(&nodes, "a").await;
    let (first, second) = (nodes.position(1), nodes.position(2));
    let dir = nodes.kill(second);
    let mut client = nodes.client(first).await;
    let forget = UnregisterBrokerRequest::default().with_broker_id(BrokerId(2));
    let forgotten = async {
        // The cluster has to notice its end first.
        while client.call(0, &forget).await.error_code != 0 {}
    };
    tokio::time::timeout(common::TEST_TIMEOUT, forgotten)
        .await
        .unwrap();
    assert_eq!(state(&nodes, first).unwrap().isr, [1].into());
    nodes.revive(second, dir).await;
    until_in_sync(&nodes, 2).await;

    delete(&mut client).await;
    create_on(&mut client, &[2]).await;
    let _dir = nodes.kill(second);
    let refused = async {
        loop {
            let answer = client.call(0, &forget).await;
            let message = answer.error_message.unwrap_or_default();
            if message.contains("only node 2 has all records of 1 partition(s), t:0") {
                return;
            }
            assert!(message.contains("is running"), "{message}");
        }
    };
    tokio::time::timeout(common::TEST_TIMEOUT, refused)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_away_for_long_begins_where_the_leader_does() {
    let mut nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "old").await;
    let replicas = replicas(&nodes).await;
    let dir = nodes.kill(replicas[1]);
    until_in_sync(&nodes, 2).await;
    for number in 0..20 {
        commit(&nodes, &number.to_string()).await;
    }
    nodes
        .client(replicas[0])
        .await
        .delete_before(TOPIC, 15)
        .await;
    // Otherwise the deleted records would be back if the leader died now.
    assert_eq!(log(&nodes, replicas[2]).log_start_offset(), 15);
    nodes.revive(replicas[1], dir).await;
    until_in_sync(&nodes, 3).await;
    until_equal(&nodes).await;
    assert_eq!(log(&nodes, replicas[1]).log_start_offset(), 15);
    commit(&nodes, "new").await;
    until_equal(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_grows_with_its_cluster_while_it_is_written_to() {
    let mut nodes = Nodes::start(1).await;
    create(&mut nodes.client(0).await, &[]).await;
    for number in 0..50 {
        commit(&nodes, &number.to_string()).await;
    }
    nodes.grow().await;
    commit(&nodes, "with two nodes").await;
    assert_eq!(state(&nodes, 0).unwrap().replicas.len(), 1);
    nodes.grow().await;
    let mut number = 0;
    loop {
        commit(&nodes, &format!("growing {number}")).await;
        number += 1;
        let now = state(&nodes, 0).unwrap();
        if now.replicas.len() == 3 && now.adding.is_empty() && now.isr.len() == 3 {
            break;
        }
    }
    commit(&nodes, "with three nodes").await;
    until_equal(&nodes).await;
    assert_eq!(values(&nodes, 2).len(), 52 + number);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_wait_for_enough_replicas_and_go_on_with_them() {
    let mut nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "with three").await;
    let replicas = replicas(&nodes).await;
    let first = nodes.kill(replicas[1]);
    commit(&nodes, "with two").await;
    let _second = nodes.kill(replicas[2]);
    let mut client = nodes.client(replicas[0]).await;
    let refused = async {
        // Until the leader knows that they are gone, writes wait for them.
        while send(&mut client, "alone", -1, 10).await.error
            != ResponseError::NotEnoughReplicas.code()
        {}
    };
    tokio::time::timeout(common::TEST_TIMEOUT, refused)
        .await
        .unwrap();
    assert_eq!(send(&mut client, "for me", 1, 30_000).await.error, 0);
    nodes.revive(replicas[1], first).await;
    commit(&nodes, "with two again").await;
    until_equal(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_refuses_clients_and_names_the_leader() {
    let nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    let all = replicas(&nodes).await;
    let (leader, follower) = (all[0], all[1]);
    let known = state(&nodes, leader).unwrap();
    let port = i32::from(nodes.node(leader).address().port());
    let mut client = nodes.client(follower).await;

    let request = produce_request(TOPIC, Uuid::nil(), 0, batch(&["a"]), -1);
    let answer = client.call(12, &request).await;
    let slot = &answer.responses[0].partition_responses[0];
    assert_eq!(slot.error_code, ResponseError::NotLeaderOrFollower.code());
    assert_eq!(Some(slot.current_leader.leader_id.0), known.leader);
    assert_eq!(slot.current_leader.leader_epoch, known.leader_epoch);
    assert_eq!(answer.node_endpoints.len(), 1);
    assert_eq!(answer.node_endpoints[0].port, port);

    let topic_id = nodes.node(leader).broker.state().image();
    let topic_id = topic_id.topic(TOPIC).unwrap().id;
    let answer = client.call(17, &fetch_request("", topic_id, 0, 0)).await;
    let slot = &answer.responses[0].partitions[0];
    assert_eq!(slot.error_code, ResponseError::NotLeaderOrFollower.code());
    assert_eq!(Some(slot.current_leader.leader_id.0), known.leader);
    assert_eq!(slot.current_leader.leader_epoch, known.leader_epoch);
    assert_eq!(answer.node_endpoints.len(), 1);
    assert_eq!(answer.node_endpoints[0].port, port);
}

/// KIP-392: traffic between zones is the largest part of many bills.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_from_the_replica_in_its_rack() {
    let nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, &[]).await;
    until_in_sync(&nodes, 3).await;
    let all = replicas(&nodes).await;
    let (leader, near) = (all[0], all[1]);
    commit(&nodes, "a").await;
    until_equal(&nodes).await;
    let id = nodes.client(leader).await.topic(TOPIC).await;
    let fetch = async |at: usize, rack: &str, offset| {
        let request = fetch_request(TOPIC, id, 0, offset).with_rack_id(common::text(rack));
        let mut answer = nodes.client(at).await.call(17, &request).await;
        answer.responses.remove(0).partitions.remove(0)
    };

    let own = common::nodes::rack(near);
    let sent_on = fetch(leader, &own, 0).await;
    let near_id = nodes.node(near).broker.state().node_id();
    assert_eq!(sent_on.preferred_read_replica, BrokerId(near_id));
    assert!(sent_on.records.unwrap_or_default().is_empty());
    let there = fetch(near, &own, 0).await;
    assert_eq!((there.error_code, there.high_watermark), (0, 1));
    assert_eq!(records(there.records.unwrap()).len(), 1);

    for elsewhere in ["", "nowhere", &common::nodes::rack(leader)] {
        let read = fetch(leader, elsewhere, 0).await;
        assert_eq!(read.preferred_read_replica, BrokerId(-1), "{elsewhere}");
        assert_eq!(records(read.records.unwrap()).len(), 1);
    }
    let unknown = fetch(leader, &own, 5).await;
    let out_of_range = ResponseError::OffsetOutOfRange.code();
    assert_eq!(unknown.error_code, out_of_range, "the leader decides on it");
}

/// A follower may know before the leader that it is a replica. If the leader served it, it would ignore the offset that the
/// follower reports, and the follower would never be in sync if nothing is written.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_is_served_once_the_leader_knows_of_it() {
    let nodes = Nodes::start(2).await;
    let ids = [0, 1].map(|at| nodes.node(at).broker.state().node_id());
    let mut client = nodes.client(0).await;
    create_on(&mut client, &ids[..1]).await;
    let id = client.topic(TOPIC).await;
    let ip = nodes.node(0).address().ip();
    let mut client = Client::connect((ip, 9093).into()).await;
    let mut fetch = async |node| {
        let replica = ReplicaState::default().with_replica_id(BrokerId(node));
        let request = fetch_request(TOPIC, id, 0, 0).with_replica_state(replica);
        let response = client.call(17, &request.with_session_epoch(0)).await;
        response.responses[0].partitions[0].error_code
    };
    assert_eq!(fetch(ids[0]).await, 0);
    let refused = ResponseError::NotLeaderOrFollower.code();
    assert_eq!(fetch(ids[1]).await, refused);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_records_until_it_asks_for_the_offset_after_them() {
    let nodes = Nodes::start(1).await;
    let mut client = nodes.client(0).await;
    create(&mut client, &[]).await;
    let id = client.topic(TOPIC).await;
    commit(&nodes, "first").await;
    commit(&nodes, "second").await;
    let node = BrokerId(nodes.node(0).broker.state().node_id());
    let mut client = Client::connect((nodes.node(0).address().ip(), 9093).into()).await;
    // The offset that a request names, and the number of records in its answer.
    let steps = [
        (Some(0), 2),
        (None, 2),
        (Some(1), 1),
        (Some(2), 0),
        (None, 0),
        (Some(1), 1),
    ];
    let mut session_id = 0;
    for (epoch, (offset, expected)) in (0..).zip(steps) {
        let mut request = fetch_request(TOPIC, id, 0, offset.unwrap_or(0))
            .with_replica_state(ReplicaState::default().with_replica_id(node))
            .with_session_id(session_id)
            .with_session_epoch(epoch);
        if offset.is_none() {
            request.topics.clear();
        }
        let response = client.call(17, &request).await;
        session_id = response.session_id;
        let partitions = response.responses.into_iter().flat_map(|it| it.partitions);
        let count = partitions
            .filter_map(|it| it.records)
            .flat_map(records)
            .count();
        assert_eq!((response.error_code, count), (0, expected), "{epoch}");
    }
}

/// With one worker, the load never counts as high.
#[tokio::test]
async fn a_follower_with_credits_gets_each_small_append_without_another_request() {
    use dlog_broker_hosting::replication::stream::{
        CONTINUED_TAG, CREDITS_TAG, MAX_CONTINUED_BYTES, NEXT_OFFSET_TAG,
    };
    // Only a replicated log notifies followers. The test fetches with the leader's id, which displaces no real follower.
    let nodes = Nodes::start(2).await;
    let mut client = nodes.client(0).await;
    create_on(&mut client, &[nodes.id(0), nodes.id(1)]).await;
    let id = client.topic(TOPIC).await;
    let node = BrokerId(nodes.id(0));
    let mut client = Client::connect((nodes.node(0).address().ip(), 9093).into()).await;
    let large = "x".repeat(MAX_CONTINUED_BYTES);
    let (mut session_id, mut end, mut unread) = (0, 0, None);
    for (epoch, value) in (0..).zip(["small", &large, "small"]) {
        let request = fetch_request(TOPIC, id, 0, end)
            .with_replica_state(ReplicaState::default().with_replica_id(node))
            .with_max_wait_ms(300_000)
            .with_session_id(session_id)
            .with_session_epoch(epoch)
            .with_unknown_tagged_field(CREDITS_TAG, 3_i32.to_be_bytes().to_vec().into());
        let correlation_id = client.send(17, &request).await;
        for credits in (0..=3).rev() {
            if unread.is_none() {
                commit(&nodes, value).await;
                unread = Some(value);
            }
            let mut response = client.receive::<FetchRequest>(17, correlation_id).await;
            session_id = response.session_id;
            let partition = response.responses.remove(0).partitions.remove(0);
            // A response may carry only the high watermark.
            let received = records(partition.records.unwrap());
            let read = unread.take_if(|_| !received.is_empty());
            assert_eq!(
                received,
                Vec::from_iter(read.map(|it| (end, it.to_owned())))
            );
            end += i64::from(read.is_some());
            let is_continued = credits > 0 && read != Some(&large);
            let tags = &response.unknown_tagged_fields;
            assert_eq!(tags.contains_key(&CONTINUED_TAG), is_continued);
            let next_offset = partition.unknown_tagged_fields.get(&NEXT_OFFSET_TAG);
            let expected = (is_continued && read.is_some()).then(|| end.to_be_bytes().to_vec());
            assert_eq!(next_offset.map(|it| it.to_vec()), expected);
            if !is_continued {
                break;
            }
        }
    }
    assert!(end > 3, "three requests got only {end} records");
}

/// A response ends with its segment, although the leader expects it to reach the end of the log. A follower that did not end such
/// a stream would wait 5 s for each segment.
#[tokio::test]
async fn a_follower_catches_up_across_many_small_segments() {
    let mut nodes = Nodes::start(1).await;
    create(&mut nodes.client(0).await, &[("segment.ms", "1")]).await;
    while log(&nodes, 0).segment_count() < 30 {
        commit(&nodes, "small").await;
    }
    nodes.grow().await;
    nodes.grow().await;
    until_in_sync(&nodes, 3).await;
    until_equal(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_the_high_watermark_of_a_quiet_partition_beside_a_busy_one() {
    let nodes = Nodes::start(2).await;
    let ids = [0, 1].map(|at| nodes.node(at).broker.state().node_id());
    let mut client = nodes.client(0).await;
    create_named_on(&mut client, "busy", &ids).await;
    create_on(&mut client, &ids).await;
    until_in_sync(&nodes, 2).await;
    let busy = async {
        let request = produce_request("busy", Uuid::nil(), 0, batch(&["more"]), 1);
        loop {
            client.call(9, &request).await;
        }
    };
    let quiet = async {
        commit(&nodes, "only").await;
        until_equal(&nodes).await;
    };
    tokio::select! {
        () = busy => {}
        () = quiet => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_a_compacted_log_with_its_holes() {
    let mut nodes = Nodes::start(1).await;
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    create(&mut nodes.client(0).await, &configs).await;
    for number in 0..100 {
        commit(&nodes, &number.to_string().repeat(20_000)).await;
    }
    let options = CompactionOptions {
        map_bytes: 1 << 20,
        map_load_factor: 0.9,
        hash_key: [1, 2],
    };
    let compacted = log(&nodes, 0).compact(common::now_ms(), &options, &Unhurried);
    let compacted = compacted.unwrap();
    assert!(compacted.records_kept < compacted.records_read);
    nodes.grow().await;
    nodes.grow().await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "new").await;
    until_equal(&nodes).await;
    assert!(values(&nodes, 2).len() < 100);
}

/// Moves the partition to these nodes.
async fn reassign(client: &mut Client, replicas: &[i32]) {
    let replicas = replicas.iter().copied().map(BrokerId);
    let partition = ReassignablePartition::default()
        .with_partition_index(0)
        .with_replicas(Some(replicas.collect()));
    let topic = ReassignableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic]);
    let answer = client.call(0, &request).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, 0);
}

/// The log stays in memory as long as there is a reference to the partition.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_partition_is_freed_from_memory() {
    let nodes = Nodes::start(3).await;
    let mut client = nodes.client(0).await;
    create(&mut client, &[]).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "a").await;
    until_equal(&nodes).await;
    let partitions = (0..3).map(|at| {
        let own = nodes.node(at).broker.state();
        Arc::downgrade(&own.partitions.partition(TOPIC, 0).unwrap())
    });
    let partitions: Vec<_> = partitions.collect();
    delete(&mut client).await;
    until("all nodes to free the partition", || {
        partitions.iter().all(|one| one.strong_count() == 0)
    })
    .await;
}

async fn delete(client: &mut Client) {
    let gone = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name(TOPIC)])
        .with_timeout_ms(30_000);
    assert_eq!(client.call(5, &gone).await.responses[0].error_code, 0);
}

/// Without a throttle a new replica uses the whole network and disk, and clients wait.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_catches_up_is_throttled_by_leader_and_follower() {
    let nodes = Nodes::start(2).await;
    let [leader, new] = [0, 1].map(|at| nodes.node(at).broker.state().node_id());
    let mut client = nodes.client(0).await;
    let large = "x".repeat(900_000);
    for side in ["leader", "follower"] {
        create_on(&mut client, &[leader]).await;
        // More than one answer has room for.
        for _ in 0..8 {
            assert_eq!(client.produce(TOPIC, 0, batch(&[&large])).await.error, 0);
        }
        let (at, node) = if side == "leader" {
            (0, leader)
        } else {
            (1, new)
        };
        let mut throttled = nodes.client(at).await;
        let rate = format!("{side}.replication.throttled.rate");
        throttled.alter(4, &node.to_string(), &rate, "1").await;
        reassign(&mut client, &[leader, new]).await;
        let copied = || {
            let own = nodes.node(1).broker.state();
            let partition = own.partitions.partition(TOPIC, 0);
            partition.map_or(0, |one| one.log().map_or(0, |log| log.log_end_offset()))
        };
        until("the new replica to begin", || copied() > 0).await;
        for _ in 0..50 {
            assert_eq!(client.produce(TOPIC, 0, batch(&["more"])).await.error, 0);
        }
        assert!(copied() < 8, "{side}: {}", copied());
        throttled
            .alter(4, &node.to_string(), &rate, &i64::MAX.to_string())
            .await;
        until_in_sync(&nodes, 2).await;
        delete(&mut client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_to_another_node_and_leaves_nothing_behind() {
    let mut nodes = Nodes::start(3).await;
    nodes.grow().await;
    create_on(&mut nodes.client(0).await, &[1, 2, 3]).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "before").await;
    reassign(&mut nodes.client(1).await, &[4, 2, 3]).await;
    nodes
        .until_metadata("the partition to move", |image| {
            let partition = image.topic(TOPIC).and_then(|topic| topic.partition(0));
            partition.is_some_and(|now| now.replicas == [4, 2, 3] && now.leader.is_some())
        })
        .await;
    commit(&nodes, "after").await;
    let old = nodes.position(1);
    let own = nodes.node(old).broker.state();
    until("the old replica to go", || {
        own.partitions.partition(TOPIC, 0).is_none()
    })
    .await;
    let folder = own.config.data_dir.join("t-0");
    until("its folder to go", || !folder.exists()).await;
    let new = nodes.position(4);
    until("the new replica to have all", || {
        values(&nodes, new) == ["before", "after"]
    })
    .await;
}

/// Writes to a leader whose disk fails, and checks what the next leader has. Returns whether the write was acknowledged.
async fn write_while_the_leaders_disk_fails(commit_mode: &str) -> bool {
    let mut nodes = Nodes::start(3).await;
    let disk = SimDisk::new();
    let env = Env {
        disk: Arc::new(disk.clone()),
        ..Env::real()
    };
    nodes.grow_in(env).await;
    let replicas_at = [3, nodes.position(1), nodes.position(2)];
    let configs = [("dlog.commit", commit_mode)];
    nodes.create_on(TOPIC, &replicas_at, &configs).await;
    until_in_sync(&nodes, 3).await;
    commit(&nodes, "before").await;
    assert_eq!(replicas(&nodes).await[0], 3);
    disk.set_fault(SimFault {
        sync_fails_after: Some(0),
        ..SimFault::default()
    });
    let sent = send(&mut nodes.client(3).await, "unsynced", -1, 30_000).await;
    // It cannot write the metadata either, so it would send clients to former leaders.
    let broken = nodes.nodes[3].take().unwrap().broker;
    let closed = tokio::time::timeout(common::TEST_TIMEOUT, broken.clients_go());
    closed.await.unwrap();
    assert!(broken.failure().is_some());
    commit(&nodes, "after").await;
    let acknowledged = sent.error == 0;
    let found = values(&nodes, replicas(&nodes).await[0]);
    // Only a record that was not acknowledged may be missing.
    if acknowledged || found != ["before", "after"] {
        assert_eq!(found, ["before", "unsynced", "after"]);
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn others_lead_when_a_disk_fails() {
    assert!(!write_while_the_leaders_disk_fails("all").await);
    // Here the two followers can commit the write before the leader's sync fails.
    write_while_the_leaders_disk_fails("quorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_lists_only_running_brokers() {
    let mut nodes = Nodes::start(3).await;
    create_on(&mut nodes.client(0).await, &[1, 2, 3]).await;
    until_in_sync(&nodes, 3).await;
    let gone = nodes.position(1);
    let _dir = nodes.kill(gone);
    until_in_sync(&nodes, 2).await;
    let asked = (gone + 1) % 3;
    let mut client = nodes.client(asked).await;
    let answer = loop {
        let request = MetadataRequest::default().with_topics(None);
        let answer = client.call(12, &request).await;
        let mut brokers: Vec<_> = answer.brokers.iter().map(|one| one.node_id.0).collect();
        brokers.sort_unstable();
        if brokers == [2, 3] {
            break answer;
        }
        // The ended broker is still listed for a moment, while its partitions get other leaders.
        assert_eq!(brokers, [1, 2, 3]);
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    };
    assert!(answer.brokers.iter().all(|broker| broker.port == 9092));
    let topic = answer
        .topics
        .iter()
        .find(|one| one.name == Some(topic_name(TOPIC)));
    let partition = &topic.unwrap().partitions[0];
    let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
    assert_eq!(ids(&partition.replica_nodes), [1, 2, 3]);
    assert_eq!(ids(&partition.isr_nodes), [2, 3]);
    assert_eq!(ids(&partition.offline_replicas), [1]);
    assert!([2, 3].contains(&partition.leader_id.0));
}

/// The log of a deposed leader may lack batches that its successor has acknowledged. This error would end a librdkafka producer.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_confirmed_leader_calls_a_batch_out_of_order() {
    let mut nodes = Nodes::start(3).await;
    nodes.create_on(TOPIC, &[0, 1, 2], &[]).await;
    let replicas = replicas(&nodes).await;
    let mut client = nodes.client(replicas[0]).await;
    let mut send = async |sequence| {
        let batch = common::builder(&["x"])
            .producer(7, 0, sequence)
            .build()
            .unwrap();
        let request = produce_request(TOPIC, Uuid::nil(), 0, batch, 1);
        ResponseError::try_from_code(Produced::of(&client.call(9, &request).await).error)
    };
    assert_eq!(send(0).await, None);
    assert_eq!(send(5).await, Some(ResponseError::OutOfOrderSequenceNumber));
    let _folders = [nodes.kill(replicas[1]), nodes.kill(replicas[2])];
    // The others need a moment to end.
    let refused = async { while send(5).await != Some(ResponseError::NotLeaderOrFollower) {} };
    let refused = tokio::time::timeout(std::time::Duration::from_secs(60), refused);
    refused.await.expect("no majority confirms the leader");
}
