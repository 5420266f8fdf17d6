//! The timeout of a produce request limits the wait for other replicas. A flush on the leader may take longer.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::path::Path;
use std::time::Duration;

use common::nodes::Nodes;
use common::slow_disk::{METADATA, NO_VERDICTS, RECORDS, SlowDisk};
use common::{Client, Produced, batch, config, produce_request, topic_name, until};
use dlog_metadata::MetadataImage;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest, ProduceRequest};
use uuid::Uuid;

const TOPIC: &str = "t";

/// The timeout of each produce request.
const TIMEOUT_MS: i32 = 20;

/// Much longer than the timeout.
const LONGER: Duration = Duration::from_millis(300);

fn request(value: &str, acks: i16) -> ProduceRequest {
    produce_request(TOPIC, Uuid::nil(), 0, batch(&[value]), acks).with_timeout_ms(TIMEOUT_MS)
}

/// Produces while the leader's disk is held. The answer comes after the flush.
async fn produce_slowly(client: &mut Client, disk: &SlowDisk, acks: i16) -> Produced {
    disk.hold(RECORDS);
    let id = client.send(9, &request("slow", acks)).await;
    let early = tokio::time::timeout(LONGER, client.stream.peek(&mut [0])).await;
    // Release the disk first: a server with a flush that never ends does not end either.
    disk.release(RECORDS);
    assert!(early.is_err(), "acks={acks}: answered before the flush");
    Produced::of(&client.receive::<ProduceRequest>(9, id).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_flush_of_the_only_replica_is_waited_for() {
    let disk = SlowDisk::default();
    let broker = common::launch_broker(disk.env(), config(Path::new("/"))).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    client.topic(TOPIC).await;
    for (offset, acks) in [1, -1].into_iter().enumerate() {
        let produced = produce_slowly(&mut client, &disk, acks).await;
        assert_eq!((produced.error, produced.offset), (0, offset as i64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_is_for_other_replicas_and_begins_after_the_flush() {
    let [leader, follower] = [SlowDisk::default(), SlowDisk::default()];
    let mut nodes = Nodes::start_with(leader.env(), &[NO_VERDICTS]).await;
    nodes.grow_in(follower.env()).await;
    let mut client = nodes.client(0).await;
    let ids = [0, 1].map(|at| nodes.node(at).broker.state().node_id());
    create_topic(&nodes, &mut client, ids).await;

    let produced = produce_slowly(&mut client, &leader, -1).await;
    assert_eq!((produced.error, produced.offset), (0, 0));

    follower.hold(RECORDS);
    let produced = Produced::of(&client.call(9, &request("late", -1)).await);
    follower.release(RECORDS);
    assert_eq!(produced.error, ResponseError::RequestTimedOut.code());
}

/// The leader is alone in the ISR and has proposed that a follower joins. Records need that follower until the proposal is
/// decided, and no controller decides it.
#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_is_for_followers_that_are_about_to_join_too() {
    let [leader, follower] = [SlowDisk::default(), SlowDisk::default()];
    let mut nodes = Nodes::start_with(leader.env(), &[NO_VERDICTS]).await;
    nodes.grow_in(follower.env()).await;
    let mut client = nodes.client(0).await;
    let ids = [0, 1].map(|at| nodes.node(at).broker.state().node_id());
    let is_active = |image: &MetadataImage| image.is_active(ids[1]);
    let dir = nodes.kill(1);
    let is_gone = |image: &MetadataImage| !is_active(image);
    nodes.until_metadata("node 1 to be gone", is_gone).await;
    create_topic(&nodes, &mut client, ids).await;
    let produced = Produced::of(&client.call(9, &request("first", -1)).await);
    assert_eq!(produced.error, 0);

    follower.hold(RECORDS);
    nodes.revive_in(follower.env(), 1, dir).await;
    nodes.until_metadata("node 1 to serve", is_active).await;
    leader.hold(METADATA);
    follower.release(RECORDS);
    let partition = nodes.node(0).broker.state().partitions.partition(TOPIC, 0);
    let partition = partition.unwrap();
    until("the proposal", || partition.needs_followers()).await;
    assert_eq!(partition.standing().state.isr.len(), 1);
    follower.hold(RECORDS);
    let late = client.send(9, &request("late", -1)).await;
    let answer = client.receive::<ProduceRequest>(9, late);
    let answer = tokio::time::timeout(LONGER * 10, answer).await;
    // Release the disk first: a server with a flush that never ends does not end either.
    leader.release(METADATA);
    follower.release(RECORDS);
    let produced = Produced::of(&answer.unwrap());
    assert_eq!(produced.error, ResponseError::RequestTimedOut.code());
}

/// Creates the topic with replicas on these nodes, and waits until node 0 leads it.
async fn create_topic(nodes: &Nodes, client: &mut Client, ids: [i32; 2]) {
    let assignment =
        CreatableReplicaAssignment::default().with_broker_ids(ids.map(BrokerId).to_vec());
    let topic = CreatableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment]);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = client.call(7, &create.with_timeout_ms(30_000)).await;
    assert_eq!(created.topics[0].error_code, 0);
    until("node 0 to lead", || nodes.leads(0, TOPIC)).await;
}
