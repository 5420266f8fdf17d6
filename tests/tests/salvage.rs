//! A disk that changes acknowledged bytes while the server is down: the start removes the damaged part of the log, but keeps its
//! bytes, counts them, and `dlog log verify` shows them.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::path::Path;
use std::process::Command;

use dlog_system_tests::command::Cli;
use dlog_system_tests::produce::{
    create_topic, offsets_of, plain_batch, produce_request, produced_at,
};
use dlog_system_tests::server::{Server, binary};
use dlog_system_tests::wire::Connection;

#[test]
fn records_behind_damage_are_kept_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(&data).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, "orders", 1, &[("retention.ms", "-1")]).unwrap();
    for i in 0..6 {
        let batch = plain_batch(&[vec![b'a' + i; 30]]).unwrap();
        let response = connection
            .call(9, &produce_request("orders", 0, batch, -1))
            .unwrap();
        assert_eq!(produced_at(&response).unwrap(), i64::from(i));
    }
    let metric = |server: &Server, name: &str| server.metric(name).unwrap() as i64;
    assert_eq!(metric(&server, "dlog_recovery_cut_partitions"), 0);
    server.kill().unwrap();

    let partition = data.join("orders-0");
    let segment = partition.join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let first = 12 + u32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
    bytes[first + 75] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    let server = Server::start(&data).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    let offsets = offsets_of(&mut connection, "orders", 0).unwrap();
    assert_eq!(offsets, (0, 1), "what is before the damage is served");
    assert_eq!(metric(&server, "dlog_recovery_cut_partitions"), 1);
    let batches = r#"dlog_partition_recovery_cut_batches{topic="orders",partition="0"}"#;
    assert_eq!(metric(&server, batches), 4);
    let log = server.log().unwrap();
    let said = log
        .lines()
        .find(|line| line.contains("acknowledged records may be missing"));
    assert!(said.is_some_and(|line| line.contains(".salvage")), "{log}");
    server.kill().unwrap();

    let output = Command::new(binary().unwrap())
        .args(["log", "verify"])
        .arg(&partition)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("offsets 2 to 5 in it are intact"), "{text}");

    // Its records can be produced again.
    let files = std::fs::read_dir(&partition).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let file = files.find(|path| path.extension().is_some_and(|end| end == "salvage"));
    let records = salvage(&file.unwrap(), &[]);
    let server = Server::start(&data).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(
        &["produce", "orders", "--input", "json"],
        records.as_bytes(),
    )
    .unwrap();
    let all = cli
        .run(&["consume", "orders", "--from", "beginning"])
        .unwrap();
    let first: String = all.lines().map(|line| &line[..1]).collect();
    assert_eq!(first, "acdef");
}

/// Runs `dlog log salvage`, which must succeed.
fn salvage(path: &Path, args: &[&str]) -> String {
    let mut command = Command::new(binary().unwrap());
    let output = command
        .args(["log", "salvage"])
        .arg(path)
        .args(args)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// After a clean stop, the start does not read the logs, so damage is found only when records are
/// read.
#[test]
fn a_partition_goes_on_without_its_damaged_records() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(&data).unwrap();
    let cli = Cli::new(server.kafka);
    for value in ["one\n", "two\n", "three\n", "four\n"] {
        cli.run_with(&["produce", "orders"], value.as_bytes())
            .unwrap();
    }
    server.stop().unwrap();
    let partition = data.join("orders-0");
    let segment = partition.join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let first = 12 + u32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
    bytes[first + 70] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    let server = Server::start(&data).unwrap();
    let read = ["consume", "orders", "--from", "beginning"];
    let impatient = [&read[..], &["--timeout", "1"]].concat();
    let refused = Cli::new(server.kafka).output(&impatient).unwrap();
    assert!(!refused.status.success(), "{refused:?}");
    let output = Command::new(binary().unwrap())
        .args(["log", "salvage", "--skip"])
        .arg(&partition)
        .output()
        .unwrap();
    assert!(!output.status.success(), "a server has it open: {output:?}");
    server.stop().unwrap();

    let mended = salvage(&partition, &["--skip"]);
    assert!(mended.contains("offset 1 is lost"), "{mended}");
    assert_eq!(salvage(&partition, &[]), "nothing is damaged\n");
    let server = Server::start(&data).unwrap();
    let cli = Cli::new(server.kafka);
    assert_eq!(cli.run(&read).unwrap(), "one\nthree\nfour\n");
    cli.run_with(&["produce", "orders"], b"five\n").unwrap();
    let last = ["consume", "orders", "--from", "-1", "--template", "%o %v"];
    assert_eq!(cli.run(&last).unwrap(), "4 five");
}
