//! Settings in a file: the log names those without effect, SIGHUP reloads the file, and programs can parse the log lines.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use dlog_system_tests::log::{LogLine, lines};
use dlog_system_tests::produce::create_topic;
use dlog_system_tests::server::{Server, ServerOptions};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

const TOPIC: i8 = 2;

/// Waits for a line of the log with this message. All lines must be readable meanwhile.
fn logged(server: &Server, message: &str, nth: usize) -> LogLine {
    let find = || {
        let all = lines(&server.log().unwrap()).unwrap().into_iter();
        all.filter(|line| line.text("message") == message).nth(nth)
    };
    wait_for(message, find).unwrap()
}

/// The current value of a setting of the topic `t`.
fn described(server: &Server, name: &'static str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(StrBytes::from_static_str("t"))
        .with_configuration_keys(Some(vec![StrBytes::from_static_str(name)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let mut connection = Connection::open(server.kafka).unwrap();
    let answer = connection.call(4, &request).unwrap();
    let value = answer.results[0].configs[0].value.as_deref();
    value.unwrap_or_default().to_owned()
}

#[test]
fn sighup_has_the_file_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("dlog.toml");
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    write("log.retention.ms = 1000000\nnum.io.threads = 3\n");
    let config = ["--config".to_owned(), file.display().to_string()];
    let mut server = ServerOptions::new(folder.path().join("data"))
        .args(config)
        .start()
        .unwrap();
    let idle = logged(&server, "a setting has no effect in this server", 0);
    assert_eq!(idle.text("setting"), "num.io.threads");
    assert!(idle.text("origin").ends_with("dlog.toml:2"));
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, "t", 1, &[]).unwrap();
    assert_eq!(described(&server, "retention.ms"), "1000000");

    write("log.retention.ms = 2000000\nmax.in.flight.requests = 7\nlog.level = \"debug\"\n");
    server.hang_up().unwrap();
    logged(&server, "settings reloaded", 0);
    assert_eq!(described(&server, "retention.ms"), "2000000");
    let later = logged(&server, "a changed setting needs a restart", 0);
    assert_eq!(later.text("setting"), "max.in.flight.requests");

    write("log.retention.ms = \"soon\"\n");
    server.hang_up().unwrap();
    let wrong = "the settings were not reloaded: the new ones are invalid";
    assert!(
        logged(&server, wrong, 0)
            .text("error")
            .contains("dlog.toml:1")
    );
    assert_eq!(described(&server, "retention.ms"), "2000000");

    write("");
    server.hang_up().unwrap();
    logged(&server, "settings reloaded", 1);
    assert_eq!(described(&server, "retention.ms"), "604800000");
    assert!(server.is_alive());
}

#[test]
fn a_line_about_a_full_disk_has_each_field_once() {
    let folder = tempfile::tempdir().unwrap();
    // Any disk is as full as that.
    let server = ServerOptions::new(folder.path().join("data"))
        .args(["--dlog-disk-alert-percent", "1"])
        .start()
        .unwrap();
    let message = "the disk is filling up: free up space or lower retention";
    let line = logged(&server, message, 0);
    assert_eq!((line.text("level"), line.text("disk")), ("WARN", "alert"));
}

/// Tools set the same values again and again. Only changes are logged, with a warning if the setting has no effect.
#[test]
fn a_setting_is_logged_when_its_value_changes() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerOptions::new(folder.path().join("data"))
        .start()
        .unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    for value in ["9", "9", "10"] {
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_static_str("num.io.threads"))
            .with_value(Some(StrBytes::from_static_str(value)));
        let all_brokers = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![all_brokers]);
        let answer = connection.call(1, &request).unwrap();
        assert_eq!(answer.responses[0].error_code, 0);
    }
    for (nth, value) in ["9", "10"].into_iter().enumerate() {
        assert_eq!(
            logged(&server, "a setting changed", nth).text("value"),
            value
        );
        let idle = logged(&server, "a setting has no effect in this server", nth);
        assert_eq!(idle.text("setting"), "num.io.threads");
    }
}
