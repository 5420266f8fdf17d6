//! Metrics for operators: their number is limited, and the lag of groups is right on any leaders.

use std::collections::BTreeSet;
use std::time::Duration;

use dlog_broker::metrics::Metrics;
use dlog_broker::observe::lag::{self, GroupLag};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{CreateTopicsRequest, GroupId, OffsetCommitRequest};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use crate::common::nodes::Nodes;
use crate::common::{Client, batch, now_ms, start, text, topic_name};

/// The text of `/metrics`.
fn shown(metrics: &Metrics) -> String {
    encoded(&metrics.registry())
}

pub fn encoded(registry: &Mutex<Registry>) -> String {
    let mut shown = String::new();
    prometheus_client::encoding::text::encode(&mut shown, &registry.lock()).unwrap();
    shown
}

async fn create(client: &mut Client, name: &str, partitions: i32) {
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(-1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let answer = client.call(7, &request).await;
    assert_eq!(answer.topics[0].error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn series_with_known_labels_are_there_from_the_start() {
    let server = start().await;
    let metrics = &server.broker.state().metrics;
    let fresh = shown(metrics);
    for alarming in [
        "dlog_offline_partitions 0",
        "dlog_under_replicated_partitions 0",
        "dlog_leaderless_partitions 0",
        "dlog_controller_active 1",
        "dlog_flush_failures_total 0",
        "dlog_probe_failures_total 0",
        "dlog_checksum_errors_total{source=\"disk\"} 0",
        "dlog_request_errors_total{api=\"Produce\",error=\"NotEnoughReplicas\"} 0",
        "dlog_request_wait_seconds_count{api=\"Fetch\",cause=\"clients\"} 0",
        "dlog_groups{state=\"Stable\"} 0",
    ] {
        assert!(
            fresh.contains(alarming),
            "{alarming} is missing in\n{fresh}"
        );
    }
}

/// `/metrics` has the first 1,000 partitions, and `/metrics/partitions` the others.
#[tokio::test(flavor = "multi_thread")]
async fn each_partition_is_in_one_of_the_two_outputs() {
    let server = start().await;
    let metrics = &server.broker.state().metrics;
    create(&mut server.client().await, "t", 1100).await;
    let partitions = |registry: &Mutex<Registry>, name: &str| {
        let text = encoded(registry);
        let lines = text.lines().filter_map(|line| line.split_once('}'));
        let found = lines.filter(|(series, _)| series.split('{').next() == Some(name));
        found.map(|(series, _)| series.to_owned()).collect()
    };
    for name in ["dlog_partition_log_size_bytes", "dlog_partition_leader"] {
        let first: BTreeSet<String> = partitions(&metrics.registry(), name);
        let others: BTreeSet<String> = partitions(&metrics.details(), name);
        assert_eq!((first.len(), others.len()), (1000, 100));
        assert!(first.is_disjoint(&others));
    }
}

/// Commits an offset in each partition of `t`, and returns the position of the node that coordinates the
/// group.
async fn commit(nodes: &Nodes, offset: i64) -> usize {
    let partition = |index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
    };
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions((0..3).map(partition).collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let committing = async {
        loop {
            for at in 0..3 {
                let answer = nodes.client(at).await.call(8, &request).await;
                let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
                if partitions.all(|one| one.error_code == 0) {
                    return at;
                }
            }
        }
    };
    let committed = tokio::time::timeout(crate::common::TEST_TIMEOUT, committing).await;
    committed.expect("somebody coordinates the group")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_group_comes_from_the_leaders() {
    let nodes = Nodes::start(3).await;
    create(&mut nodes.client(0).await, "t", 3).await;
    let began_ms = now_ms();
    let leader = |partition| {
        let image = nodes.node(0).broker.state().image();
        let topic = image.topic("t").unwrap();
        nodes.position(topic.partition(partition).unwrap().leader.unwrap())
    };
    for partition in 0..3 {
        for value in ["a", "b"] {
            // The leader may not know yet that it leads, or that the topic exists.
            let producing = async {
                loop {
                    let mut client = nodes.client(leader(partition)).await;
                    let produced = client.produce("t", partition, batch(&[value])).await;
                    let not_yet = [
                        ResponseError::NotLeaderOrFollower,
                        ResponseError::UnknownTopicOrPartition,
                    ];
                    if not_yet.iter().all(|error| produced.error != error.code()) {
                        return assert_eq!(produced.error, 0);
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            let produced = tokio::time::timeout(crate::common::TEST_TIMEOUT, producing);
            produced.await.expect("somebody leads");
        }
    }
    let leaders: BTreeSet<_> = (0..3).map(leader).collect();
    assert_eq!(leaders.len(), 3, "or the coordinator would ask itself");

    let coordinator = nodes.node(commit(&nodes, 1).await).broker.state();
    lag::measure(coordinator).await;
    let known = coordinator.lag.known();
    let group = known.groups.iter().find(|group| &*group.group_id == "g");
    let group: &GroupLag = group.unwrap();
    assert_eq!((group.records(), group.partitions.len()), (3, 3));
    assert!(
        group
            .partitions
            .iter()
            .all(|one| one.since_ms >= Some(began_ms))
    );
    let text = shown(&coordinator.metrics);
    assert!(
        text.contains("dlog_group_lag_records{group=\"g\"} 3"),
        "{text}"
    );

    commit(&nodes, 2).await;
    lag::measure(coordinator).await;
    let known = coordinator.lag.known();
    assert_eq!(
        (known.groups[0].records(), known.groups[0].since_ms()),
        (0, None)
    );

    // A request is counted after its reply is sent. It does not wait for replicas if both followers sync before the leader.
    let nobody_waited = "dlog_request_wait_seconds_count{api=\"Produce\",cause=\"replicas\"} 0";
    let producing = async {
        for partition in 0..3 {
            let at = leader(partition);
            let mut client = nodes.client(at).await;
            while shown(&nodes.node(at).broker.state().metrics).contains(nobody_waited) {
                client.produce("t", partition, batch(&["c"])).await;
            }
        }
    };
    let counted = tokio::time::timeout(crate::common::TEST_TIMEOUT, producing);
    counted.await.expect("waits for replicas are counted");
}
