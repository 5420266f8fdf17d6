//! `dlog bench produce` with wide requests, with idempotence, and through a change of leader.

use std::io::Read as _;
use std::process::Stdio;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::process::Guarded;
use dlog_system_tests::server::{Server, binary};
use dlog_system_tests::wait_for;
use serde_json::Value;

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn count(report: &Value, name: &str) -> u64 {
    report[name]
        .as_u64()
        .unwrap_or_else(|| panic!("{name} in {report}"))
}

/// The number of records in each partition.
fn ends(cli: &Cli, topic: &str) -> Vec<u64> {
    let described = cli.json(&["topic", "describe", topic, "--json"]).unwrap();
    let partitions = described[0]["partitions"].as_array().unwrap().iter();
    partitions
        .map(|partition| count(partition, "next_offset"))
        .collect()
}

#[test]
fn a_request_has_batches_for_several_partitions() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    let produce = |topic: &str, options: &str| {
        cli.run(&["topic", "create", topic, "-p", "7"]).unwrap();
        let load = "--seconds 1 --record-bytes 20 --batch-records 2 --json";
        let line = format!("bench produce {topic} {load} {options}");
        let report = cli.json(&words(&line)).unwrap().remove(0);
        let ends = ends(&cli, topic);
        assert_eq!(ends.iter().sum::<u64>(), count(&report, "records"));
        (report, ends)
    };

    // The broker checks sequence numbers and checksums, and would store a repeated batch only once.
    for (topic, options) in [("plain", ""), ("keyed", "--keys 10")] {
        let options = format!("--request-batches 3 --idempotent {options}");
        let (report, ends) = produce(topic, &options);
        assert_eq!(count(&report, "records"), count(&report, "requests") * 6);
        let (fewest, most) = (ends.iter().min().unwrap(), ends.iter().max().unwrap());
        // After a retry the turns begin again.
        let has_retried = count(&report, "resent_batches") > 0;
        assert!(
            has_retried || most - fewest <= 2,
            "partitions take turns: {ends:?}"
        );
    }

    // Four partitions make a request of eight records, so 50 requests are due.
    let options = "--request-batches 20 --busy-partitions 4 --rate 400";
    let (report, ends) = produce("paced", options);
    let requests = count(&report, "requests");
    assert_eq!(requests * 8 + count(&report, "missed_records"), 400);
    assert_eq!(ends[..4], [requests * 2; 4]);
    assert_eq!(ends[4..], [0; 3]);

    for (option, advice) in [
        ("--acks 1", "--acks all"),
        ("--in-flight 6", "--in-flight 5"),
    ] {
        let line = format!("bench produce plain --idempotent {option}");
        let output = cli.output(&words(&line)).unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(advice), "{said}");
    }
}

/// Runs an idempotent load and kills a leader. Returns the report, or `None` if the load had ended before the kill.
fn load_with_a_kill(cluster: &mut Cluster, topic: &str, seconds: u64) -> Option<Value> {
    wait_for("a topic", || cluster.create_topic(topic, 9).ok()).unwrap();
    let leaders = |cluster: &Cluster| {
        let partitions = cluster.partitions(topic).ok()?;
        let are_served = partitions.iter().all(|it| it.next_offset.is_some());
        are_served.then_some(partitions)
    };
    wait_for("leaders", || leaders(cluster)).unwrap();
    let places = cluster.places().unwrap();
    let line = format!(
        "bench produce {topic} --idempotent --request-batches 2 --record-bytes 20 --batch-records 3 \
         --seconds {seconds} --timeout 60"
    );
    let mut command = cluster.command(&words(&line));
    let mut load = Guarded(command.stdout(Stdio::piped()).spawn().unwrap());
    let leader = wait_for("records", || {
        let mut partitions = leaders(cluster)?.into_iter();
        Some(partitions.find(|it| it.next_offset > Some(0))?.leader)
    });
    let node = places[&leader.unwrap()];
    cluster.kill(node).unwrap();
    let mut output = String::new();
    let mut stdout = load.stdout.take().unwrap();
    stdout.read_to_string(&mut output).unwrap();
    assert!(load.wait().unwrap().success());
    let report: Value = serde_json::from_str(&output).unwrap();
    if count(&report, "resent_batches") > 0 {
        return Some(report);
    }
    cluster.launch(node).unwrap();
    cluster.until_whole().unwrap();
    None
}

#[test]
fn an_idempotent_load_survives_the_kill_of_a_leader_without_duplicates() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), folder.path(), 3, &[]).unwrap();
    // On a busy machine a short load may end before the kill.
    let attempt = |seconds| {
        let topic = format!("load-{seconds}");
        load_with_a_kill(&mut cluster, &topic, seconds).map(|report| (topic, report))
    };
    let (topic, report) = [3, 15, 60].into_iter().find_map(attempt).unwrap();

    let pause_us = report["longest_pause_ms"].as_f64().unwrap() * 1e3;
    let slowest_us = count(&report["latency_us"], "max") as f64;
    assert!(pause_us > 0.0, "{report}");
    assert!(
        pause_us <= slowest_us + 1.0 || slowest_us >= 60e6,
        "{report}"
    );
    // A new leader may need a moment to learn the high watermark.
    let acknowledged = i64::try_from(count(&report, "records")).unwrap();
    let stored = wait_for("all acknowledged records", || {
        let partitions = cluster.partitions(&topic).ok()?;
        let ends = partitions.iter().map(|partition| partition.next_offset);
        ends.sum::<Option<i64>>().filter(|sum| *sum >= acknowledged)
    });
    assert_eq!(stored.unwrap(), acknowledged, "{report}");
}
