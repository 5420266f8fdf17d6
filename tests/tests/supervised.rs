//! Nodes under a supervisor such as Kubernetes: it waits for their health, adds nodes, limits their memory, and starts each with
//! the same command every time.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use dlog_system_tests::cluster::until_whole;
use dlog_system_tests::command::Cli;
use dlog_system_tests::network::Network;
use dlog_system_tests::server::{Launched, ServerOptions, binary};
use dlog_system_tests::{retry, skip, wait_for};
use serde_json::Value;

use crate::lost_copies::Site;

/// Number of nodes in `join`.
const LISTED: usize = 3;

/// Places for four nodes, of which the first three found the cluster.
struct Places {
    dir: tempfile::TempDir,
    addresses: Vec<Ipv4Addr>,
}

impl Places {
    fn new() -> Self {
        let network = Network::loopback(LISTED + 1);
        Self {
            dir: tempfile::tempdir().unwrap(),
            addresses: (0..=LISTED).map(|host| network.address(host)).collect(),
        }
    }

    fn list(&self, port: u16) -> String {
        let listed = self.addresses[..LISTED].iter();
        let listed: Vec<_> = listed.map(|ip| format!("{ip}:{port}")).collect();
        listed.join(",")
    }

    /// The node with this id.
    fn node(&self, id: usize) -> ServerOptions {
        let ip = self.addresses[id];
        ServerOptions::new(self.dir.path().join(format!("node-{id}")))
            .set("node.id", id)
            .set("kafka", format!("{ip}:9092"))
            .set("peer", format!("{ip}:9093"))
            .set("http", format!("{ip}:9644"))
            .set("join", self.list(9093))
    }

    /// Starts the listed nodes, and waits until they are a whole cluster.
    fn start(&self, change: impl Fn(usize, ServerOptions) -> ServerOptions) -> Vec<Launched> {
        let launch = |id| change(id, self.node(id)).launch().unwrap();
        let mut nodes: Vec<_> = (0..LISTED).map(launch).collect();
        for node in &mut nodes {
            node.ready().unwrap();
        }
        until_whole(&binary().unwrap(), &self.list(9092)).unwrap();
        nodes
    }

    fn cli(&self) -> Cli {
        Cli::new((self.addresses[0], 9092).into())
    }

    fn status(&self) -> Value {
        let status = retry("the status", || {
            self.cli().json(&["cluster", "status", "--json"])
        });
        status.unwrap().remove(0)
    }

    /// Whether `dlog health` succeeds for a node, and its output.
    fn health(&self, id: usize, flags: &[&str]) -> (bool, String) {
        let mut command = Command::new(binary().unwrap());
        command.args(["health", "--http", &format!("{}:9644", self.addresses[id])]);
        let output = command.args(flags).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        (output.status.success(), text.trim().to_owned())
    }

    /// Writes 10 MB to the topic `t`. A follower gets 4 MiB of a partition before a throttle pauses it.
    fn write(&self) {
        let lines = format!("{}\n", "x".repeat(1000)).repeat(10_000);
        self.cli()
            .run_with(&["produce", "t"], lines.as_bytes())
            .unwrap();
    }

    fn set(&self, setting: &str) {
        self.cli().run(&["config", "set", setting]).unwrap();
    }
}

#[test]
fn a_restarted_node_is_in_sync_when_it_has_caught_up_and_stays_so() {
    let places = Places::new();
    let mut nodes = places.start(|_, node| node);
    places
        .cli()
        .run(&["topic", "create", "t", "--partitions", "1"])
        .unwrap();
    drop(nodes.remove(2));
    places.write();
    places.set("follower.replication.throttled.rate=1");
    places.set("leader.replication.throttled.rate=1");
    let mut restarted = places.node(2).launch().unwrap();
    restarted.ready().unwrap();
    assert_eq!(places.health(2, &[]), (true, "ready".to_owned()));
    let behind = "catching up: 1 replica(s) are behind".to_owned();
    assert_eq!(places.health(2, &["--in-sync"]), (false, behind));
    assert!(places.health(0, &["--in-sync"]).0, "it judges only itself");

    places.set("follower.replication.throttled.rate=1000000000");
    places.set("leader.replication.throttled.rate=1000000000");
    wait_for("the node to catch up", || {
        places.health(2, &["--in-sync"]).0.then_some(())
    })
    .unwrap();
    assert_eq!(places.status()["behind"]["count"], 0);
    drop(nodes.remove(1));
    places.write();
    assert_eq!(
        places.health(2, &["--in-sync"]),
        (true, "in sync".to_owned())
    );
}

#[test]
fn a_new_node_gets_its_share_at_the_allowed_rate() {
    let places = Places::new();
    let _nodes = places.start(|_, node| node);
    places
        .cli()
        .run(&["topic", "create", "t", "--partitions", "4"])
        .unwrap();
    (0..4).for_each(|_| places.write());
    places.set("dlog.rebalance.bytes.per.second=1");
    places.set("dlog.rebalance.delay.ms=0");
    places.set("dlog.rebalance.auto=true");
    let mut new = places.node(3).launch().unwrap();
    new.ready().unwrap();
    let moving = || places.status()["moving"]["count"].as_u64().unwrap();
    wait_for("the first moves", || (moving() > 0).then_some(())).unwrap();
    assert!(places.health(3, &["--in-sync"]).0, "moves do not count");
    // The old replicas take as many records again, while the new ones wait for the throttle.
    (0..4).for_each(|_| places.write());
    assert!(moving() > 0);

    places.set("dlog.rebalance.bytes.per.second=1000000000");
    wait_for("an even spread", || {
        let status = places.status();
        let mut nodes = status["nodes"].as_array()?.iter();
        nodes.all(|node| node["replicas"] == 3).then_some(())
    })
    .unwrap();
}

