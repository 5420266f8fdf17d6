//! The audit log: each change has a line with its user.

use std::io::Write as _;
use std::net::TcpStream;
use std::process::Command;

use dlog_system_tests::process::must;
use dlog_system_tests::produce::create_topic;
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::transactions::{Protocol, Step, Transaction};
use dlog_system_tests::users::{self, ADMIN, PASSWORD, log_in};
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{log, wait_for};
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, LeaveGroupRequest, OffsetCommitRequest, TopicName,
};
use tempfile::TempDir;

const TOPIC: &str = "orders";

/// A server with logins, a store and a topic.
fn start(folder: &TempDir) -> Server {
    let store = format!("file://{}", folder.path().join("store").display());
    let options = ServerOptions::new(folder.path().join("data")).set("dlog.remote.url", store);
    let server = users::with_logins(options, folder.path())
        .unwrap()
        .start()
        .unwrap();
    create_topic(&mut log_in(server.kafka, ADMIN).unwrap(), TOPIC, 2, &[]).unwrap();
    server
}

/// The changes in the lines with an event. Each must name the administrator.
pub fn changes(server: &Server, event: &str) -> Vec<String> {
    let lines = log::lines(&server.log().unwrap()).unwrap();
    let lines = lines
        .iter()
        .filter(|line| line.text("event") == event && line.text("result") == "done");
    let changes = lines.map(|line| {
        assert_eq!(line.text("principal"), format!("User:{ADMIN}"));
        line.text("change").to_owned()
    });
    changes.collect()
}

fn commit(group: &'static str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(TOPIC.into()))
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(group.into()))
        .with_topics(vec![topic])
}

#[test]
fn each_changing_row_of_the_table_of_permissions_has_a_line() {
    let folder = TempDir::new().unwrap();
    dlog_test_clients::permissions::audit::check(folder.path()).unwrap();
}

#[test]
fn backups_and_restores_have_lines() {
    let folder = TempDir::new().unwrap();
    let (server, file) = (start(&folder), folder.path().join("login"));
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={ADMIN}\nsasl.password={PASSWORD}"
    );
    std::fs::write(&file, login).unwrap();
    let run = |words: &str| {
        let mut command = Command::new(binary().unwrap());
        command
            .args(words.split(' '))
            .args(["-b", &server.kafka.to_string()]);
        must(command.arg("--command-config").arg(&file))
    };
    run("backup delete missing --yes").unwrap_err();
    for words in [
        "backup create one",
        "backup list",
        "topic restore orders --backup one --as again",
        "backup delete one --yes",
        "cluster verify orders",
    ] {
        run(words).unwrap();
    }
    let expected = [
        "created the backup one",
        "began to restore the topic orders as again from the backup one",
        "deleted the backup one",
    ];
    assert_eq!(changes(&server, "store_changed"), expected);
    let verified = "began to verify and repair orders-1".to_owned();
    assert!(changes(&server, "cluster_changed").contains(&verified));
}

#[test]
fn members_have_no_lines_and_other_commits_have_few() {
    let folder = TempDir::new().unwrap();
    let server = start(&folder);
    let mut client = log_in(server.kafka, ADMIN).unwrap();
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("members".into()))
        .with_instance_id(Some("static".into()))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName(TOPIC.into())]))
        .with_topic_partitions(Some(Vec::new()));
    let joined = wait_for("a member", || {
        client.call(0, &join).ok().filter(|it| it.error_code == 0)
    })
    .unwrap();
    let own = commit("members", 1)
        .with_member_id(joined.member_id.unwrap())
        .with_generation_id_or_member_epoch(joined.member_epoch);
    assert_eq!(
        client.call(9, &own).unwrap().topics[0].partitions[0].error_code,
        0
    );
    // A group with members refuses a reset.
    assert_ne!(
        client.call(9, &commit("members", 0)).unwrap().topics[0].partitions[0].error_code,
        0
    );
    let member = MemberIdentity::default().with_group_instance_id(Some("static".into()));
    let removal = LeaveGroupRequest::default()
        .with_group_id(GroupId("members".into()))
        .with_members(vec![member]);
    client.call(5, &removal).unwrap();
    for offset in 0..30 {
        client.call(9, &commit("members", offset)).unwrap();
    }
    let mut expected = vec!["removed members of the group members: static".to_owned()];
    expected.extend(
        (0..10).map(|offset| format!("set offsets of the group members: orders-0 to {offset}")),
    );
    assert_eq!(changes(&server, "data_changed"), expected);
}

#[test]
fn only_the_abort_of_a_foreign_transaction_has_a_line() {
    let folder = TempDir::new().unwrap();
    let server = start(&folder);
    let mut client = log_in(server.kafka, ADMIN).unwrap();
    let mut run = |steps: &[Step]| {
        let mut transaction = Transaction::new(Protocol::V2, "pay", TOPIC, 5, true);
        for step in steps {
            transaction.run(&mut client, *step).unwrap();
        }
    };
    run(&[Step::Init, Step::First, Step::End]);
    run(&[Step::Init, Step::First]);
    assert_eq!(changes(&server, "data_changed"), [""; 0]);
    // The commit has no member, so it could reset the group.
    run(&[Step::Init, Step::Commit, Step::End]);
    let expected = [
        "aborted the transaction of pay",
        "set offsets of the group pay: orders-0 to 5",
    ];
    assert_eq!(changes(&server, "data_changed"), expected);
}

#[test]
fn each_reset_by_a_command_has_a_line_for_each_topic() {
    let folder = TempDir::new().unwrap();
    let server = ServerOptions::new(folder.path().join("data"))
        .start()
        .unwrap();
    let run = |words: &str| {
        let mut command = Command::new(binary().unwrap());
        command.args(words.split(' '));
        must(command.args(["-b", &server.kafka.to_string()])).unwrap();
    };
    run("topic create a --partitions 1");
    run("topic create b --partitions 1");
    for _ in 0..12 {
        run("group reset-offsets g --topic a --topic b --to-earliest --execute");
    }
    let log = server.log().unwrap();
    for topic in ["a", "b"] {
        let change = format!("\"set offsets of the group g: {topic}-0 to 0\"");
        assert_eq!(log.matches(&change).count(), 12, "{log}");
    }
}

#[test]
fn records_through_the_rest_api_have_a_line_without_logins() {
    let folder = TempDir::new().unwrap();
    let server = ServerOptions::new(folder.path().join("data"))
        .start()
        .unwrap();
    create_topic(
        &mut Connection::connect(server.kafka).unwrap(),
        TOPIC,
        1,
        &[],
    )
    .unwrap();
    let body = r#"{"records":[{"value":"a"}]}"#;
    let request = format!(
        "POST /api/v1/topics/{TOPIC}/records HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(server.http.unwrap()).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let answer = std::io::read_to_string(stream).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let lines = log::lines(&server.log().unwrap()).unwrap();
    let written = lines
        .iter()
        .find(|line| line.text("event") == "records_written");
    assert_eq!(written.unwrap().text("principal"), "User:ANONYMOUS");
}
