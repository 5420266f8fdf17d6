//! Requests of clients and tools to followers.

use crate::common;

use common::nodes::Nodes;
use common::slow_disk::{NO_VERDICTS, RECORDS, SlowDisk};
use common::{Client, batch, fetch_request, produce_request, records, topic_name, until};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};
use uuid::Uuid;

const TOPIC: &str = "t";
const CONSUMER: BrokerId = BrokerId(-1);
/// The replica id of `kafka-replica-verification`.
const TOOL: BrokerId = BrokerId(-2);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A leader and a follower with two committed records, and the disk of the follower.
async fn two_replicas() -> (Nodes, SlowDisk) {
    let disk = SlowDisk::default();
    let mut nodes = Nodes::start_with(SlowDisk::default().env(), &[NO_VERDICTS]).await;
    nodes.grow_in(disk.env()).await;
    nodes.create_on(TOPIC, &[0, 1], &[]).await;
    let mut client = nodes.client(0).await;
    assert_eq!(client.produce(TOPIC, 0, batch(&["a", "b"])).await.error, 0);
    (nodes, disk)
}

/// The error and the offset for a timestamp.
async fn list(client: &mut Client, version: i16, replica: BrokerId, timestamp: i64) -> (i16, i64) {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_topics(vec![topic]);
    let request = request.with_replica_id(replica);
    let answer = client.call(version, &request).await;
    let found = &answer.topics[0].partitions[0];
    (found.error_code, found.offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_reads_the_committed_records_of_each_replica() {
    let (nodes, disk) = two_replicas().await;
    let log = nodes.log(1, TOPIC).unwrap();
    until("the high watermark", || log.high_watermark() == 2).await;
    disk.hold(RECORDS);
    let uncommitted = produce_request(TOPIC, Uuid::nil(), 0, batch(&["c"]), 1);
    nodes.client(0).await.call(9, &uncommitted).await;
    until("the uncommitted record", || log.log_end_offset() == 3).await;

    let mut found = Vec::new();
    for at in [0, 1] {
        let mut client = nodes.client(at).await;
        let request = fetch_request(TOPIC, client.topic(TOPIC).await, 0, 0);
        let old = request.clone().with_replica_id(TOOL);
        let new = request.with_replica_state(ReplicaState::default().with_replica_id(TOOL));
        let listed = list(&mut client, 7, TOOL, LATEST).await;
        for (version, request) in [(12, old), (17, new)] {
            let mut answer = client.call(version, &request).await;
            let read = answer.responses.remove(0).partitions.remove(0);
            let count = records(read.records.unwrap_or_default()).len();
            found.push((read.error_code, read.high_watermark, count, listed));
        }
    }
    // Release the disk first: a server with a flush that never ends does not end either.
    disk.release(RECORDS);
    assert_eq!(found, [(0, 2, 2, (0, 3)); 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_reads_a_replica_that_is_not_in_sync() {
    let disk = SlowDisk::default();
    let settings = &[("replica.lag.time.max.ms", "1000"), NO_VERDICTS];
    let mut nodes = Nodes::start_with(SlowDisk::default().env(), settings).await;
    nodes.grow_in(disk.env()).await;
    nodes.create_on(TOPIC, &[0, 1], &[]).await;
    disk.hold(RECORDS);
    let produced = nodes.client(0).await.produce(TOPIC, 0, batch(&["a"])).await;
    let partition = nodes.node(1).broker.state().partitions.partition(TOPIC, 0);
    let is_out = || partition.as_ref().unwrap().standing().state.isr.len() == 1;
    until("the follower to leave the ISR", is_out).await;
    let request = fetch_request(TOPIC, Uuid::nil(), 0, 0).with_replica_id(TOOL);
    let answer = nodes.client(1).await.call(12, &request).await;
    // Release the disk first: a server with a flush that never ends does not end either.
    disk.release(RECORDS);
    assert_eq!(produced.error, 0);
    assert_eq!(answer.responses[0].partitions[0].error_code, 0);
}

/// librdkafka 2.3.0 asks the replica that it reads from, and repeats a refused request for five minutes.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_lists_the_offsets_of_its_leader() {
    let (mut nodes, _) = two_replicas().await;
    let (mut leader, mut follower) = (nodes.client(0).await, nodes.client(1).await);
    for (version, end) in (1..=10).zip(3..) {
        assert_eq!(leader.produce(TOPIC, 0, batch(&["c"])).await.error, 0);
        // The follower's own high watermark is still behind.
        for (timestamp, offset) in [(LATEST, end), (EARLIEST, 0), (0, 0)] {
            let found = list(&mut follower, version, CONSUMER, timestamp).await;
            assert_eq!(found, (0, offset), "version {version}, {timestamp}");
        }
    }
    let refused = (ResponseError::NotLeaderOrFollower.code(), -1);
    let mut node = Client::connect((nodes.node(1).address().ip(), 9093).into()).await;
    assert_eq!(list(&mut node, 7, CONSUMER, LATEST).await, refused);
    let dir = nodes.kill(0);
    common::until_free(&nodes.config(0, dir.path())).await;
    assert_eq!(list(&mut follower, 7, CONSUMER, LATEST).await, refused);
}
