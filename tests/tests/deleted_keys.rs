//! A deleted key stays deleted on a follower that falls behind the compaction of its leader.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::path::Path;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::process::must;
use dlog_system_tests::server::binary;
use dlog_system_tests::{retry, wait_for};

const TOPIC: &str = "table";

/// Three nodes with a topic that is compacted all the time. Also returns the leader, and a follower that is not the controller.
fn start(dir: &Path) -> (Cluster, usize, usize) {
    let settings = [
        ("log.cleaner.backoff.ms", "20"),
        ("dlog.degraded.auto", "false"),
    ];
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir, 3, &settings).unwrap();
    let create = format!(
        "topic create {TOPIC} --partitions 1 --replicas 3 --config cleanup.policy=compact --config segment.ms=1 \
         --config delete.retention.ms=0 --config min.cleanable.dirty.ratio=0"
    );
    cluster.operator().run(&create).unwrap();
    cluster.until_whole().unwrap();
    let leader = cluster.places().unwrap()[&cluster.partitions(TOPIC).unwrap()[0].leader];
    let controller = cluster.controller().unwrap();
    let follower = (0..3).find(|it| *it != leader && Some(*it) != controller);
    (cluster, leader, follower.unwrap())
}

fn put(operator: &Operator, record: &str) {
    let arguments = format!("{TOPIC} -k : --null-marker NULL -p 0");
    retry("a write", || operator.produce(&arguments, record)).unwrap();
}

/// Whether the segments of a node contain a text.
fn stores(cluster: &Cluster, node: usize, text: &str) -> bool {
    let read = || {
        let mut bytes = Vec::new();
        for file in fs::read_dir(cluster.data_dir(node).join(format!("{TOPIC}-0")))? {
            bytes.extend(fs::read(file?.path())?);
        }
        Ok(String::from_utf8_lossy(&bytes).contains(text))
    };
    retry("a read between two compactions", read).unwrap()
}

#[test]
fn a_key_that_is_deleted_while_a_follower_is_paused_stays_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, leader, follower) = start(dir.path());
    let operator = cluster.operator().at(&cluster.address(leader).to_string());
    put(&operator, "erased-key:old");
    put(&operator, "kept-key:old");
    assert!(stores(&cluster, follower, "erased-key"));

    cluster.pause(follower).unwrap();
    // The follower's pending fetch gets this record, and not the tombstone: a large response ends its stream.
    put(&operator, &format!("busy:{}", "x".repeat(50_000)));
    put(&operator, "erased-key:NULL");
    let is_erased = || {
        put(&operator, "busy:2");
        (!stores(&cluster, leader, "erased-key")).then_some(())
    };
    wait_for("the leader to remove the tombstone", is_erased).unwrap();
    cluster.resume(follower).unwrap();
    cluster.until_whole().unwrap();

    assert!(stores(&cluster, follower, "kept-key"));
    assert!(!stores(&cluster, follower, "erased-key"));
    let verified = must(&mut cluster.command(&["cluster", "verify", TOPIC])).unwrap();
    assert!(
        verified.contains(r#""partitions_checksums_only":1"#),
        "{verified}"
    );
    cluster.stop().unwrap();
}

#[test]
fn a_slow_follower_catches_up_while_keys_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, leader, follower) = start(dir.path());
    let operator = cluster.operator().at(&cluster.address(leader).to_string());
    cluster.kill(follower).unwrap();
    for number in 0..3 {
        put(&operator, &format!("kept-{number}:{}", "x".repeat(1000)));
    }
    operator
        .run("config set follower.replication.throttled.rate=1")
        .unwrap();
    cluster.launch(follower).unwrap();
    wait_for("the follower to copy", || {
        stores(&cluster, follower, "kept-0").then_some(())
    })
    .unwrap();

    put(&operator, "erased-key:NULL");
    // Without the follower, the second run after the deletion would remove the tombstone.
    for run in 0..3 {
        let value = format!("before-run-{run}");
        put(&operator, &format!("busy:{value}"));
        let is_compacted = || {
            put(&operator, "busy:later");
            (!stores(&cluster, leader, &value)).then_some(())
        };
        wait_for("a compaction", is_compacted).unwrap();
    }
    assert!(stores(&cluster, leader, "erased-key"));

    operator
        .run("config set follower.replication.throttled.rate=1000000000")
        .unwrap();
    cluster.until_whole().unwrap();
    let is_erased = || {
        put(&operator, "busy:last");
        (!stores(&cluster, leader, "erased-key")).then_some(())
    };
    wait_for("the leader to remove the tombstone", is_erased).unwrap();
    cluster.stop().unwrap();
}
