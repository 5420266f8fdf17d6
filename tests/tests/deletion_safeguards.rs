//! `delete.topic.enable`, `dlog.deletion.protection`, and the warnings about safeguards that have no effect.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::produce::topic_name;
use dlog_system_tests::retry;
use dlog_system_tests::server::{ServerOptions, binary, http_answer};
use dlog_system_tests::wire::Connection;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::{AlterConfigsRequest, DeleteTopicsRequest};

#[test]
fn disabled_deletion_returns_the_errors_of_kafka() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data"));
    let server = options.set("delete.topic.enable", false).start().unwrap();
    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "t"]).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    let names = vec![topic_name("t"), topic_name("missing")];
    let request = DeleteTopicsRequest::default().with_topic_names(names);
    for (version, expected) in [
        (2, ResponseError::InvalidRequest),
        (3, ResponseError::TopicDeletionDisabled),
    ] {
        let results = connection.call(version, &request).unwrap().responses;
        let codes: Vec<_> = results.iter().map(|it| it.error_code).collect();
        assert_eq!(codes, [expected.code(); 2]);
    }
    assert_eq!(cli.run(&["topic", "list"]).unwrap(), "t\n");
}

#[test]
fn every_node_protects_a_topic_until_the_suggested_command_has_run() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    let operator = cluster.operator();
    operator.create_topic("t", 3).unwrap();
    for partition in 0..3 {
        let topic = format!("t -p {partition}");
        retry("a write", || operator.produce(&topic, "1")).unwrap();
    }
    let protect = "topic alter t --config dlog.deletion.protection=true";
    operator.run(protect).unwrap();
    // This request replaces all settings of the topic.
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("t".into());
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    let mut connection = Connection::open(cluster.address(0)).unwrap();
    let response = connection.call(2, &request).unwrap();
    assert_eq!(response.responses[0].error_code, 0);

    let mut error = String::new();
    for node in 0..3 {
        let operator = operator.at(&cluster.address(node).to_string());
        let trim = format!("topic delete-records t:{node} --before end --execute");
        error = format!("{:#}", operator.run(&trim).unwrap_err());
        assert!(error.contains("dlog.deletion.protection"), "{error}");
        error = format!("{:#}", operator.run("topic delete t").unwrap_err());
    }
    assert_eq!(operator.numbers("t").unwrap(), [1; 3]);

    let unprotect = "topic alter t --reset dlog.deletion.protection";
    assert!(error.contains(&format!("dlog {unprotect}")), "{error}");
    operator.run(unprotect).unwrap();
    operator.run("topic delete t").unwrap();
    cluster.stop().unwrap();
}

#[test]
fn status_and_console_report_safeguards_without_effect() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data"))
        .set("max.connection.creation.rate", 50)
        .set("num.io.threads", 4);
    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    let create = ["topic", "create", "t", "-c", "min.insync.replicas=2"];
    let created = String::from_utf8(cli.output(&create).unwrap().stderr).unwrap();
    let minimum = "t has min.insync.replicas=2 but only 1 replica";
    assert!(created.contains(minimum), "{created}");

    let http = server.field("http").unwrap().parse().unwrap();
    let overview = http_answer(http, "/api/v1/overview").unwrap();
    for text in [cli.run(&["cluster", "status"]).unwrap(), overview] {
        assert!(text.contains(minimum), "{text}");
        let rate = "max.connection.creation.rate=50 has no effect on node 1";
        assert!(text.contains(rate), "{text}");
        assert!(!text.contains("num.io.threads"), "{text}");
    }
    let set = cli.output(&["config", "set", "min.insync.replicas=2"]);
    let warning = String::from_utf8(set.unwrap().stderr).unwrap();
    assert!(warning.contains("exceeds the 1 running node"), "{warning}");
}
