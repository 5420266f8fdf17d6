//! Data folders that return to an earlier state, because a backup was restored.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::process::must;
use dlog_system_tests::server::binary;
use dlog_system_tests::wait_for;

const NODES: usize = 3;
/// Has a replica on each node.
const SHARED: &str = "shared";
/// Each partition has one replica.
const ALONE: &str = "alone";

fn copy(from: &Path, to: &Path) {
    must(Command::new("cp").arg("-a").args([from, to])).unwrap();
}

/// Copies the folder of a node. The node is suspended meanwhile, as with an atomic snapshot of the file system.
fn back_up(cluster: &mut Cluster, node: usize, to: &Path) -> PathBuf {
    let backup = to.join(format!("backup-{node}"));
    cluster.pause(node).unwrap();
    copy(cluster.data_dir(node), &backup);
    cluster.resume(node).unwrap();
    backup
}

/// Puts a backup in the place of the folder of a node that is down.
fn restore(cluster: &Cluster, node: usize, backup: &Path) {
    std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    copy(backup, cluster.data_dir(node));
    std::fs::remove_dir_all(backup).unwrap();
}

/// Writes so many records, which are acknowledged when this returns.
fn produce(cluster: &Cluster, topic: &str, count: usize) {
    let mut producing = cluster.command(&["produce", topic]);
    producing.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut producing = producing.spawn().unwrap();
    let lines: String = (0..count).map(|number| format!("{number}\n")).collect();
    let mut input = producing.stdin.take().unwrap();
    std::io::Write::write_all(&mut input, lines.as_bytes()).unwrap();
    drop(input);
    assert!(producing.wait().unwrap().success());
}

/// How often a node has detected that its folder was an older copy.
fn found_outdated(cluster: &Cluster, node: usize) -> usize {
    cluster
        .log(node)
        .unwrap()
        .matches("folder_outdated")
        .count()
}

/// Number of records that a consumer gets.
fn consumed(cluster: &Cluster, topic: &str) -> usize {
    let words = ["consume", topic, "--from", "start"];
    must(&mut cluster.command(&words)).unwrap().lines().count()
}

/// The folder has forgotten votes, entries of Raft's log, and acknowledged records.
#[test]
fn a_node_with_its_own_older_backup_joins_again_and_keeps_its_logs() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    wait_for("a topic", || cluster.create_topic(SHARED, 6).ok()).unwrap();
    let alone = [
        "topic",
        "create",
        ALONE,
        "--partitions",
        "6",
        "--replicas",
        "1",
    ];
    must(&mut cluster.command(&alone)).unwrap();
    produce(&cluster, SHARED, 100);
    produce(&cluster, ALONE, 100);
    cluster.until_whole().unwrap();
    let controller = cluster.controller().unwrap().unwrap();
    let restored = (controller + 1) % NODES;
    for (is_same_run, found) in [(false, 1), (true, 2)] {
        let backup = back_up(&mut cluster, restored, dir.path());
        if !is_same_run {
            cluster.kill(restored).unwrap();
            cluster.launch(restored).unwrap();
        }
        cluster.until_whole().unwrap();
        produce(&cluster, SHARED, 100);
        let topic = format!("after-the-backup-{is_same_run}");
        cluster.create_topic(&topic, 1).unwrap();
        produce(&cluster, &topic, 10);
        cluster.kill(restored).unwrap();
        restore(&cluster, restored, &backup);
        cluster.launch(restored).unwrap();
        cluster.until_whole().unwrap();
        assert_eq!(found_outdated(&cluster, restored), found);
        assert_eq!(consumed(&cluster, &topic), 10);
    }
    assert_eq!(consumed(&cluster, SHARED), 300);
    // No other node had these records, so those of the backup are served.
    assert_eq!(consumed(&cluster, ALONE), 100);
    let verified = cluster.command(&["cluster", "verify"]).output().unwrap();
    assert!(verified.status.success(), "{verified:?}");
    // Its new id is that of an ordinary member.
    cluster.kill(restored).unwrap();
    cluster.launch(restored).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(found_outdated(&cluster, restored), 2);
    cluster.stop().unwrap();
}

