//! The program under the names of Kafka's tools.

use std::path::Path;
use std::process::{Command, Stdio};

use dlog_launch::addresses::free_port;
use tempfile::TempDir;

use crate::common::{Server, dlog};

/// A command line such as `kafka-topics --list`, through a link in `folder`.
fn tool(folder: &Path, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let link = folder.join(words.next().unwrap());
    drop(std::os::unix::fs::symlink(
        env!("CARGO_BIN_EXE_dlog"),
        &link,
    ));
    let mut command = Command::new(link);
    command
        .args(words)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn start(folder: &Path, address: &str) -> Server {
    let mut command = dlog();
    command.args([
        "dev",
        "--kafka",
        address,
        "--http",
        "off",
        "--registry",
        "off",
    ]);
    command.env("TMPDIR", folder).env("CLUSTER_ID", "mine");
    Server::start(command)
}

#[test]
fn health_checks_and_set_up_steps_get_the_answers_of_kafka() {
    let folder = TempDir::new().unwrap();
    let server = start(folder.path(), "127.0.0.1:0");
    let create = "kafka-topics.sh --create --topic a --partitions 2 --replication-factor 3 --config cleanup.policy=compact";
    for (line, code, expected) in [
        ("kafka-topics --list", 0, "\n"),
        (create, 0, "Created topic a.\n"),
        (create, 1, "Topic 'a' already exists."),
        ("kafka-topics --create --if-not-exists --topic a", 0, ""),
        ("kafka-topics --create --topic=ab", 0, "Created topic ab.\n"),
        ("kafka-topics --list", 0, "a\nab\n"),
        (
            "kafka-topics --describe --topic a",
            0,
            "\tPartitionCount: 2\tReplicationFactor: 1\tConfigs: cleanup.policy=compact",
        ),
        (
            "kafka-topics --describe",
            0,
            "\tTopic: ab\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1",
        ),
        (
            "kafka-topics --describe --topic b",
            1,
            "Topic 'b' does not exist",
        ),
        ("kafka-topics --describe --topic b --if-exists", 0, ""),
        (
            "kafka-broker-api-versions.sh",
            0,
            "(id: 1 rack: null isFenced: false) -> (\n\tProduce(0): ",
        ),
        ("kafka-console-producer --topic no/name", 1, "invalid"),
        ("kafka-cluster cluster-id", 0, "Cluster ID: mine\n"),
        ("cub kafka-ready 1 20", 0, ""),
        ("cub kafka-ready 2 20", 1, "expected 2 brokers"),
        ("kafka-topics --delete --topic a", 1, "dlog topic delete"),
        (
            "kafka-topics --list --zookeeper z:2181",
            1,
            "use dlog topic",
        ),
        ("kafka-console-consumer.sh --topic a", 1, "use dlog consume"),
    ] {
        let mut command = tool(folder.path(), line);
        let output = command
            .args(["--bootstrap-server", server.field("kafka")])
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        assert!(
            said.contains(expected) && said.is_empty() == expected.is_empty(),
            "{line}: {said}"
        );
    }
}

#[test]
fn a_set_up_step_waits_for_the_broker() {
    let folder = TempDir::new().unwrap();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let line = format!("kafka-topics --create --topic early --bootstrap-server {address}");
    let step = tool(folder.path(), &line).spawn().unwrap();
    let _server = start(folder.path(), &address);
    let output = step.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
