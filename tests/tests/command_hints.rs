//! Commands tell users what they did implicitly, what they wait for, and what to type instead.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, ServerOptions, binary};

fn stderr(cli: &Cli, line: &str) -> String {
    let arguments: Vec<_> = line.split(' ').collect();
    String::from_utf8(cli.output(&arguments).unwrap().stderr).unwrap()
}

#[test]
fn commands_report_a_created_topic_and_suggest_settings_that_work() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    let created = "dlog: created topic t with 1 partition\n";
    assert_eq!(stderr(&cli, "produce t /dev/null"), created);
    assert_eq!(stderr(&cli, "produce t /dev/null"), "");

    for (command, wrong, right) in [
        ("topic create u -c", "retention=1d", "retention.ms=1d"),
        (
            "topic alter t -c",
            "log.retention.hours=6",
            "retention.ms=6h",
        ),
        ("config set", "log.retention.hours=6", "log.retention.ms=6h"),
    ] {
        let error = stderr(&cli, &format!("{command} {wrong}"));
        assert!(error.contains(&format!("mean {right}?")), "{error}");
        assert_eq!(stderr(&cli, &format!("{command} {right}")), "");
    }
}

#[test]
fn the_version_command_prints_the_same_as_the_flag() {
    let [command, flag] = ["version", "--version"].map(|argument| {
        let output = Command::new(binary().unwrap()).arg(argument).output();
        output.unwrap().stdout
    });
    assert!(command.starts_with(b"dlog 0.") && command == flag);
}

/// The node advertises a port that accepts connections and never responds.
#[test]
fn produce_gives_up_on_an_unreachable_leader_after_its_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", silent.local_addr().unwrap());
    let options = ServerOptions::new(dir.path().join("data"));
    let options = options.set("advertised.listeners", advertised);
    let server = options.start().unwrap();
    let input = dir.path().join("input");
    std::fs::write(&input, "a\n").unwrap();
    let arguments = ["produce", "t", "--acks", "1", "--timeout", "2"];
    let mut command = Cli::new(server.kafka).command(&arguments).unwrap();
    let mut producer = dlog_system_tests::process::Guarded(command.arg(input).spawn().unwrap());
    // This wait ends long before the default delivery timeout.
    let status = dlog_system_tests::process::ended(&mut producer).unwrap();
    assert_eq!(status.code(), Some(5));
}

#[test]
fn consume_on_a_terminal_says_how_to_read_existing_records() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "t"], b"old\n").unwrap();
    // `script` runs the command on a pseudo-terminal.
    let consume = format!("exec \"$DLOG\" consume t --count 1 -b {}", server.kafka);
    let mut command = Command::new("script");
    command.args(["-qec", &consume, "/dev/null"]);
    command.env("DLOG", binary().unwrap());
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut consumer = dlog_system_tests::process::Guarded(command.spawn().unwrap());
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines();
    let (sender, first) = std::sync::mpsc::channel();
    std::thread::spawn(move || lines.try_for_each(|line| sender.send(line.unwrap())));
    let hint = dlog_system_tests::wait_for("the hint", || first.try_recv().ok()).unwrap();
    assert!(hint.contains("add --from beginning"), "{hint}");
    cli.run_with(&["produce", "t"], b"new\n").unwrap();
    assert_eq!(first.recv().unwrap().trim(), "new");
}
