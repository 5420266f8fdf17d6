//! Commits by quorum, and five voters.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::server::binary;
use dlog_system_tests::{retry, wait_for};
use tempfile::TempDir;

const TOPIC: &str = "orders";

/// With these settings, a paused node stays in the ISR for longer than any test runs.
const NO_EVICTION: [(&str, &str); 3] = [
    ("broker.session.timeout.ms", "600000"),
    ("replica.lag.time.max.ms", "600000"),
    ("dlog.degraded.auto", "false"),
];

/// A new cluster with a topic that commits by quorum by default, and has one partition with a replica on each node.
struct Site {
    cluster: Cluster,
    /// The leader, and then its followers. The last one is not the controller.
    nodes: Vec<usize>,
    _dir: TempDir,
}

impl Site {
    fn start(count: usize, settings: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Cluster::start_here(&binary().unwrap(), dir.path(), count, settings).unwrap();
        let create = format!(
            "topic create {TOPIC} --if-not-exists --partitions 1 --replicas {count} --config min.insync.replicas={}",
            count / 2 + 1
        );
        retry("the topic", || cluster.operator().run(&create)).unwrap();
        cluster.operator().produce(TOPIC, "0").unwrap();
        let leader = cluster.places().unwrap()[&cluster.partitions(TOPIC).unwrap()[0].leader];
        let controller = cluster.controller().unwrap();
        let mut nodes = Vec::from_iter(0..count);
        nodes.sort_by_key(|it| (*it != leader, Some(*it) != controller));
        Self {
            cluster,
            nodes,
            _dir: dir,
        }
    }

    /// Commands that connect to one node first.
    fn at(&self, node: usize) -> Operator {
        let address = self.cluster.address(node).to_string();
        self.cluster.operator().at(&address)
    }

    fn until_status(&self, node: usize, text: &str) {
        wait_for(text, || {
            let output = self.at(node).command("cluster status").output().ok()?;
            let status = String::from_utf8_lossy(&output.stdout);
            status.contains(text).then_some(())
        })
        .unwrap();
    }

    /// Pauses the last follower, and commits the records 1 to 3 without it.
    fn let_follower_trail(&mut self) {
        let leader = self.nodes[0];
        self.until_isr_lag(0);
        self.cluster.pause(self.nodes[2]).unwrap();
        for number in ["1", "2", "3"] {
            self.at(leader).produce(TOPIC, number).unwrap();
        }
        self.until_isr_lag(3);
    }

    fn until_isr_lag(&self, records: usize) {
        let line = format!("\ndlog_isr_lag_records {records}\n");
        wait_for(&line, || {
            let metrics = self.cluster.http(self.nodes[0], "/metrics").ok()?;
            metrics.contains(&line).then_some(())
        })
        .unwrap();
    }

    fn assert_serves(&self, node: usize, numbers: &[usize]) {
        let read = retry("a read", || self.at(node).numbers(TOPIC)).unwrap();
        assert_eq!(read, numbers);
    }
}

