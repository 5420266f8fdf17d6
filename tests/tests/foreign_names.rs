//! Names that clients choose reach the terminal as visible text, and JSON as they are.

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::Server;
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};
use kafka_protocol::protocol::StrBytes;

use crate::transaction_command::init;

const NAME: &str = "a\x1b[2J\nb\u{202e}";
const SHOWN: &str = r"a\u{1b}[2J\nb\u{202e}";

#[test]
fn commands_escape_names() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "t", "--input", "whole"], NAME.as_bytes())
        .unwrap();
    let reset = ["group", "reset-offsets", NAME, "--topic", "t"];
    cli.run(&[&reset[..], &["--to-earliest", "--execute"]].concat())
        .unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    init(&mut connection, Some(NAME));
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId("workers".into()))
        .with_member_id(NAME.into())
        .with_subscribed_topic_names(Some(vec![StrBytes::from("t").into()]));
    wait_for("a member", || {
        (connection.call(1, &join).ok()?.error_code == 0).then_some(())
    })
    .unwrap();

    let listed = cli.json(&["group", "list", "--json"]).unwrap();
    assert_eq!(listed[0]["group"], NAME);
    let piped = cli.run(&["consume", "t", "--from", "beginning"]).unwrap();
    assert_eq!(piped, format!("{NAME}\n"));
    for command in [
        &["group", "list"][..],
        &["group", "describe", NAME],
        &["group", "describe", "workers"],
        &["group", "delete", NAME],
        // The server's error quotes the name.
        &["group", "why", NAME],
        &["transaction", "list"],
        &["transaction", "describe", NAME],
        &["transaction", "terminate", NAME],
        &["quota", "set", "--client", NAME, "producer_byte_rate=5MB"],
        &["quota", "list"],
    ] {
        let output = cli.output(command).unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(SHOWN), "{command:?}: {text:?}");
        assert!(
            !text.contains(['\x1b', '\u{202e}']),
            "{command:?}: {text:?}"
        );
    }
}
