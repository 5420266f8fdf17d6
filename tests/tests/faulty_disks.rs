//! Damaged files on one node cost the cluster no acknowledged record.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::server::binary;
use dlog_system_tests::{retry, wait_for};
use tempfile::TempDir;

use crate::tiered;

const TOPIC: &str = "orders";
const RECORDS: usize = 12;

/// The highest byte of the leader epoch in a batch. No checksum covers it.
const EPOCH_POSITION: u64 = 12;

/// With these settings, two crashed replicas must elect a leader without any wait. A quorum would wait for the third one.
const IMMEDIATE_ELECTION: &[(&str, &str)] =
    &[("dlog.commit", "all"), ("dlog.election.wait.ms", "600000")];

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
        let nodes = state
            .replicas
            .iter()
            .filter_map(|id| places.get(id).copied());
        let nodes: Vec<_> = nodes.collect();
        wait_for("the slowest replica", || {
            let metrics = self.cluster.http(nodes[0], "/metrics").ok()?;
            metrics.contains("\ndlog_isr_lag_records 0\n").then_some(())
        })
        .unwrap();
        nodes
    }

    /// Kills nodes so that none sees the end of another.
    fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|it| self.cluster.pause(*it).unwrap());
        nodes.iter().for_each(|it| self.cluster.kill(*it).unwrap());
    }

    /// Kills all nodes, and makes their next start look like the first after a reboot.
    fn lose_power(&mut self) {
        self.kill(&[0, 1, 2]);
        for node in 0..3 {
            fs::write(self.cluster.data_dir(node).join("running"), "another-boot").unwrap();
        }
    }

    fn assert_no_alarm(&self, node: usize) {
        let metrics = retry("the metrics", || self.cluster.http(node, "/metrics")).unwrap();
        let faults = metrics.lines();
        let faults: Vec<_> = faults
            .filter(|it| it.starts_with("dlog_recent_disk_faults{"))
            .collect();
        let are_zero = faults.iter().all(|it| it.ends_with(" 0"));
        assert!(!faults.is_empty() && are_zero, "{faults:?}");
        assert!(metrics.contains("\ndlog_recovery_cut_partitions 0\n"));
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
    flip_bit_at(&path, position);
}

fn flip_bit_at(path: &Path, position: u64) {
    let flipped = fs::read(path).unwrap()[position as usize] ^ 1;
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[flipped], position).unwrap();
}

#[test]
fn a_damaged_leader_loses_nothing_whichever_node_starts_late() {
    let mut site = Site::start(IMMEDIATE_ELECTION);
    // The next test leaves out the third node.
    for late in 0..2 {
        let mut nodes = site.fill("--replicas 3");
        site.kill(&nodes);
        let damaged = nodes[0];
        flip_bit(&site.log_dir(damaged), &value(5));
        let late = nodes.remove(late);
        site.launch(&nodes);
        site.assert_serves(RECORDS);
        site.launch(&[late]);
        site.until_repaired(damaged);
        site.cluster.until_whole().unwrap();
        site.run(&format!("topic delete {TOPIC}"));
    }
}

#[test]
fn a_leader_that_lost_records_in_a_crash_gets_them_back_while_a_third_node_stays_down() {
    let mut site = Site::start(IMMEDIATE_ELECTION);
    let nodes = site.fill("--replicas 3");
    site.kill(&nodes);
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&nodes[..2]);
    site.assert_serves(RECORDS);
    site.until_repaired(nodes[0]);
    let report = "recovery removed offsets 5 to 11 from orders-0";
    site.until_status(report);
    wait_for("the problem in the console", || {
        let overview = site.cluster.http(nodes[1], "/api/v1/overview").ok()?;
        (overview.contains(r#""kind":"storage_faults""#) && overview.contains(report)).then_some(())
    })
    .unwrap();
}

#[test]
fn a_quorum_elects_the_sound_replica_after_the_wait_for_a_third_node() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "1000")]);
    let nodes = site.fill("--replicas 3");
    site.lose_power();
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&nodes[..2]);
    site.assert_serves(RECORDS);
    site.until_repaired(nodes[0]);
}

#[test]
fn a_power_loss_needs_no_operator_and_raises_no_alarm_although_one_node_never_returns() {
    let mut site = Site::start(IMMEDIATE_ELECTION);
    let nodes = site.fill("--replicas 3");
    site.lose_power();
    site.launch(&nodes[1..]);
    site.assert_serves(RECORDS);
    retry("a write", || site.cluster.operator().produce(TOPIC, "new")).unwrap();
    nodes[1..].iter().for_each(|it| site.assert_no_alarm(*it));
}

