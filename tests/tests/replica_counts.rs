//! All partitions of a topic get the same replication factor, and the cluster reports those that have a lower one.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::produce::topic_name;
use dlog_system_tests::server::binary;
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{retry, wait_for};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};

fn with_topic() -> (tempfile::TempDir, Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    cluster
        .operator()
        .run("topic create t --partitions 2 --replicas 3")
        .unwrap();
    (dir, cluster)
}

fn replica_counts(cluster: &Cluster) -> Vec<usize> {
    let partitions = cluster.partitions("t").unwrap();
    partitions.iter().map(|it| it.replicas.len()).collect()
}

#[test]
fn partitions_that_are_added_while_a_node_is_down_get_all_replicas() {
    let (_dir, mut cluster) = with_topic();
    let operator = cluster.operator().at(&cluster.address(0).to_string());
    cluster.terminate(2).unwrap();
    operator.run("topic alter t --partitions 4").unwrap();
    retry("a write", || operator.produce("t -p 3", "1")).unwrap();
    cluster.launch(2).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(replica_counts(&cluster), [3; 4]);
    cluster.stop().unwrap();
}

#[test]
fn status_and_console_report_a_partition_with_fewer_replicas_until_it_is_repaired() {
    let (_dir, mut cluster) = with_topic();
    let partition = ReassignablePartition::default()
        .with_partition_index(1)
        .with_replicas(Some(vec![BrokerId(1)]));
    let topic = ReassignableTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let mut connection = Connection::open(cluster.address(0)).unwrap();
    connection.call(0, &request).unwrap();
    wait_for("one replica", || {
        (replica_counts(&cluster) == [3, 1]).then_some(())
    })
    .unwrap();

    let operator = cluster.operator();
    let status = operator.run("cluster status").unwrap();
    assert!(
        status.contains("such as t-1, have fewer replicas"),
        "{status}"
    );
    assert!(!status.contains("all replicas are in sync"), "{status}");
    wait_for("the warning in the console", || {
        let overview = cluster.http(0, "/api/v1/overview").ok()?;
        overview.contains("missing_replicas").then_some(())
    })
    .unwrap();

    let (_, repair) = status.split_once("To add them: dlog ").unwrap();
    operator.run(repair.lines().next().unwrap()).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(replica_counts(&cluster), [3, 3]);
    assert!(
        !operator
            .run("cluster status")
            .unwrap()
            .contains("fewer replicas")
    );
    cluster.stop().unwrap();
}