/// Such a backup has the identity of a voter, but no list of the members that could be asked about it.
#[test]
fn a_backup_from_before_the_first_metadata_entry_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    cluster.until_whole().unwrap();
    let restored = (cluster.controller().unwrap().unwrap() + 1) % NODES;
    cluster.kill(restored).unwrap();
    let data = cluster.data_dir(restored);
    let line = std::fs::read_to_string(data.join("raft/voter")).unwrap();
    let known: serde_json::Value = serde_json::from_str(line.split_once(' ').unwrap().1).unwrap();
    let new = serde_json::json!({"v": 1, "voter": known["voter"], "log_begins": 0}).to_string();
    let voter = format!(
        "{:08x} {new}\n",
        dlog_storage::record::crc32c(new.as_bytes())
    );
    std::fs::remove_file(data.join("runs")).unwrap();
    std::fs::remove_dir_all(data.join("raft")).unwrap();
    std::fs::create_dir_all(data.join("raft/log")).unwrap();
    std::fs::write(data.join("raft/log/00000000000000000000.log"), "").unwrap();
    std::fs::write(data.join("raft/voter"), voter).unwrap();

    cluster.launch(restored).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(found_outdated(&cluster, restored), 1);
    cluster.stop().unwrap();
}

/// Such a backup names the identity under which the node has voted since, and none of those votes.
#[test]
fn a_backup_from_the_start_of_a_rejoin_does_not_regain_the_vote_of_that_rejoin() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    wait_for("a topic", || cluster.create_topic(SHARED, 3).ok()).unwrap();
    cluster.until_whole().unwrap();
    let node = (cluster.controller().unwrap().unwrap() + 1) % NODES;
    let identity_file = cluster.data_dir(node).join("meta.properties");
    let identity = || std::fs::read_to_string(&identity_file).unwrap();
    let backup = back_up(&mut cluster, node, dir.path());
    let rejoining = dir.path().join("rejoining");
    copy(&backup, &rejoining);
    let restart = |cluster: &mut Cluster, backup: Option<&Path>| {
        cluster.kill(node).unwrap();
        backup.inspect(|it| restore(cluster, node, it));
        cluster.launch(node).unwrap();
        cluster.until_whole().unwrap();
    };
    restart(&mut cluster, None);
    restart(&mut cluster, Some(&backup));
    let has_voted = identity();
    produce(&cluster, SHARED, 100);

    // The directory as it was while the node waited to be admitted.
    std::fs::write(rejoining.join("rejoin.properties"), &has_voted).unwrap();
    restart(&mut cluster, Some(&rejoining));
    assert_ne!(identity(), has_voted);
    assert_eq!(consumed(&cluster, SHARED), 100);
    cluster.stop().unwrap();
}

/// No other node can prove that this backup is outdated. It looks like a crash, so the logs are compared.
#[test]
fn a_backup_from_just_before_a_failure_of_all_nodes_loses_no_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    let topics = ["quorum", "all"];
    for topic in topics {
        let create = format!(
            "topic create {topic} --if-not-exists --partitions 1 --replicas 3 --config dlog.commit={topic}"
        );
        wait_for("a topic", || cluster.operator().run(&create).ok()).unwrap();
        let first = cluster.id(0).unwrap();
        let mut order = cluster.partitions(topic).unwrap()[0].replicas.clone();
        order.sort_by_key(|it| *it != first);
        let order = Vec::from_iter(order.iter().map(i32::to_string)).join(",");
        let prefer = format!("topic move {topic}:0 --to {order}");
        cluster.operator().run(&prefer).unwrap();
        wait_for("the leader", || {
            cluster.operator().run("cluster elect").ok()?;
            (cluster.partitions(topic).ok()?[0].leader == first).then_some(())
        })
        .unwrap();
        produce(&cluster, topic, 10);
    }
    let backup = back_up(&mut cluster, 0, dir.path());
    topics.iter().for_each(|it| produce(&cluster, it, 100));
    (0..NODES).for_each(|it| cluster.pause(it).unwrap());
    (0..NODES).for_each(|it| cluster.kill(it).unwrap());
    restore(&cluster, 0, &backup);
    (0..NODES).for_each(|it| cluster.launch(it).unwrap());
    cluster.until_whole().unwrap();
    assert_eq!(topics.map(|it| consumed(&cluster, it)), [110; 2]);
    cluster.stop().unwrap();
}

