//! Runs a few seeds, and checks that a seed can be repeated. To run more seeds: `cargo xtask sim --minutes 10`.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;

use dlog_sim::{Feature, Features};

/// Seeds for one, three, four and five machines that CI runs at the default length.
const DEFAULT_LENGTH_SEEDS: [u64; 4] = [32715, 53304, 139731, 959];

fn simulation() -> Command {
    Command::new(env!("CARGO_BIN_EXE_dlog-sim"))
}

fn is_repeated(nodes: &str, further: &[&str]) {
    is_repeated_for("5", nodes, further);
}

/// Runs a seed twice, and compares every byte on the network and the whole history.
fn is_repeated_for(work: &str, nodes: &str, further: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let run = |name: &str| {
        let file = |kind: &str| folder.path().join(format!("{name}.{kind}"));
        let (history, trace) = (file("history"), file("trace"));
        let mut command = simulation();
        command.args(["--seed", "7", "--nodes", nodes, "--work", work, "--history"]);
        command
            .arg(&history)
            .arg("--trace")
            .arg(&trace)
            .args(further);
        assert!(command.status().unwrap().success());
        let read = |path: &Path| std::fs::read_to_string(path).unwrap();
        (read(&history), read(&trace))
    };
    let (first, second) = (run("first"), run("second"));
    assert!(first.1.lines().count() > 1_000, "too few network events");
    let differs = first.1.lines().zip(second.1.lines()).find(|(a, b)| a != b);
    assert_eq!(differs, None, "the network traffic differs");
    assert!(first == second, "the histories differ");
}

/// Runs seeds, and expects no failure. A failure is printed with its seed and the command to repeat it. Without a first seed, the
/// seeds are new each time.
fn find_nothing(nodes: &str, first: Option<&str>, seeds: &str) {
    let mut command = simulation();
    command.args(["--plain", "--nodes", nodes, "--work", "6", "--seeds", seeds]);
    if let Some(first) = first {
        command.args(["--seed", first]);
    }
    assert!(command.status().unwrap().success());
}

fn survives_lost_disks(seed: &str, nodes: &str, work: &str) {
    let mut command = simulation();
    command.args(["--seed", seed, "--nodes", nodes, "--work", work]);
    assert!(command.arg("--lost-disks").status().unwrap().success());
}

#[test]
fn the_fixed_seeds_draw_every_feature_in_a_cluster() {
    let [single, clusters @ ..] = DEFAULT_LENGTH_SEEDS.map(Features::draw);
    // Clusters get their accidents in `no_accident_loses_offloaded_records`.
    assert!(single.has(Feature::Accidents));
    for feature in Feature::all().filter(|it| *it != Feature::Accidents) {
        assert!(
            clusters.iter().any(|it| it.has(feature)),
            "no cluster has {feature}"
        );
    }
    let cycles_power = |it: &Features| !it.has(Feature::Secure) && !it.has(Feature::Copies);
    assert!(clusters.iter().any(cycles_power));
}

#[test]
fn an_empty_search_is_refused() {
    for options in ["--seeds=0", "--minutes=0"] {
        let output = simulation().arg(options).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{options}");
    }
}

fn passes(seed: u64, nodes: u8) {
    let options = [format!("--seed={seed}"), format!("--nodes={nodes}")];
    assert!(simulation().args(options).status().unwrap().success());
}

#[test]
fn default_length_run_of_one_node() {
    passes(DEFAULT_LENGTH_SEEDS[0], 1);
}

#[test]
fn default_length_run_of_three_nodes() {
    passes(DEFAULT_LENGTH_SEEDS[1], 3);
}

#[test]
fn default_length_run_of_four_nodes() {
    passes(DEFAULT_LENGTH_SEEDS[2], 4);
}

#[test]
fn default_length_run_of_five_nodes() {
    passes(DEFAULT_LENGTH_SEEDS[3], 5);
}

