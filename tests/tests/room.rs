//! Moves and followers on small file systems, one for each node. A test that cannot run prints SKIPPED with its name.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::net::SocketAddr;
use std::time::Duration;

use dlog_system_tests::cluster::until_whole;
use dlog_system_tests::command::Cli;
use dlog_system_tests::mount::Mount;
use dlog_system_tests::network::Network;
use dlog_system_tests::produce::topic_name;
use dlog_system_tests::server::{Launched, ServerOptions, binary};
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{log, wait_for};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};
use serde_json::Value;

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 32 * MIB;
const RECORDS_PER_MIB: usize = 64;

/// Time between two reads of the status or of a log, which cost CPU time.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// Node 1 has the index 0.
struct Nodes {
    running: Vec<Launched>,
    disks: Vec<Mount>,
    network: Network,
    logs: tempfile::TempDir,
    settings: &'static [&'static str],
}

impl Nodes {
    /// Mounts the disks, and starts no node.
    fn new(test: &str, count: usize, settings: &'static [&'static str]) -> Option<Self> {
        let disks = (0..count).map(|_| Mount::new(test, &DISK_BYTES.to_string()).unwrap());
        Some(Self {
            running: Vec::new(),
            disks: disks.collect::<Option<_>>()?,
            network: Network::loopback(count),
            logs: tempfile::tempdir().unwrap(),
            settings,
        })
    }

    fn addresses(&self, count: usize, port: u16) -> String {
        let each = (0..count).map(|at| format!("{}:{port}", self.network.address(at)));
        each.collect::<Vec<_>>().join(",")
    }

    /// Starts nodes until so many run.
    fn launch(&mut self, count: usize) {
        for at in self.running.len()..count {
            let ip = self.network.address(at);
            let options = ServerOptions::new(self.disks[at].path.join(format!("node-{at}")))
                .log_dir(self.logs.path())
                .set("node.id", at + 1)
                .set("kafka", format!("{ip}:9092"))
                .set("peer", format!("{ip}:9093"))
                .set("http", format!("{ip}:0"))
                .set("join", self.addresses(count, 9093))
                .set("log.segment.bytes", MIB)
                .set("dlog.probe.interval.ms", 0)
                .args(self.settings.iter().copied());
            self.running.push(options.launch().unwrap());
        }
        for node in &mut self.running {
            node.ready().unwrap();
        }
    }

    /// Starts so many nodes, and creates the topic `t` with `mib` in each partition.
    fn start_with_topic(&mut self, count: usize, replicas: &[i32], partitions: i32, mib: usize) {
        self.launch(count);
        until_whole(&binary().unwrap(), &self.addresses(count, 9092)).unwrap();
        let assignments = (0..partitions).map(|index| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(replicas.iter().copied().map(BrokerId).collect())
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name("t"))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000);
        let mut connection = Connection::open(self.bootstrap()).unwrap();
        assert_eq!(
            connection.call(7, &request).unwrap().topics[0].error_code,
            0
        );
        (0..partitions).for_each(|index| self.produce(index, mib));
    }

    fn bootstrap(&self) -> SocketAddr {
        (self.network.address(0), 9092).into()
    }

    fn run_with(&self, command: &str, input: &str) -> anyhow::Result<String> {
        let words: Vec<_> = command.split(' ').collect();
        Cli::new(self.bootstrap()).run_with(&words, input.as_bytes())
    }

    fn run(&self, command: &str) -> String {
        self.run_with(command, "").unwrap()
    }

    fn must_refuse(&self, command: &str, reason: &str) {
        let refusal = self.run_with(command, "").unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }

    fn produce(&self, partition: i32, mib: usize) {
        let line = "x".repeat(MIB as usize / RECORDS_PER_MIB) + "\n";
        let command = format!("produce t -p {partition} -z none --batch-bytes 131072");
        self.run_with(&command, &line.repeat(mib * RECORDS_PER_MIB))
            .unwrap();
    }

    fn until_status(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        wait_for(what, || {
            std::thread::sleep(STATUS_INTERVAL);
            let status = self.run_with("cluster status --json", "").ok()?;
            holds(&serde_json::from_str(&status).unwrap()).then_some(())
        })
        .unwrap();
    }

    fn logged(&self, at: usize, event: &str, field: &str, text: &str) {
        wait_for(event, || {
            std::thread::sleep(STATUS_INTERVAL);
            let lines = log::lines(&self.running[at].log().unwrap()).unwrap();
            let mut lines = lines.iter().filter(|line| line.text("event") == event);
            lines
                .any(|line| line.text(field).contains(text))
                .then_some(())
        })
        .unwrap();
    }

    fn free_bytes(&self, at: usize) -> u64 {
        self.disks[at].free_bytes().unwrap()
    }
}