/// The copy is of the run in which the node died. Only that node could know that it wrote more after the copy, because the next
/// controller never had contact with it.
#[test]
fn a_copy_of_the_controllers_folder_from_its_last_run_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    wait_for("a topic", || cluster.create_topic(SHARED, 6).ok()).unwrap();
    produce(&cluster, SHARED, 100);
    cluster.until_whole().unwrap();
    let another = |cluster: &Cluster, than: usize| {
        wait_for("another controller", || {
            let controller = cluster.controller().ok()??;
            (controller != than).then_some(controller)
        })
        .unwrap()
    };
    let restored = cluster.controller().unwrap().unwrap();
    let backup = back_up(&mut cluster, restored, dir.path());
    cluster.pause(restored).unwrap();
    another(&cluster, restored);
    cluster.resume(restored).unwrap();
    let runs = |folder: &Path| std::fs::read(folder.join("runs")).unwrap();
    wait_for("a new run id", || {
        (runs(cluster.data_dir(restored)) != runs(&backup)).then_some(())
    })
    .unwrap();
    cluster.until_whole().unwrap();
    produce(&cluster, SHARED, 100);
    cluster.create_topic("after-the-backup", 1).unwrap();
    cluster.kill(restored).unwrap();
    // The next controller was elected without the dead node.
    let last = another(&cluster, restored);
    cluster.terminate(last).unwrap();
    cluster.launch(last).unwrap();
    cluster.until_others_lead().unwrap();
    restore(&cluster, restored, &backup);
    cluster.launch(restored).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(found_outdated(&cluster, restored), 1);
    assert_eq!(consumed(&cluster, SHARED), 200);
    cluster.stop().unwrap();
}

/// The metadata of each backup are of another moment. Nodes went on with different ones, and consumers missed records.
#[test]
fn a_cluster_restored_from_backups_of_different_times_goes_on_with_the_newest() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    wait_for("a topic", || cluster.create_topic(SHARED, 6).ok()).unwrap();
    let mut backups = Vec::new();
    for node in 0..NODES {
        cluster.terminate(node).unwrap();
        let backup = dir.path().join(format!("backup-{node}"));
        copy(cluster.data_dir(node), &backup);
        backups.push(backup);
        cluster.launch(node).unwrap();
        cluster.until_whole().unwrap();
        // The last backup has the records of the first two rounds.
        produce(&cluster, SHARED, 100);
        cluster.create_topic(&format!("round-{node}"), 1).unwrap();
    }
    for node in 0..NODES {
        cluster.kill(node).unwrap();
    }
    for (node, backup) in backups.iter().enumerate() {
        restore(&cluster, node, backup);
    }
    let newest = NODES - 1;
    // The first node finds out that its folder is outdated. The second one takes part in Raft, and waits for a controller.
    for node in 0..newest {
        cluster.launch(node).unwrap();
        wait_for("the node to wait", || {
            let log = cluster.log(node).ok()?;
            log.contains("\"level\":\"WARN\"").then_some(())
        })
        .unwrap();
    }
    let refusal = cluster.refused(newest).unwrap();
    wait_for("the name of the newest node", || {
        let log = cluster.log(0).ok()?;
        log.contains("node 3 has the newest metadata").then_some(())
    })
    .unwrap();
    assert!(!cluster.log(0).unwrap().contains("node 2 has the newest"));
    for node in 0..newest {
        wait_for("a note about the newest node", || {
            let note = cluster.data_dir(node).join("newer-metadata");
            note.exists().then_some(())
        })
        .unwrap();
        let wrong = back_up(&mut cluster, node, dir.path());
        let mut recover = Command::new(cluster.program());
        recover.args(["cluster", "recover", "--others-are-lost", "--data-dir"]);
        let refused = recover.arg(&wrong).output().unwrap();
        assert!(!refused.status.success());
        let reason = String::from_utf8_lossy(&refused.stderr);
        assert!(reason.contains("node 3 has newer metadata"), "{reason}");
        std::fs::remove_dir_all(&wrong).unwrap();
    }
    let folder = cluster.data_dir(newest).display().to_string();
    let command = format!("dlog cluster force-quorum --others-are-lost --data-dir {folder}");
    assert!(refusal.contains(&command), "{refusal}");
    let words = command.split(' ').skip(1);
    must(Command::new(cluster.program()).args(words)).unwrap();
    cluster.launch(newest).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(consumed(&cluster, SHARED), 200);
    assert_eq!(consumed(&cluster, "round-1"), 0);
    cluster.stop().unwrap();
}

