//! Key lookups through a node that is cut off from its peers, but not from clients.

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::faults::{self, Fault, Medium};
use dlog_system_tests::server::binary;
use dlog_system_tests::{retry, skip};
use serde_json::json;

/// Each topic is named after its commit rule.
const TOPICS: [&str; 2] = ["quorum", "all"];

fn run(cli: &Cli, command: &str) -> anyhow::Result<String> {
    cli.run(&Vec::from_iter(command.split(' ')))
}

fn write(cli: &Cli, (topic, partition): (&str, i32), key: &str, value: &str) {
    let line = json!({"key": key, "value": value, "partition": partition}).to_string();
    let command = ["produce", topic, "--input", "json"];
    retry("a write", || cli.run_with(&command, line.as_bytes())).unwrap();
}

#[test]
fn a_lookup_through_a_cut_off_leader_returns_what_its_successor_has() {
    if let Err(error) = faults::prepare(Medium::Memory) {
        return skip("a cut-off leader", &format!("{error:#}"));
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&binary().unwrap(), dir.path(), 3).unwrap();
    let (cut_off, connected) = (Cli::new(cluster.address(0)), Cli::new(cluster.address(1)));
    let old_leader = cluster.id(0).unwrap();
    let led = TOPICS.map(|topic| {
        let options = format!("--partitions 3 --replicas 3 --config dlog.commit={topic}");
        let create = format!("topic create {topic} --if-not-exists {options}");
        retry("a topic", || run(&connected, &create)).unwrap();
        let partitions = cluster.partitions(topic).unwrap();
        let index = partitions.iter().position(|it| it.leader == old_leader);
        (topic, index.unwrap() as i32)
    });
    for partition in led {
        write(&connected, partition, "k", "old");
        assert_eq!(
            run(&cut_off, &format!("get {} k", partition.0)).unwrap(),
            "old\n"
        );
    }

    let _cuts = [1, 2].map(|other| cluster.inject(0, Fault::LinkCut(other)).unwrap());
    for (topic, index) in led {
        // This waits for the new controller.
        let grow = format!("topic alter {topic} --partitions 4");
        retry("another partition", || run(&connected, &grow)).unwrap();
        retry("another leader", || {
            let described = connected.json(&["topic", "describe", topic, "--json"])?;
            let leader = &described[0]["partitions"][index as usize]["leader"];
            anyhow::ensure!(
                leader
                    .as_i64()
                    .is_some_and(|it| it >= 0 && it != i64::from(old_leader)),
                "{described:?}"
            );
            Ok(())
        })
        .unwrap();
        write(&connected, (topic, index), "k", "new");
        write(&connected, (topic, 3), "added", "late");
        for (key, value) in [("k", "new\n"), ("added", "late\n")] {
            assert_eq!(run(&cut_off, &format!("get {topic} {key}")).unwrap(), value);
        }
    }
}