/// Accidents take long, and have their own test.
#[test]
fn the_same_seed_gives_the_same_run_with_all_features_together() {
    let features = Features::from_iter(Feature::all());
    is_repeated_for(
        "1",
        "3",
        &[&format!("--with={features}"), "--without=accidents"],
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    is_repeated("1", &["--plain"]);
}

#[test]
fn the_same_seed_gives_the_same_run_of_a_cluster() {
    is_repeated("3", &["--plain"]);
}

#[test]
fn the_same_seed_gives_the_same_run_with_logins_acls_and_quotas() {
    is_repeated("3", &["--secure"]);
}

#[test]
fn the_same_seed_gives_the_same_loss_of_all_disks_and_recovery() {
    is_repeated("3", &["--lost-disks"]);
}

#[test]
fn the_same_seed_gives_the_same_move_from_another_cluster() {
    is_repeated("3", &["--mirror"]);
}

#[test]
fn the_same_seed_gives_the_same_run_with_tiered_topics() {
    is_repeated("3", &["--tiered"]);
}

#[test]
fn the_same_seed_gives_the_same_run_with_queues() {
    is_repeated("3", &["--queues"]);
}

#[test]
fn the_same_seed_gives_the_same_run_with_sick_nodes() {
    let without = "--without=groups,share-groups,conditions,compaction,recreation";
    is_repeated("3", &["--plain", "--with=sick-nodes", without]);
}

#[test]
fn the_same_seed_gives_the_same_changes_of_topics() {
    let features = [
        "--with=tiering,compaction,transactions,groups,retention,growth,restore,lookups",
        "--without=mirror,recovery,accidents,secure",
    ];
    is_repeated("1", &features);
}

/// Such runs find erased values that return from the store, and releases that disagree with the markers of their transactions.
#[test]
fn topics_that_change_between_compaction_and_tiering_lose_nothing() {
    for transactions in ["--with=transactions", "--without=transactions"] {
        let mut command = simulation();
        command.args([
            "--seed=104",
            "--seeds=2",
            "--nodes=1",
            "--work=3",
            transactions,
        ]);
        command.arg("--with=changes,compaction,tiering");
        command.arg("--without=mirror,recovery,accidents,restore,recreation,groups,share-groups,conditions,secure,delete-records,quorum");
        assert!(command.status().unwrap().success());
    }
}

/// Four seeds in a row have all accidents.
#[test]
fn no_accident_loses_offloaded_records() {
    for (nodes, seeds) in [("1", "4"), ("3", "1")] {
        let mut command = simulation();
        command.args([
            "--tiered", "--work", "2", "--seed", "4", "--nodes", nodes, "--seeds", seeds,
        ]);
        assert!(command.status().unwrap().success());
    }
}

#[test]
fn the_store_does_not_claim_the_uncopied_records_of_a_moved_partition() {
    let mut command = simulation();
    command.args(["--seed", "5", "--nodes", "3", "--work", "1"]);
    command.args(["--plain", "--with", "copies"]);
    assert!(command.status().unwrap().success());
}

#[test]
fn a_single_server_is_recovered_after_the_loss_of_its_disk() {
    survives_lost_disks("21", "1", "7");
}

#[test]
fn an_expired_backup_without_its_segments_is_no_damage() {
    survives_lost_disks("196", "4", "5");
}

#[test]
fn a_backup_that_expired_after_the_last_tail_is_no_damage() {
    let mut command = simulation();
    command.args(["--seed=70200753", "--nodes=4", "--without=quorum"]);
    assert!(command.status().unwrap().success());
}

#[test]
fn a_partition_whose_first_flush_has_failed_opens_again() {
    survives_lost_disks("1194", "4", "5");
}

#[test]
fn a_partition_without_a_leader_counts_for_the_time_until_which_copies_are_complete() {
    survives_lost_disks("27121523", "1", "3");
}

#[test]
fn a_follower_that_begins_to_lead_still_has_its_last_tail() {
    survives_lost_disks("27120893", "3", "3");
}

#[test]
fn a_topic_that_is_created_during_a_quick_restart_gets_all_replicas() {
    let mut command = simulation();
    command.args(["--seed", "27131100", "--nodes", "3", "--work", "3"]);
    assert!(command.arg("--plain").status().unwrap().success());
}

#[test]
fn a_queue_goes_on_after_a_recovery_that_has_lost_its_state() {
    let mut command = simulation();
    command.args(["--seed", "54100004", "--nodes", "3", "--work", "4"]);
    command.args(["--with=queues", "--without=quorum"]);
    assert!(command.status().unwrap().success());
}

#[test]
fn a_few_seeds_find_nothing() {
    find_nothing("1", Some("1"), "3");
}

#[test]
fn a_few_seeds_of_clusters_find_nothing() {
    find_nothing("3", Some("1"), "4");
}

#[test]
fn a_few_seeds_with_machines_that_join_and_leave_find_nothing() {
    find_nothing("4", Some("1"), "2");
}

#[test]
fn new_seeds_find_nothing() {
    find_nothing("3", None, "4");
    find_nothing("4", None, "2");
}

#[test]
fn a_cluster_survives_a_faulty_disk() {
    let options =
        "--seed=1 --seeds=2 --nodes=3 --work=1 --queues --without=queues --with=faulty-disks";
    assert!(
        simulation()
            .args(options.split(' '))
            .status()
            .unwrap()
            .success()
    );
}

/// The task that had repaired a replica reported its old failure again, just before the leader became unreachable.
#[test]
fn a_repaired_replica_stays_in_the_isr() {
    assert!(
        simulation()
            .args(["--seed=68400022", "--without=quorum"])
            .status()
            .unwrap()
            .success()
    );
}
