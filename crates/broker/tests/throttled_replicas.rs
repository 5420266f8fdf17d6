//! The lists of throttled replicas limit a throttle to the partitions that move.

use crate::common;

use common::nodes::Nodes;
use common::slow_disk::SlowDisk;
use common::{batch, topic_name, until};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};

/// Large records in each topic: more than one answer to a fetch has room for.
const RECORDS: i64 = 6;

/// Adds a replica on the second node to a topic.
async fn add_replica(nodes: &Nodes, topic: &str) {
    let replicas = [0, 1].map(|at| BrokerId(nodes.id(at)));
    let partition = ReassignablePartition::default().with_replicas(Some(replicas.to_vec()));
    let topic = ReassignableTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let request = request.with_timeout_ms(30_000);
    let answer = nodes.client(0).await.call(0, &request).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, 0);
}

/// `side` is `leader` or `follower`, and `at` the position of the node on that side.
async fn only_listed_replicas_are_throttled(side: &str, at: usize) {
    let mut nodes = Nodes::start_in(SlowDisk::default().env()).await;
    nodes.grow_in(SlowDisk::default().env()).await;
    let (node, other) = (nodes.id(at), nodes.id(1 - at));
    let list = format!("{side}.replication.throttled.replicas");
    let (here, elsewhere) = (format!("0:{node}"), format!("0:{other},1:{node}"));
    nodes.create_on("listed", &[0], &[(&list, &here)]).await;
    nodes
        .create_on("others", &[0], &[(&list, &elsewhere)])
        .await;
    nodes.create_on("unlisted", &[0], &[]).await;
    let (mut client, large) = (nodes.client(0).await, batch(&[&"x".repeat(900_000)]));
    for topic in ["listed", "others", "unlisted"] {
        for _ in 0..RECORDS {
            assert_eq!(client.produce(topic, 0, large.clone()).await.error, 0);
        }
    }
    let rate = format!("{side}.replication.throttled.rate");
    let mut throttled = nodes.client(at).await;
    throttled.alter(4, &node.to_string(), &rate, "1").await;
    let copied = |topic| nodes.log(1, topic).map_or(0, |log| log.log_end_offset());

    add_replica(&nodes, "listed").await;
    until("the listed replica to begin", || copied("listed") > 0).await;
    for topic in ["others", "unlisted"] {
        add_replica(&nodes, topic).await;
        until(topic, || copied(topic) == RECORDS).await;
    }
    assert!(copied("listed") < RECORDS);

    client.alter(2, "listed", &list, "").await;
    until("the end of the throttle", || copied("listed") == RECORDS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_throttles_only_listed_replicas() {
    only_listed_replicas_are_throttled("leader", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_throttles_only_listed_replicas() {
    only_listed_replicas_are_throttled("follower", 1).await;
}