#[test]
fn a_removal_is_refused_until_a_node_has_room() {
    let Some(mut nodes) = Nodes::new("a_removal_is_refused", 4, &[]) else {
        return;
    };
    nodes.start_with_topic(4, &[4], 1, 8);
    let disks = nodes.disks.iter();
    let mut fillers: Vec<_> = disks
        .map(|disk| disk.fill_to(DISK_BYTES / 4).unwrap())
        .collect();
    nodes.must_refuse(
        "cluster remove 4 --no-wait",
        "would get 8.0 MiB, and has space for",
    );
    nodes.must_refuse("topic move t:0 --to 3", "node 3 would get 8.0 MiB");
    drop(fillers.remove(1));
    nodes.run("cluster remove 4");
    nodes.until_status("the replica on node 2", |it| {
        it["nodes"][1]["replicas"] == 1
    });
}

#[test]
fn a_move_pauses_before_it_fills_its_target() {
    let Some(mut nodes) = Nodes::new("a_move_pauses", 2, &[]) else {
        return;
    };
    nodes.start_with_topic(2, &[1], 1, 8);
    drop(nodes.running.pop());
    nodes.run("topic move t:0 --to 2");
    let filler = nodes.disks[1].fill_to(6 * MIB).unwrap();
    nodes.launch(2);
    nodes.logged(
        1,
        "move_paused",
        "reason",
        "the reassignments to node 2 are waiting for disk space",
    );
    nodes.until_status("the reason", |it| {
        it["offline"]["paused_moves"][0].is_string()
    });
    assert!(nodes.free_bytes(1) > DISK_BYTES / 25);
    drop(filler);
    nodes.until_status("the end of the move", |it| it["nodes"][0]["replicas"] == 0);
}

#[test]
fn an_automatic_rebalance_does_not_fill_a_small_new_node() {
    let settings = &[
        "--dlog-rebalance-auto=true",
        "--dlog-rebalance-delay-ms=100",
    ];
    let Some(mut nodes) = Nodes::new("a_small_new_node", 2, settings) else {
        return;
    };
    nodes.start_with_topic(1, &[1], 4, 3);
    nodes.disks[1].remount("size=7m").unwrap();
    nodes.launch(2);
    // The figure includes the first move if the survey is older than that.
    nodes.logged(0, "rebalance_stopped", "reason", "node 2 would get");
    nodes.until_status("one moved replica", |it| it["nodes"][1]["replicas"] == 1);
    nodes.must_refuse("cluster rebalance", "the replicas stay uneven");
}

#[test]
fn a_full_follower_keeps_its_reserve_and_follows_the_deletions_of_its_leader() {
    let Some(mut nodes) = Nodes::new("a_full_follower", 3, &[]) else {
        return;
    };
    nodes.start_with_topic(3, &[1, 2, 3], 1, 8);
    until_whole(&binary().unwrap(), &nodes.addresses(3, 9092)).unwrap();
    let reserve_bytes = DISK_BYTES / 50;
    let _filler = nodes.disks[2].fill_to(reserve_bytes).unwrap();
    nodes.until_status("a full disk", |it| {
        it["offline"]["full_disks"][0]["node"] == 3
    });
    nodes.produce(0, 2);
    nodes.logged(2, "replica_not_copied", "error", "the disk is full");
    assert!(nodes.free_bytes(2) > reserve_bytes / 2);
    // The new log start is inside the follower's log, so that log is not reset.
    nodes.run(&format!(
        "topic delete-records t --before {} --execute",
        7 * RECORDS_PER_MIB
    ));
    wait_for("free space", || {
        (nodes.free_bytes(2) > 2 * MIB).then_some(())
    })
    .unwrap();
}