#[test]
fn a_start_that_fails_after_a_power_loss_does_not_turn_unsynced_writes_into_an_alarm() {
    let mut site = Site::start(&[]);
    let nodes = site.fill("--replicas 3");
    site.lose_power();
    // A disk may write later batches before an earlier one.
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&nodes[1..]);
    // The node reads this file after its registration, and before it recovers the logs.
    let list = site.cluster.data_dir(nodes[0]).join("flushed-partitions");
    let content = fs::read(&list).unwrap();
    fs::remove_file(&list).unwrap();
    fs::create_dir(&list).unwrap();
    let error = site.cluster.refused(nodes[0]).unwrap();
    assert!(error.contains("read the list of partitions"), "{error}");
    fs::remove_dir(&list).unwrap();
    fs::write(&list, content).unwrap();
    site.launch(&nodes[..1]);
    site.until_repaired(nodes[0]);
    site.assert_no_alarm(nodes[0]);
}

#[test]
fn a_topic_without_flushes_waits_for_all_replicas_after_a_crash() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "600000")]);
    let nodes = site.fill("--replicas 3 --config dlog.flush=os");
    site.kill(&nodes);
    for node in &nodes[..2] {
        flip_bit(&site.log_dir(*node), &value(5));
    }
    site.launch(&nodes[..2]);
    site.until_status("to compare logs after a crash");
    site.launch(&nodes[2..]);
    nodes.iter().for_each(|node| site.until_repaired(*node));
    site.cluster.until_whole().unwrap();
    site.assert_serves(RECORDS);
}

#[test]
fn a_sole_replica_reports_the_offsets_that_it_has_lost() {
    let mut site = Site::start(&[]);
    let nodes = site.fill("--replicas 1");
    site.kill(&nodes);
    flip_bit(&site.log_dir(nodes[0]), &value(5));
    site.launch(&nodes);
    site.until_status("recovery removed offsets 5 to 11 from orders-0");
    site.until_status("No other replica exists");
    site.assert_serves(5);
}

#[test]
fn a_compacted_follower_is_copied_again_although_the_isr_is_at_its_minimum() {
    let site = Site::start(&[
        ("dlog.scrub.interval.ms", "1"),
        ("log.cleaner.backoff.ms", "100"),
    ]);
    let settings = [
        "min.insync.replicas=2",
        "cleanup.policy=compact",
        "segment.ms=1",
        "min.cleanable.dirty.ratio=0",
    ];
    let follower = site.fill(&format!(
        "--replicas 2 --config {}",
        settings.join(" --config ")
    ))[1];
    for record in ["key:obsolete", "key:current", "last:record"] {
        site.cluster
            .operator()
            .produce(&format!("{TOPIC} -k :"), record)
            .unwrap();
    }
    let dir = site.log_dir(follower);
    wait_for("compaction", || {
        find(&dir, "log", "obsolete").is_none().then_some(())
    })
    .unwrap();
    wait_for("the full copy", || {
        let has_begun = site
            .cluster
            .log(follower)
            .ok()?
            .contains("a damaged replica is deleted");
        // A running compaction can replace the damaged file.
        if !has_begun && let Some((path, position)) = find(&dir, "log", &value(5)) {
            flip_bit_at(&path, position);
        }
        has_begun.then_some(())
    })
    .unwrap();
    site.until_repaired(follower);
}

#[test]
fn verify_replaces_a_leader_that_differs_from_the_majority() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "0")]);
    let leader = site.fill("--replicas 3")[0];
    // With a matching checksum, only the comparison of the replicas can find the change.
    let (path, position) = find(&site.log_dir(leader), "log", &value(0)).unwrap();
    flip_bit_at(&path, position);
    let bytes = fs::read(&path).unwrap();
    let batch_end = 12 + u32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
    let checksum = crc32c::crc32c(&bytes[21..batch_end]);
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&checksum.to_be_bytes(), 17).unwrap();
    site.cluster
        .operator()
        .command("cluster verify")
        .output()
        .unwrap();
    site.until_logged(leader, "a damaged replica is deleted");
    site.run("cluster verify");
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
fn a_tiered_replica_that_is_damaged_again_during_its_repair_ends_up_whole() {
    let store = tempfile::tempdir().unwrap();
    let mut site = Site::start(&[
        ("dlog.remote.url", store.path().to_str().unwrap()),
        ("dlog.scrub.interval.ms", "1"),
    ]);
    let nodes = site.fill("--replicas 3 --config segment.ms=1 --config remote.storage.enable=true");
    // The repair cannot finish without the other replicas.
    site.kill(&nodes[1..]);
    flip_bit(&site.log_dir(nodes[0]), &value(2));
    site.until_logged(nodes[0], "within offsets 2 to 2");
    flip_bit(&site.log_dir(nodes[0]), &value(9));
    site.launch(&nodes[1..]);
    site.until_repaired(nodes[0]);
    site.cluster.until_whole().unwrap();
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
fn a_new_replica_does_not_copy_a_damaged_leader_epoch() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "0")]);
    let leader = site.fill("--replicas 2")[0];
    let segment = |node| find(&site.log_dir(node), "log", &value(0)).unwrap().0;
    flip_bit_at(&segment(leader), EPOCH_POSITION);
    site.run(&format!("topic alter {TOPIC} --replicas 3"));
    (0..3).for_each(|node| site.until_repaired(node));
    for node in 0..3 {
        assert_eq!(fs::read(segment(node)).unwrap()[EPOCH_POSITION as usize], 0);
    }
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
    let report = "NOT REPAIRED on node 1: damage was found in orders-0 within offsets 2 to 2";
    site.until_status(report);

    site.run("config set dlog.scrub.interval.ms=0");
    site.kill(&[0]);
    site.launch(&[0]);
    site.cluster.until_ready().unwrap();
    site.until_status(report);
}

