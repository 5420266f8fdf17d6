//! A server with few file descriptors and many segments: it closes unused files, and all partitions keep working.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use dlog_system_tests::command::Cli;
use dlog_system_tests::produce::{
    create_topic, plain_batch, produce_request, produced_at, read_all, value,
};
use dlog_system_tests::server::{Server, ServerOptions};
use dlog_system_tests::wire::Connection;

const TOPIC: &str = "many-segments";
const LIMIT: u32 = 100;
const RECORDS: u64 = 300;

fn open_files(server: &Server) -> usize {
    let files = std::fs::read_dir(format!("/proc/{}/fd", server.pid()));
    files.unwrap().count()
}

fn append(connection: &mut Connection, topic: &str, partition: i32, number: u64) {
    let batch = plain_batch(&[value(partition, number)]).unwrap();
    let request = produce_request(topic, partition, batch, -1);
    let response = connection.call(9, &request).unwrap();
    produced_at(&response).unwrap();
}

fn check(server: &Server) {
    let mut connection = Connection::open(server.kafka).unwrap();
    let found = read_all(&mut connection, TOPIC, 0).unwrap();
    let expected = (0..RECORDS).map(|number| (number as i64, value(0, number)));
    assert!(found.into_iter().eq(expected));
    assert!(open_files(server) < LIMIT as usize);
}

#[test]
fn more_segments_than_descriptors_take_no_partition_offline() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data")).open_files(LIMIT);
    let server = options.start().unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    // A new segment with almost every record.
    create_topic(&mut connection, TOPIC, 1, &[("segment.ms", "1")]).unwrap();
    for number in 0..RECORDS {
        append(&mut connection, TOPIC, 0, number);
    }
    check(&server);
    // More partitions than descriptors, all of them in use.
    let partitions = LIMIT as i32 + 20;
    create_topic(&mut connection, "many-partitions", partitions, &[]).unwrap();
    for partition in 0..partitions {
        append(&mut connection, "many-partitions", partition, 0);
    }
    let log = server.log().unwrap();
    assert!(!log.contains("offline"), "{log}");
    server.kill().unwrap();
    let server = options.start().unwrap();
    check(&server);
    let described = Cli::new(server.kafka).run(&["topic", "describe", TOPIC]);
    assert!(described.is_ok(), "{described:?}");
}

#[test]
fn a_node_that_does_not_sync_serves_more_partitions_than_it_has_descriptors() {
    const PARTITIONS: i32 = 300;
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data")).set("log.flush", "os");
    let server = options.open_files(256).start().unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, TOPIC, PARTITIONS, &[]).unwrap();
    let before = open_files(&server);
    for partition in 0..PARTITIONS {
        append(&mut connection, TOPIC, partition, 0);
    }
    let cli = Cli::new(server.kafka);
    assert_eq!(cli.records_of(TOPIC).unwrap(), PARTITIONS as u64);
    // One fetch asks for all partitions, and its response holds their files.
    let records = cli.run(&["consume", TOPIC, "--from", "beginning"]).unwrap();
    assert_eq!(records.lines().count(), PARTITIONS as usize);
    let log = server.log().unwrap();
    assert!(!log.contains("Too many open files"), "{log}");

    cli.run(&["topic", "delete", TOPIC]).unwrap();
    let after = open_files(&server);
    assert!(after < 50, "{before} descriptors before, {after} after");
}