#[test]
fn the_same_command_recovers_a_lost_cluster_and_starts_a_whole_one() {
    let mut site = Site::new();
    site.write("t", 0..100);
    site.kill();
    let places = Places::new();
    let words = [
        &*site.store,
        "--if-lost",
        "--old-cluster-is-gone",
        "--nodes",
        "3",
        "--yes",
    ];
    let start = || {
        places.start(|id, node| match id {
            0 => node.recovering(&words),
            _ => node,
        })
    };
    let records = || {
        let read = retry("the records", || {
            places.cli().run(&["consume", "t", "--from", "beginning"])
        });
        read.unwrap().lines().count()
    };
    let nodes = start();
    assert_eq!(records(), 100);
    places.cli().run_with(&["produce", "t"], b"new\n").unwrap();
    let cluster = places.status()["cluster_id"].clone();

    drop(nodes);
    let mut nodes = start();
    assert_eq!((records(), &places.status()["cluster_id"]), (101, &cluster));

    // Only the first node loses a file or all its data, so it joins the others.
    let faults: [fn(&Path) -> io::Result<()>; 4] = [
        |dir| fs::remove_file(dir.join("raft/voter")),
        |dir| fs::write(dir.join("raft/voter"), "damaged"),
        |dir| fs::write(dir.join("recovery"), "damaged"),
        |dir| fs::remove_dir_all(dir),
    ];
    until_whole(&binary().unwrap(), &places.list(9092)).unwrap();
    for damage in faults {
        drop(nodes.remove(0));
        damage(places.node(0).data_dir()).unwrap();
        nodes.insert(0, places.node(0).recovering(&words).launch().unwrap());
        nodes[0].ready().unwrap();
        until_whole(&binary().unwrap(), &places.list(9092)).unwrap();
        assert_eq!((records(), &places.status()["cluster_id"]), (101, &cluster));
    }
}

/// Runs the program where the root of the control groups has a limit of 96 MiB and of half a core, in both versions.
fn limited(arguments: &[&str]) -> Option<String> {
    const SCRIPT: &str = "cd /sys/fs && mount -t tmpfs none cgroup && cd cgroup && mkdir memory cpu \
        && echo 100663296 | tee memory.max > memory/memory.limit_in_bytes \
        && echo 50000 100000 > cpu.max && echo 50000 > cpu/cpu.cfs_quota_us && echo 100000 > cpu/cpu.cfs_period_us \
        && exec \"$@\"";
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", SCRIPT, "sh"]);
    let output = command
        .arg(binary().unwrap())
        .args(arguments)
        .output()
        .ok()?;
    String::from_utf8(output.stdout)
        .ok()
        .filter(|text| !text.is_empty())
}

#[test]
fn the_limits_of_a_container_lower_the_buffers_and_are_named() {
    if limited(&["--version"]).is_none() {
        return skip("the test of limits", "there is no mount namespace");
    }
    let settings =
        limited(&["config", "print", "--dlog-remote-copy-buffer-bytes", "2048"]).unwrap();
    for line in [
        "# \"log.cleaner.dedupe.buffer.size\" = 12582912 # memory limit",
        "# \"dlog.remote.restore.buffer.bytes\" = 25165824 # memory limit",
        "# \"dlog.max.partitions.per.node\" = 4096 # memory limit",
        "\"dlog.remote.copy.buffer.bytes\" = 2048 # --dlog-remote-copy-buffer-bytes",
    ] {
        assert!(settings.lines().any(|it| it == line), "{line}");
    }
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    let findings = limited(&[
        "doctor",
        "--data-dir",
        folder,
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "off",
    ])
    .unwrap();
    for text in [
        "PROBLEM  memory       the limit is 96",
        "the limit is 0.50 cores",
    ] {
        assert!(findings.contains(text), "{findings}");
    }
}

#[test]
fn partitions_beyond_the_limit_of_a_node_are_refused() {
    const SETTING: &str = "dlog.max.partitions.per.node";
    let dir = tempfile::tempdir().unwrap();
    let start = |most: u32| {
        let options =
            ServerOptions::new(dir.path().join("data")).set("offsets.topic.num.partitions", 1);
        options.set(SETTING, most).start().unwrap()
    };
    let server = start(3);
    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "a", "-p", "2"]).unwrap();
    for words in [
        ["topic", "create", "b", "-p", "2"],
        ["topic", "alter", "a", "--partitions", "4"],
    ] {
        let errors = String::from_utf8(cli.output(&words).unwrap().stderr).unwrap();
        assert!(errors.contains("would have 4 partitions"), "{errors}");
    }
    cli.run(&["topic", "create", "b", "-p", "1"]).unwrap();
    cli.run(&["topic", "create", "__consumer_offsets"]).unwrap();
    cli.run(&[
        "topic",
        "create",
        "_schemas",
        "--config",
        "cleanup.policy=compact",
    ])
    .unwrap();
    server.stop().unwrap();
    let server = start(2);
    wait_for("a warning", || {
        server
            .log()
            .unwrap()
            .contains("more partitions than")
            .then_some(())
    })
    .unwrap();
}