#[test]
fn a_leader_that_lost_its_first_segment_and_the_record_of_it_is_copied_again() {
    let mut site = Site::start(&[]);
    for file in ["manifest", "checkpoint"] {
        let nodes = site.fill("--replicas 3 --config segment.ms=1");
        site.kill(&nodes);
        let dir = site.log_dir(nodes[0]);
        fs::remove_file(find(&dir, "log", &value(0)).unwrap().0).unwrap();
        fs::remove_file(dir.join(file)).unwrap();
        site.launch(&nodes);
        site.until_repaired(nodes[0]);
        site.cluster.until_whole().unwrap();
        site.assert_serves(RECORDS);
        site.until_status("damaged_log");
        site.run(&format!("topic delete {TOPIC}"));
    }
}

#[test]
fn a_leader_that_lost_all_traces_of_offloading_does_not_delete_the_offloaded_records() {
    let store = tempfile::tempdir().unwrap();
    let url = [("dlog.remote.url", store.path().to_str().unwrap())];
    let mut site = Site::start(&[&url[..], &tiered::QUICK].concat());
    let nodes = site.fill("--replicas 3");
    tiered::offload(&site.cluster.operator(), TOPIC);
    let dir = site.log_dir(nodes[0]);
    let until_marked = || {
        wait_for("the marker", || {
            dir.join("offloaded").exists().then_some(())
        })
        .unwrap();
    };
    until_marked();
    site.kill(&nodes);
    fs::remove_file(dir.join("offloaded")).unwrap();
    flip_bit_at(&dir.join("checkpoint"), 30);
    site.launch(&nodes);
    site.until_status("damaged_log");
    until_marked();
    site.cluster.until_whole().unwrap();
    site.assert_serves(RECORDS);
}

#[test]
fn salvage_lets_a_replica_without_a_checkpoint_lead_when_its_peer_never_returns() {
    let mut site = Site::start(&[("dlog.election.wait.ms", "500")]);
    let nodes = site.fill("--replicas 2");
    site.kill(&[0, 1, 2]);
    let dir = site.log_dir(nodes[0]);
    fs::remove_file(dir.join("checkpoint")).unwrap();
    site.launch(&Vec::from_iter((0..3).filter(|it| *it != nodes[1])));
    site.until_status("segments of this replica may be missing");
    site.kill(&nodes[..1]);
    let salvage = |flags: &[&str]| {
        let mut command = Command::new(binary().unwrap());
        command.args(["log", "salvage", "--skip"]).args(flags);
        let output = command.arg(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let notes = salvage(&[]);
    assert!(notes.contains("--accept-data-loss"), "{notes}");
    site.launch(&nodes[..1]);
    site.until_status("segments of this replica may be missing");
    site.kill(&nodes[..1]);
    salvage(&["--accept-data-loss"]);
    site.launch(&nodes[..1]);
    site.assert_serves(RECORDS);
}

#[test]
fn a_directory_that_is_deleted_under_a_running_node_is_copied_again() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "1")]);
    let leader = site.fill("--replicas 3 --config segment.ms=1")[0];
    let trash = tempfile::tempdir().unwrap();
    fs::rename(site.log_dir(leader), trash.path().join("log")).unwrap();
    site.until_repaired(leader);
    site.assert_serves(RECORDS);
}

#[test]
fn a_write_that_finds_the_directory_missing_starts_the_repair_without_the_scrubber() {
    let site = Site::start(&[("dlog.scrub.interval.ms", "0")]);
    let follower = site.fill("--replicas 3 --config segment.ms=1")[1];
    let trash = tempfile::tempdir().unwrap();
    fs::rename(site.log_dir(follower), trash.path().join("log")).unwrap();
    retry("a write", || site.cluster.operator().produce(TOPIC, "new")).unwrap();
    site.until_repaired(follower);
}
