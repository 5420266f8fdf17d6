//! A partition that cannot commit records looks so in all reports, on all nodes.

use crate::common;

use std::time::Duration;

use common::nodes::Nodes;
use common::slow_disk::{NO_VERDICTS, RECORDS, SlowDisk};
use common::{Produced, TEST_TIMEOUT, batch, produce_request, topic_name};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, MetadataRequest};
use uuid::Uuid;

const TOPIC: &str = "t";
const NEEDS_TWO: &[(&str, &str)] = &[("min.insync.replicas", "2")];

/// The reports of one node about the partition.
#[derive(Debug, PartialEq, Eq)]
struct Reports {
    metadata_isr: Vec<i32>,
    described_isr: Vec<i32>,
    eligible_leaders: Vec<i32>,
    /// Partitions below their minimum, and under-replicated ones.
    status: [usize; 2],
    console: [usize; 2],
}

impl Reports {
    fn expected(in_sync: &[i32], eligible_leaders: &[i32]) -> Self {
        let counts = [usize::from(!eligible_leaders.is_empty()); 2];
        Self {
            metadata_isr: in_sync.to_vec(),
            described_isr: in_sync.to_vec(),
            eligible_leaders: eligible_leaders.to_vec(),
            status: counts,
            console: counts,
        }
    }

    async fn of(nodes: &Nodes, at: usize) -> Self {
        let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect();
        let mut client = nodes.client(at).await;
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(TOPIC)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let metadata = client.call(12, &request).await;
        let topic = TopicRequest::default().with_name(topic_name(TOPIC));
        let request = DescribeTopicPartitionsRequest::default().with_topics(vec![topic]);
        let described = client.call(0, &request).await;
        let described = &described.topics[0].partitions[0];
        let state = nodes.node(at).broker.state();
        let (status, snapshot) = (state.cluster.status().await, state.view.snapshot().await);
        let health = snapshot.topic(TOPIC).map(|it| it.health);
        let health = health.unwrap_or_default();
        Self {
            metadata_isr: ids(&metadata.topics[0].partitions[0].isr_nodes),
            described_isr: ids(&described.isr_nodes),
            eligible_leaders: ids(described.eligible_leader_replicas.as_ref().unwrap()),
            status: [status.below_minimum.count, status.behind.count],
            console: [health.below_minimum, health.under_replicated],
        }
    }
}

/// Waits until a node gives these reports. Returns its last ones.
async fn until_reported(nodes: &Nodes, at: usize, expected: &Reports) -> Reports {
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        let reports = Reports::of(nodes, at).await;
        if reports == *expected || tokio::time::Instant::now() > deadline {
            return reports;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The values of `dlog_partition_in_sync_replicas`, `dlog_under_min_isr_partitions` and `dlog_under_replicated_partitions`.
fn metrics(nodes: &Nodes, at: usize) -> [i64; 3] {
    let registry = nodes.node(at).broker.state().metrics.registry();
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry.lock()).unwrap();
    let names = [
        "dlog_partition_in_sync_replicas{",
        "dlog_under_min_isr_partitions ",
        "dlog_under_replicated_partitions ",
    ];
    names.map(|name| {
        let line = text.lines().find(|line| line.starts_with(name)).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    })
}

fn stored_isr_size(nodes: &Nodes) -> usize {
    let image = nodes.node(0).broker.state().image();
    image.topic(TOPIC).unwrap().partition(0).unwrap().isr.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_of_the_isr_is_reported_as_an_eligible_leader() {
    let mut nodes = Nodes::start(3).await;
    let [leader, follower] = [1, 2].map(|at| nodes.id(at));
    nodes.create_on(TOPIC, &[1, 2], NEEDS_TWO).await;
    let dir = nodes.kill(2);
    nodes
        .until_metadata("the node to be fenced", |image| !image.is_active(follower))
        .await;
    let refused = nodes.client(1).await.produce(TOPIC, 0, batch(&["a"])).await;
    assert_eq!(refused.error, ResponseError::NotEnoughReplicas.code());

    let expected = Reports::expected(&[leader], &[follower]);
    for at in [0, 1] {
        assert_eq!(until_reported(&nodes, at, &expected).await, expected);
    }
    assert_eq!(metrics(&nodes, 1), [1, 1, 1]);
    assert_eq!(stored_isr_size(&nodes), 2);

    nodes.revive(2, dir).await;
    let whole = Reports::expected(&[leader, follower], &[]);
    assert_eq!(until_reported(&nodes, 0, &whole).await, whole);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_of_the_isr_is_reported_as_an_eligible_leader() {
    let disk = SlowDisk::default();
    // The leader's disk is simulated too: a leader with slow flushes would give up the partition.
    let settings = &[("replica.lag.time.max.ms", "1000"), NO_VERDICTS];
    let mut nodes = Nodes::start_with(SlowDisk::default().env(), settings).await;
    nodes.grow_in(disk.env()).await;
    let [leader, follower] = [0, 1].map(|at| nodes.id(at));
    nodes.create_on(TOPIC, &[0, 1], NEEDS_TWO).await;
    disk.hold(RECORDS);
    let request = produce_request(TOPIC, Uuid::nil(), 0, batch(&["a"]), -1).with_timeout_ms(20);
    let produced = Produced::of(&nodes.client(0).await.call(9, &request).await);

    let expected = Reports::expected(&[leader], &[follower]);
    let on_follower = until_reported(&nodes, 1, &expected).await;
    let (on_leader, lagging_metrics) = (Reports::of(&nodes, 0).await, metrics(&nodes, 0));
    // Release the disk first: a server with a flush that never ends does not end either.
    disk.release(RECORDS);
    assert_eq!(produced.error, ResponseError::RequestTimedOut.code());
    assert_eq!(on_follower, expected);
    assert_eq!(on_leader.metadata_isr, [leader]);
    assert_eq!(lagging_metrics, [1, 1, 1]);
    assert_eq!(stored_isr_size(&nodes), 2);

    let whole = Reports::expected(&[leader, follower], &[]);
    assert_eq!(until_reported(&nodes, 1, &whole).await, whole);
    assert_eq!(metrics(&nodes, 0), [2, 0, 0]);
}
