//! Damaged files on one node cost the cluster no acknowledged record.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::server::binary;
use dlog_system_tests::{retry, wait_for};
use tempfile::TempDir;

const TOPIC: &str = "orders";
const RECORDS: usize = 12;

/// A cluster whose records are only in segments.
struct Site {
    cluster: Cluster,
    _dir: TempDir,
}

fn value(number: usize) -> String {
    format!("record-{number:03}")
}

impl Site {
    fn start(settings: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings = [
            settings,
            &[("dlog.journal.bytes", "0"), ("dlog.degraded.auto", "false")],
        ]
        .concat();
        let cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &settings).unwrap();
        Self { cluster, _dir: dir }
    }

    fn run(&self, command: &str) -> String {
        retry(command, || self.cluster.operator().run(command)).unwrap()
    }

    /// Writes one batch per record to a new topic. Returns the nodes with a replica, the leader first.
    fn fill(&self, options: &str) -> Vec<usize> {
        self.run(&format!(
            "topic create {TOPIC} --if-not-exists --partitions 1 {options}"
        ));
        for number in 0..RECORDS {
            let record = format!("{number}:{}", value(number));
            self.cluster
                .operator()
                .produce(&format!("{TOPIC} -k :"), &record)
                .unwrap();
        }
        let (places, mut state) = (
            self.cluster.places().unwrap(),
            self.cluster.partitions(TOPIC).unwrap().remove(0),
        );
        state.replicas.sort_by_key(|id| *id != state.leader);
        state
            .replicas
            .iter()
            .filter_map(|id| places.get(id).copied())
            .collect()
    }

    /// Kills nodes so that none sees the end of another.
    fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|it| self.cluster.pause(*it).unwrap());
        nodes.iter().for_each(|it| self.cluster.kill(*it).unwrap());
    }

    fn launch(&mut self, nodes: &[usize]) {
        nodes
            .iter()
            .for_each(|it| self.cluster.launch(*it).unwrap());
    }

    fn log_dir(&self, node: usize) -> PathBuf {
        self.cluster.data_dir(node).join(format!("{TOPIC}-0"))
    }

    fn until_status(&self, text: &str) {
        let has_text = || {
            let output = self
                .cluster
                .operator()
                .command("cluster status")
                .output()
                .ok()?;
            String::from_utf8_lossy(&output.stdout)
                .contains(text)
                .then_some(())
        };
        wait_for(text, has_text).unwrap();
    }

    fn until_logged(&self, node: usize, text: &str) {
        wait_for(text, || {
            self.cluster.log(node).ok()?.contains(text).then_some(())
        })
        .unwrap();
    }

    fn assert_serves(&self, count: usize) {
        let read = retry("a read", || self.cluster.operator().consume(TOPIC)).unwrap();
        let served: Vec<_> = (0..RECORDS)
            .filter(|it| read.contains(&value(*it)))
            .collect();
        assert_eq!(served, Vec::from_iter(0..count));
    }

    fn until_repaired(&self, node: usize) {
        let is_whole = || {
            (0..RECORDS).try_for_each(|it| find(&self.log_dir(node), "log", &value(it)).map(drop))
        };
        wait_for("the repair", is_whole).unwrap();
    }
}

/// The file with this extension that contains a text, and the position of the text.
fn find(dir: &Path, extension: &str, text: &str) -> Option<(PathBuf, u64)> {
    fs::read_dir(dir).ok()?.find_map(|entry| {
        let path = entry.ok()?.path();
        let bytes = (path.extension()? == extension)
            .then(|| fs::read(&path))?
            .ok()?;
        let position = bytes
            .windows(text.len())
            .position(|it| it == text.as_bytes())?;
        Some((path, position as u64))
    })
}

fn flip_bit(dir: &Path, text: &str) {
    let (path, position) = find(dir, "log", text).unwrap();
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[text.as_bytes()[0] ^ 1], position)
        .unwrap();
}

#[test]
fn a_leader_that_lost_records_in_a_crash_gets_them_back_while_a_third_node_stays_down() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "600000")]);
    let nodes = site.fill("--replicas 3");
    site.kill(&nodes);
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&nodes[..2]);
    site.assert_serves(RECORDS);
    site.until_repaired(nodes[0]);
    site.until_status("recovery removed offsets 5 to 11 from orders-0");
}