/// All nodes stop, and one folder is replaced by an older copy. Another node lacks the last entries of the metadata, as is normal.
#[test]
fn a_full_restart_with_one_restored_node_works_in_any_order() {
    /// Time between the starts of two nodes, in which a node decides by the answers of those that run.
    const START_INTERVAL: Duration = Duration::from_secs(2);
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    wait_for("a topic", || cluster.create_topic(SHARED, 6).ok()).unwrap();
    let (behind, restored, newest) = (0, 1, 2);
    cluster.terminate(restored).unwrap();
    let mut saved = [PathBuf::new(), PathBuf::new(), PathBuf::new()];
    saved[restored] = dir.path().join("older");
    copy(cluster.data_dir(restored), &saved[restored]);
    cluster.launch(restored).unwrap();
    cluster.until_whole().unwrap();
    cluster.terminate(behind).unwrap();
    // Has two replicas, on the nodes that still run.
    cluster.create_topic("last", 1).unwrap();
    produce(&cluster, "last", 10);
    produce(&cluster, SHARED, 100);
    for number in 1..=5 {
        let setting = format!("retention.ms={}", 1_000_000_000 + number);
        let alter = ["topic", "alter", SHARED, "--config", &setting];
        must(&mut cluster.command(&alter)).unwrap();
    }
    cluster.kill(restored).unwrap();
    cluster.kill(newest).unwrap();
    for node in [behind, newest] {
        saved[node] = dir.path().join(format!("current-{node}"));
        copy(cluster.data_dir(node), &saved[node]);
    }
    let orders = [[1, 0, 2], [0, 1, 2], [1, 2, 0], [2, 1, 0]];
    for (order, found) in orders.into_iter().zip(1..) {
        for (node, folder) in saved.iter().enumerate() {
            cluster.kill(node).unwrap();
            std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
            copy(folder, cluster.data_dir(node));
        }
        for node in order {
            cluster.launch(node).unwrap();
            std::thread::sleep(START_INTERVAL);
        }
        cluster.until_whole().unwrap();
        assert_eq!(found_outdated(&cluster, restored), found, "{order:?}");
        assert_eq!(consumed(&cluster, SHARED), 100, "{order:?}");
        assert_eq!(consumed(&cluster, "last"), 10, "{order:?}");
        let described = must(&mut cluster.command(&["topic", "describe", SHARED])).unwrap();
        assert!(described.contains("1000000005"), "{order:?}: {described}");
    }
    cluster.stop().unwrap();
}

/// The data disk is not mounted at a start, and is back at the next one. The first start may end at any point.
#[test]
fn a_node_keeps_its_records_after_a_start_without_its_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), NODES, &[]).unwrap();
    let create = ["topic", "create", ALONE, "--partitions", "6"];
    let create = [&create[..], &["--replicas", "1"]].concat();
    must(&mut cluster.command(&create)).unwrap();
    produce(&cluster, ALONE, 100);
    let node = (cluster.controller().unwrap().unwrap() + 1) % NODES;
    let disk = dir.path().join("disk");
    for stopped_after_ms in [Some(50), Some(150), Some(300), Some(600), None] {
        cluster.terminate(node).unwrap();
        std::fs::rename(cluster.data_dir(node), &disk).unwrap();
        cluster.launch(node).unwrap();
        let starts = |cluster: &Cluster| {
            let log = cluster.log(node).ok()?;
            Some(log.matches("\"message\":\"listening\"").count())
        };
        let before = starts(&cluster).unwrap();
        match stopped_after_ms {
            Some(after_ms) => std::thread::sleep(Duration::from_millis(after_ms)),
            None => wait_for("the node to serve with an empty folder", || {
                (starts(&cluster)? > before).then_some(())
            })
            .unwrap(),
        }
        cluster.kill(node).unwrap();
        let _ = std::fs::remove_dir_all(cluster.data_dir(node));
        std::fs::rename(&disk, cluster.data_dir(node)).unwrap();
        cluster.launch(node).unwrap();
        cluster.until_whole().unwrap();
        assert_eq!(consumed(&cluster, ALONE), 100, "{stopped_after_ms:?}");
    }
    let log = cluster.log(node).unwrap();
    assert!(log.contains("records_may_be_missing"), "{log}");
    cluster.stop().unwrap();
}
