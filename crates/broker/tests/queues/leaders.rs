//! One worker with two leaders: node 0 leads the topic `a`, and node 1 the topic `b`.

use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiVersionsRequest, GroupId, ShareGroupHeartbeatRequest};

use super::{GROUP_RESOURCE, NOTHING, next, take};
use crate::common::nodes::Nodes;
use crate::common::{self, batch, topic_name};
use crate::share_groups::{ACCEPT, FULL_FETCHES, GROUP, Member, NO_BACKOFF, RELEASE};

const TOPICS: [&str; 2] = ["a", "b"];

async fn start() -> Nodes {
    let nodes = Nodes::start(3).await;
    for (at, topic) in TOPICS.into_iter().enumerate() {
        nodes.create_on(topic, &[at], &[]).await;
    }
    nodes.create_on("__consumer_offsets", &[2], &[]).await;
    nodes.create_on("__share_group_state", &[2], &[]).await;
    let mut client = nodes.client(2).await;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", "2"),
        FULL_FETCHES,
        NO_BACKOFF,
    ];
    client
        .try_alter(GROUP_RESOURCE, GROUP, &settings)
        .await
        .unwrap();
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_member_id("w".into())
        .with_subscribed_topic_names(Some(TOPICS.map(topic_name).into()));
    let joining = async {
        loop {
            let assignment = client.call(1, &join).await.assignment;
            if assignment.is_some_and(|it| it.topic_partitions.len() == 2) {
                break;
            }
        }
    };
    tokio::time::timeout(common::TEST_TIMEOUT, joining)
        .await
        .unwrap();
    nodes
}

async fn session(nodes: &Nodes, at: usize) -> Member {
    let server = nodes.node(at);
    let topic = server.broker.state().image().topic(TOPICS[at]).unwrap().id;
    Member::join(server, "w", topic).await
}

async fn identify_as_librdkafka(member: &mut Member) {
    let software = ApiVersionsRequest::default()
        .with_client_software_name("librdkafka".into())
        .with_client_software_version("2".into());
    assert_eq!(member.client.call(3, &software).await.error_code, 0);
}

async fn produce(nodes: &Nodes, at: usize) {
    let mut client = nodes.client(at).await;
    assert_eq!(
        client.produce(TOPICS[at], 0, batch(&["job"])).await.error,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_attempt_excludes_the_records_of_other_leaders() {
    let nodes = start().await;
    let (mut a, mut b) = (session(&nodes, 0).await, session(&nodes, 1).await);
    produce(&nodes, 0).await;
    produce(&nodes, 1).await;
    assert_eq!((next(&mut a).await, next(&mut b).await), (vec![0], vec![0]));
    drop(a);

    let mut a = session(&nodes, 0).await;
    assert_eq!(
        take(&mut a, 500).await,
        NOTHING,
        "the worker still holds a record of b"
    );
    assert_eq!(b.says(&[(0, 0, ACCEPT)]).await, 0);
    assert_eq!(next(&mut a).await, [0]);
    produce(&nodes, 1).await;
    assert_eq!(
        take(&mut b, 200).await,
        NOTHING,
        "the worker holds the last attempt"
    );
    assert_eq!(a.says(&[(0, 0, ACCEPT)]).await, 0);
    assert_eq!(next(&mut b).await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_does_not_wait_at_one_leader_while_another_has_records() {
    let nodes = start().await;
    let (mut a, mut b) = (session(&nodes, 0).await, session(&nodes, 1).await);
    identify_as_librdkafka(&mut a).await;
    assert_eq!(take(&mut b, 0).await, NOTHING);
    let waiting = a.send(300_000, 1, &[]).await;
    produce(&nodes, 1).await;
    assert!(a.receive(waiting).await.acquired_records.is_empty());
    assert_eq!(take(&mut a, 300_000).await, NOTHING);
    produce(&nodes, 0).await;
    assert_eq!(next(&mut a).await, [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_does_not_end_early_for_records_that_its_member_cannot_get() {
    let nodes = start().await;
    let mut a = session(&nodes, 0).await;
    identify_as_librdkafka(&mut a).await;
    let topic = nodes.node(1).broker.state().image().topic("b").unwrap().id;
    let mut other = Member::join(nodes.node(1), "other", topic).await;
    assert_eq!(take(&mut other, 0).await, NOTHING);
    produce(&nodes, 1).await;
    for _ in 0..2 {
        let began = Instant::now();
        assert_eq!(take(&mut a, 600).await, NOTHING);
        assert!(began.elapsed() >= Duration::from_millis(600));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_does_not_use_up_the_attempts_of_its_workers() {
    let mut nodes = start().await;
    let mut a = session(&nodes, 0).await;
    produce(&nodes, 0).await;
    assert_eq!(next(&mut a).await, [0]);
    assert_eq!(a.says(&[(0, 0, RELEASE)]).await, 0);
    for _ in 0..2 {
        assert_eq!(next(&mut a).await, [0]);
        nodes.node(0).broker.shutdown().await.unwrap();
        let dir = nodes.kill(0);
        nodes.revive(0, dir).await;
        common::until("the leader", || nodes.leads(0, "a")).await;
        a = session(&nodes, 0).await;
    }
    assert_eq!(next(&mut a).await, [0]);
}

/// Java's `poll` throws an exception if a fetch returns COORDINATOR_NOT_AVAILABLE.
#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_until_the_share_coordinator_is_available() {
    let mut nodes = start().await;
    produce(&nodes, 0).await;
    let dir = nodes.kill(2);
    let mut a = session(&nodes, 0).await;
    assert_eq!(take(&mut a, 200).await, NOTHING);
    let waiting = a.send(300_000, 1, &[]).await;
    nodes.revive(2, dir).await;
    assert_eq!(a.receive(waiting).await.acquired_records.len(), 1);
}