/// Restarts a cluster after damage to the first of two replicas, without the second one. Returns the node of the second one.
fn restart_without_the_sound_replica(site: &mut Site) -> usize {
    let nodes = site.fill("--replicas 2");
    site.kill(&[0, 1, 2]);
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&Vec::from_iter((0..3).filter(|it| *it != nodes[1])));
    nodes[1]
}

#[test]
fn one_of_two_replicas_waits_for_the_other_after_a_crash() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "600000")]);
    let late = restart_without_the_sound_replica(&mut site);
    site.until_status("to compare logs after a crash");
    site.launch(&[late]);
    site.cluster.until_whole().unwrap();
    site.assert_serves(RECORDS);
}

#[test]
fn a_node_that_missed_a_timed_election_saves_and_reports_the_discarded_records() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "500")]);
    let late = restart_without_the_sound_replica(&mut site);
    site.assert_serves(5);
    site.launch(&[late]);
    site.until_status("offsets 5 to 11 of orders-0 were truncated");
    assert!((5..RECORDS).all(|it| find(&site.log_dir(late), "salvage", &value(it)).is_some()));
    let metrics = site.cluster.http(late, "/metrics").unwrap();
    assert!(metrics.contains(r#"dlog_recent_disk_faults{cause="discarded_records"} 1"#));
}

#[test]
fn a_voter_with_damaged_metadata_waits_for_the_sound_one_and_keeps_its_logs() {
    let mut site = Site::start(&[]);
    site.run("topic create single --partitions 3 --replicas 1");
    site.kill(&[2]);
    site.until_status("silent");
    site.fill("--replicas 2");
    site.kill(&[0, 1]);
    flip_bit(&site.cluster.data_dir(1).join("raft/log"), TOPIC);
    site.launch(&[1, 2]);
    site.until_logged(1, "the metadata of this node is damaged");
    site.launch(&[0]);
    site.cluster.until_whole().unwrap();
    site.assert_serves(RECORDS);
    site.until_status("damaged_metadata");
    assert!(
        !site
            .cluster
            .log(1)
            .unwrap()
            .contains("its disk was lost or restored")
    );
}

#[test]
fn the_scrubber_repairs_three_replicas_with_damage_in_different_segments() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "1")]);
    let nodes = site.fill("--replicas 3 --config segment.ms=1");
    for (node, number) in nodes.iter().zip([2, 6, RECORDS - 1]) {
        flip_bit(&site.log_dir(*node), &value(number));
    }
    for node in nodes {
        site.until_logged(node, "a damaged segment was rebuilt");
        site.until_repaired(node);
    }
    site.run("cluster verify");
    site.assert_serves(RECORDS);
}

#[test]
fn a_new_replica_that_receives_a_damaged_batch_has_its_leader_repaired() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "0")]);
    let nodes = site.fill("--replicas 2");
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.run(&format!("topic alter {TOPIC} --replicas 3"));
    (0..3).for_each(|node| site.until_repaired(node));
}

#[test]
fn three_offline_replicas_repair_each_other() {
    let mut site = Site::start(&[]);
    let nodes = site.fill("--replicas 3 --config segment.ms=1");
    site.kill(&nodes);
    for (node, number) in nodes.iter().zip([1, 3, 5]) {
        fs::remove_file(find(&site.log_dir(*node), "log", &value(number)).unwrap().0).unwrap();
    }
    site.launch(&nodes);
    nodes.iter().for_each(|node| site.until_repaired(*node));
    site.cluster.until_whole().unwrap();
    site.assert_serves(RECORDS);
}

#[test]
fn replicas_without_a_sound_copy_are_kept_and_reported() {
    let mut site = Site::start(&[("dlog.scrub.interval.ms", "1")]);
    let nodes = site.fill("--replicas 3 --config segment.ms=1");
    site.kill(&nodes);
    nodes
        .iter()
        .for_each(|node| flip_bit(&site.log_dir(*node), &value(2)));
    site.launch(&nodes);
    for node in nodes {
        site.until_logged(node, "no other in-sync replica can be read completely");
        assert!(find(&site.log_dir(node), "log", &value(3)).is_some());
    }
    site.until_status("NOT REPAIRED on node 1: orders-0 is damaged within offsets 2 to 2");
}