#[test]
fn a_paused_follower_delays_no_write_and_its_lag_is_reported() {
    let mut site = Site::start(3, &NO_EVICTION);
    site.let_follower_trail();
    let leader = site.nodes[0];
    site.assert_serves(leader, &[0, 1, 2, 3]);
    wait_for("the lag in the console", || {
        let nodes = site.cluster.http(leader, "/api/v1/nodes").ok()?;
        nodes.contains(r#""isr_lag":"3""#).then_some(())
    })
    .unwrap();
    site.cluster.resume(site.nodes[2]).unwrap();
    site.until_isr_lag(0);
}

#[test]
fn a_trailing_member_does_not_replace_a_leader_that_has_more_records() {
    let mut site = Site::start(3, &NO_EVICTION);
    site.let_follower_trail();
    let nodes = site.nodes.clone();
    // The paused follower is killed too, because its socket may contain the records.
    for node in nodes.iter().rev() {
        site.cluster.pause(*node).unwrap();
    }
    nodes.iter().for_each(|it| site.cluster.kill(*it).unwrap());
    // Only the former leader and the trailing member vote. The member that confirmed the records stays down.
    for node in [nodes[2], nodes[0]] {
        site.cluster.launch(node).unwrap();
    }
    site.until_status(nodes[0], "a majority of the in-sync replicas is enough");
    site.cluster.launch(nodes[1]).unwrap();
    site.cluster.until_whole().unwrap();
    site.assert_serves(nodes[2], &[0, 1, 2, 3]);
    site.cluster.operator().run("cluster verify").unwrap();
}

#[test]
fn an_unclean_election_chooses_the_member_that_has_all_records() {
    let settings = [&NO_EVICTION[..], &[("dlog.election.wait.ms", "600000")]].concat();
    let mut site = Site::start(3, &settings);
    // The trailing member is the first one that runs in the list of replicas.
    let places = site.cluster.places().unwrap();
    let replicas = site.cluster.partitions(TOPIC).unwrap()[0].replicas.clone();
    let order = Vec::from_iter([0, 2, 1].map(|at| {
        let id = replicas.iter().find(|it| places[it] == site.nodes[at]);
        id.unwrap().to_string()
    }));
    let reorder = format!("topic move {TOPIC}:0 --to {}", order.join(","));
    site.cluster.operator().run(&reorder).unwrap();
    site.let_follower_trail();
    let nodes = site.nodes.clone();
    for node in nodes.iter().rev() {
        site.cluster.pause(*node).unwrap();
    }
    nodes.iter().for_each(|it| site.cluster.kill(*it).unwrap());
    for node in &nodes[1..] {
        site.cluster.launch(*node).unwrap();
    }
    site.until_status(nodes[2], "a majority of the in-sync replicas is enough");
    let elect = format!("cluster elect --unclean {TOPIC}");
    let report = site.at(nodes[2]).run(&elect).unwrap();
    assert!(report.starts_with("1 partition"), "{report}");
    site.assert_serves(nodes[2], &[0, 1, 2, 3]);
}

#[test]
fn a_key_lookup_needs_a_follower_or_the_controller_but_no_particular_follower() {
    let mut site = Site::start(3, &NO_EVICTION);
    let [leader, second, last] = site.nodes[..] else {
        unreachable!("there are three nodes")
    };
    // The key does not exist, so a complete lookup exits with 3.
    let get = format!("get {TOPIC} k --timeout 2s");
    let exit_code = |site: &Site| {
        site.at(leader)
            .command(&get)
            .output()
            .unwrap()
            .status
            .code()
    };
    for rule in ["quorum", "all"] {
        let alter = format!("topic alter {TOPIC} --config dlog.commit={rule}");
        site.at(leader).run(&alter).unwrap();
        retry("a write", || site.at(leader).produce(TOPIC, "1")).unwrap();
        site.cluster.pause(last).unwrap();
        wait_for("a lookup", || (exit_code(&site) == Some(3)).then_some(())).unwrap();
        site.cluster.resume(last).unwrap();
    }
    for node in [second, last] {
        site.cluster.pause(node).unwrap();
    }
    assert_eq!(exit_code(&site), Some(1));
}

#[test]
fn status_explains_that_a_partition_lacks_a_majority() {
    let mut site = Site::start(5, &[]);
    let (cluster, first) = (&site.cluster, site.nodes[0]);
    let create = "topic create triple --partitions 1 --replicas 3";
    cluster.operator().run(create).unwrap();
    cluster.operator().produce("triple", "0").unwrap();
    site.until_status(first, "metadata quorum: 2");
    let (partition, places) = (
        &cluster.partitions("triple").unwrap()[0],
        cluster.places().unwrap(),
    );
    let mut replicas = partition.replicas.clone();
    replicas.sort_by_key(|it| *it != partition.leader);
    let [leader, follower, survivor] = [0, 1, 2].map(|at| places[&replicas[at]]);
    // Both stop before either exit is noticed, so neither leaves the ISR.
    for node in [leader, follower] {
        site.cluster.pause(node).unwrap();
    }
    for node in [leader, follower] {
        site.cluster.kill(node).unwrap();
    }
    site.until_status(survivor, "1 partition(s) cannot elect a leader");
}

#[test]
fn a_forced_quorum_reports_that_its_survivor_may_lack_records() {
    let mut site = Site::start(3, &NO_EVICTION);
    site.let_follower_trail();
    let nodes = site.nodes.clone();
    for node in &nodes {
        site.cluster.pause(*node).unwrap();
    }
    nodes.iter().for_each(|it| site.cluster.kill(*it).unwrap());
    let dir = site.cluster.data_dir(nodes[2]).display();
    let command = format!("cluster force-quorum --others-are-lost --data-dir {dir}");
    let report = site.cluster.operator().run(&command).unwrap();
    assert!(report.contains("are lost: orders-0"), "{report}");
    site.cluster.launch(nodes[2]).unwrap();
    site.assert_serves(nodes[2], &[0]);
}

#[test]
fn status_shows_the_rule_in_effect_and_misleading_settings_are_refused() {
    let site = Site::start(3, &[]);
    let (node, operator) = (site.nodes[0], site.cluster.operator());
    let create = "topic create pair --replicas 2 --config dlog.commit=quorum";
    operator.run(create).unwrap();
    site.until_status(node, "1 topic(s) commit by quorum: orders\n");
    site.until_status(node, "1 topic(s) commit on all in-sync replicas: pair\n");
    operator.run("config set dlog.commit=all").unwrap();
    site.until_status(node, "commit on all in-sync replicas: orders, pair\n");
    for (setting, reason) in [
        ("dlog.commit=all --broker 1", "the whole cluster"),
        ("dlog.controller.voters=3 --broker 1", "the whole cluster"),
        ("dlog.controller.voters=4", "one of: 3, 5, 7"),
    ] {
        let error = operator.run(&format!("config set {setting}")).unwrap_err();
        assert!(format!("{error:#}").contains(reason), "{error:#}");
    }
}

#[test]
fn five_nodes_accept_writes_after_the_controller_and_another_node_fail() {
    let mut site = Site::start(5, &[]);
    let (nodes, survivor) = (site.nodes.clone(), site.nodes[4]);
    site.until_status(survivor, "tolerates 2 more node failure(s)");
    for node in &nodes[..2] {
        site.cluster.kill(*node).unwrap();
    }
    site.until_status(survivor, "tolerates 0 more node failure(s)");
    retry("a write", || site.at(survivor).produce(TOPIC, "1")).unwrap();
    site.assert_serves(survivor, &[0, 1]);
}
