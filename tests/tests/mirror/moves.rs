//! Cut-overs.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::process::{Guarded, must, signal};
use dlog_system_tests::produce::IdempotentProducer;
use dlog_system_tests::server::binary;
use rustix::process::Signal;

use super::*;

/// Writes with the next producer id of a node, from sequence number 0. Returns the offsets.
fn write_idempotently(node: &Node) -> Vec<i64> {
    let mut producer = IdempotentProducer::new(node.server.kafka, "orders", 0).unwrap();
    producer.write(2, || Some(node.server.kafka)).unwrap();
    producer.offsets
}

#[test]
fn records_settings_and_offsets_move_and_late_records_are_reported() {
    let source = Node::start_with(|it| it.set("log.retention.ms", 123_456_789));
    let target = Node::start();
    source.run("topic create orders later --partitions 2");
    assert_eq!(write_idempotently(&source), [0, 1]);
    transact(&source, "kept", true, Step::End);
    transact(&source, "aborted", false, Step::End);
    target.run(&create_from(&source));
    target.await_records("orders", &source.records("orders"));
    target.await_offset("kept", 1);
    assert!(target.run("topic describe orders").contains("123456789"));

    let error = target.try_produce("orders", "x").unwrap_err();
    assert!(format!("{error:#}").contains("mirror old"), "{error:#}");
    target.refused("topic alter orders --partitions 3", "mirror old");
    target.refused("topic alter orders --config retention.ms=1", "mirror old");
    for mode in ["", " --execute"] {
        let delete = format!("topic delete-records orders --before end{mode}");
        target.refused(&delete, "-0: the topic belongs to a mirror");
    }
    target.refused("mirror delete old", "still copies");

    // The mirror changes no offset that was committed here.
    target.commit("ahead", "orders", 4);
    source.commit("ahead", "orders", 2);
    source.commit("kept", "orders", 3);
    target.run("mirror cutover old --topics orders");
    assert_eq!(
        ["kept", "ahead"].map(|it| target.offset_of(it)),
        [Some(3), Some(4)]
    );
    assert_eq!(target.records("orders"), source.records("orders"));
    // This producer has the id and the sequence numbers of the first one at the source.
    assert_eq!(write_idempotently(&target), [6, 7]);
    assert!(target.try_produce("later", "x").is_err());

    source.produce("orders", "late");
    target.await_status("late: orders has received 1 offset");
    let late = || {
        target
            .server
            .metric(r#"dlog_mirror_late_records{mirror="old"}"#)
    };
    wait_for("the metric", || (late().ok()? == 1.0).then_some(())).unwrap();
    let log = target.server.log().unwrap();
    assert!(log.contains("began the cut-over of orders"), "{log}");
    target.run("topic delete later");
    target.run("mirror delete old");
    target.produce("orders", "new");
}

#[test]
fn a_lost_source_leaves_no_open_transaction_and_no_offset_is_given_twice() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create orders --partitions 2");
    transact(&source, "open", true, Step::Second);
    source.produce("orders", "behind");
    target.run(&create_from(&source));
    let count = || target.0.records_of("orders").ok();
    wait_for("the copy", || (count()? == 3).then_some(())).unwrap();
    assert!(target.records("orders").is_empty());
    source.server.kill().unwrap();

    target.refused("mirror cutover old --timeout 50", "--source-is-lost");
    target.run("mirror cutover old --source-is-lost --yes");
    let target = target.restarted(|| ());
    assert!(write_idempotently(&target)[0] > 1_000_000_000);
    let records = target.records("orders");
    assert_eq!(records.len(), 3, "{records:?}");
    assert!(
        records.iter().any(|it| it.ends_with("/1=behind")),
        "{records:?}"
    );
}

#[test]
fn a_cut_over_fails_while_the_source_has_writers() {
    let (source, target) = copied();
    let is_over = AtomicBool::new(false);
    let failed = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                source.produce("t", "more");
                std::thread::sleep(std::time::Duration::from_secs(1));
            }
        });
        let failed = target.try_run("mirror cutover old");
        is_over.store(true, Ordering::Relaxed);
        failed
    });
    let error = format!("{:#}", failed.unwrap_err());
    assert!(error.contains("stop its producers"), "{error}");
    target.await_records("t", &source.records("t"));
    assert!(target.try_produce("t", "x").is_err());
}

#[test]
fn a_move_survives_kills_of_the_source_of_leaders_of_the_controller_and_of_the_command() {
    let (mut source, dir) = (Node::start(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    cluster.until_whole().unwrap();
    source.run("topic create t --partitions 6");
    cluster.operator().run(&create_from(&source)).unwrap();
    for node in 0..3 {
        (0..6).for_each(|round| source.produce("t", &format!("a{node}{round} b c")));
        cluster.kill(node).unwrap();
        source = source.restarted(|| ());
        source.produce("t", "d e f");
        cluster.launch(node).unwrap();
        cluster.until_whole().unwrap();
    }
    let controller = cluster.controller().unwrap().unwrap();
    let target = Side::at(cluster.address((controller + 1) % 3));
    retry("the checks", || {
        target.try_run("mirror cutover old --dry-run")
    })
    .unwrap();
    let mut command = target
        .0
        .command(&["mirror", "cutover", "old"])
        .unwrap()
        .spawn()
        .unwrap();
    target.await_status("draining");
    command.kill().unwrap();
    command.wait().unwrap();
    cluster.kill(controller).unwrap();
    target.await_status("done");
    cluster.launch(controller).unwrap();
    cluster.until_whole().unwrap();
    assert_eq!(target.records("t"), source.records("t"));
    target.produce("t", "new");
    target.run("cluster verify");
}

#[test]
fn the_registry_reads_a_mirrored_topic_and_writes_it_after_the_cut_over() {
    let (source, target) = (Node::start(), Node::start());
    let register = |name: &str| {
        let file = source.folder.path().join(format!("{name}.avsc"));
        std::fs::write(
            &file,
            format!(r#"{{"type":"fixed","name":"{name}","size":1}}"#),
        )
        .unwrap();
        format!("schema register {name} {}", file.display())
    };
    source.run(&register("A"));
    target.run(&create_from(&source));
    source.run(&register("B"));
    assert!(
        retry("the schema", || target.try_run(&register("B")))
            .unwrap()
            .contains("id 2")
    );
    target.refused(&register("C"), "mirror old");
    target.run("mirror cutover old");
    assert!(target.run(&register("C")).contains("id 3"));
}

#[test]
fn a_dry_run_prints_commands_that_add_the_quotas_of_the_source() {
    let (source, target) = copied();
    source.run("quota set --any-user --client-id it's producer_byte_rate=1000");
    let commands = retry("the checks", || {
        target.try_run("mirror cutover old --dry-run")
    })
    .unwrap();
    assert!(commands.contains("\ndlog quota set"), "{commands}");
    let script = format!("dlog() {{ {:?} \"$@\"; }}\n{commands}", binary().unwrap());
    let mut shell = Command::new("bash");
    must(
        shell
            .args(["-ec", &script])
            .env("DLOG_BOOTSTRAP", target.server.kafka.to_string()),
    )
    .unwrap();
    assert_eq!(target.run("quota list"), source.run("quota list"));
    assert_eq!(target.run("mirror cutover old --dry-run"), "");
}

#[test]
fn a_dry_run_names_the_records_that_retention_may_delete() {
    let source = Node::start_with(|it| it.set("log.retention.check.interval.ms", 3_600_000));
    let target = Node::start();
    source.run("topic create t --partitions 1");
    source.produce("t", "a b c");
    target.run(&create_from(&source));
    target.await_records("t", &ABC);
    let checks = || target.try_run("mirror cutover old --dry-run --json");
    assert!(
        !retry("the checks", checks)
            .unwrap()
            .contains("its retention")
    );

    // Retention by size keeps the only segment at the source. The restart copies the setting at once.
    source.run("topic alter t --config retention.bytes=1");
    target.run("mirror restart t --yes");
    let is_named = || {
        checks()
            .ok()?
            .contains("offsets beyond its retention")
            .then_some(())
    };
    wait_for("the note", is_named).unwrap();
}

#[test]
fn no_topic_of_the_source_is_left_out_silently() {
    let (source, target) = copied();
    source.run("topic create new --partitions 1");
    source.produce("new", "n");
    // The command is refused until the mirror has the topic.
    let done = retry("the cut-over", || target.try_run("mirror cutover old"));
    assert_eq!(done.unwrap().trim(), "cut over 2 topics");
    assert_eq!(target.records("new"), ["0/0=n"]);
    source.run("topic create late");
    target.await_status("late is not mirrored: the source has created it after the last cut-over");
    let second = format!(
        "mirror create second --from {} --topics late",
        source.server.kafka
    );
    target.run(&second);
    let is_silent = || {
        (!target
            .try_run("mirror status old")
            .ok()?
            .contains("late is"))
        .then_some(())
    };
    wait_for("the old mirror to leave the topic alone", is_silent).unwrap();
}

#[test]
fn a_pause_ends_a_cut_over() {
    let (_source, target) = copied();
    std::thread::scope(|scope| {
        scope.spawn(|| target.refused("mirror cutover old", "the mirror was paused"));
        target.await_status("draining");
        target.run("mirror pause old");
    });
    target.await_status("copying");
}

#[test]
fn a_group_that_runs_here_is_named_and_keeps_its_offsets_when_it_restarts() {
    let (source, target) = copied();
    let consume = [
        "consume",
        "t",
        "--group",
        "g",
        "--from",
        "beginning",
        "--follow",
    ];
    let member = Guarded(target.0.command(&consume).unwrap().spawn().unwrap());
    target.await_offset("g", 3);
    source.commit("g", "t", 1);
    let await_note = |text| {
        let checks = || target.try_run("mirror cutover old --dry-run --json");
        wait_for(text, || checks().ok()?.contains(text).then_some(())).unwrap();
    };
    await_note("the group g has members here");
    signal(&member, Signal::TERM).unwrap();
    await_note("the group g is ahead here");
    target.run("mirror cutover old");
    assert_eq!(target.offset_of("g"), Some(3));
}

#[test]
fn a_recovery_from_before_the_cut_over_gives_no_offset_twice() {
    let (source, store) = (Node::start(), tempfile::tempdir().unwrap());
    let url = store.path().display().to_string();
    let lost = Node::start_with(|it| it.set("dlog.remote.url", &url));
    source.run("topic create orders --partitions 1");
    source.produce("orders", "a b c");
    lost.run(&create_from(&source));
    lost.await_records("orders", &ABC);
    lost.run("backup create before");
    source.server.kill().unwrap();
    lost.run("mirror cutover old --source-is-lost --yes");
    let given = write_idempotently(&lost);
    lost.server.kill().unwrap();

    let options = [&url, "--backup", "before", "--yes", "--old-cluster-is-gone"];
    let recovered = Node::start_with(|it| it.recovering(&options));
    recovered.await_records("orders", &ABC);
    recovered.run("mirror cutover old --source-is-lost --yes");
    assert!(write_idempotently(&recovered)[0] > given[1]);
}

#[test]
fn a_tiered_topic_keeps_its_last_segment_until_the_cut_over_without_being_overdue() {
    let (source, store) = (Node::start(), tempfile::tempdir().unwrap());
    let target = Node::with_store(&store);
    source.run("topic create t --partitions 1 --config segment.ms=1");
    target.run(&create_from(&source));
    for (count, value) in (1..).zip(["a", "b", "c"]) {
        source.produce("t", value);
        target.await_records("t", &ABC[..count]);
    }
    target.run("topic alter t --config remote.storage.enable=true --config local.retention.ms=1");
    let await_local_start = |offset: i64| {
        let text = format!("local start {offset} ");
        let described = || target.try_run("topic describe t").ok();
        wait_for(&text, || described().filter(|it| it.contains(&text))).unwrap();
    };
    await_local_start(2);
    let overdue = || target.server.metric("dlog_tiered_overdue_bytes").ok();
    wait_for("no overdue bytes", || overdue().filter(|it| *it < 1.0)).unwrap();

    target.run("mirror cutover old");
    target.run("topic alter t --config local.retention.ms=2");
    await_local_start(3);
    assert_eq!(target.records("t"), ABC);
}

#[test]
fn only_a_transaction_in_its_own_topics_delays_a_cut_over() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create orders t --partitions 2");
    for topic in ["orders", "t"] {
        source.commit("open", topic, 0);
    }
    transact(&source, "open", true, Step::Commit);
    target.run(&create_from(&source));
    target.run("mirror cutover old --topics t");
    assert_eq!(target.offset_of("open"), Some(0));
    target.await_checks(
        "",
        &[
            "orders has an open transaction at the source",
            "the group open delays the cut-over",
            "transactional ids are not copied",
        ],
    );
}

#[test]
fn a_topic_that_monitors_the_source_is_copied_only_by_its_name() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t __amazon_msk_canary --partitions 1");
    target.run(&create_from(&source));
    assert!(!target.run("topic list").contains("canary"));
    target.await_status("__amazon_msk_canary is not mirrored: it monitors the source");
    source.produce("t", "a");
    target.await_records("t", &ABC[..1]);
    source.produce("t", "b");
    target.await_checks("", &["t has recently received records at the source"]);

    target.run("mirror alter old --topics t,__amazon_msk_canary");
    retry("the topic", || {
        target.try_run("topic describe __amazon_msk_canary")
    })
    .unwrap();
    target.refused(
        "mirror cutover old --dry-run",
        "never stops getting records",
    );
}

#[test]
fn a_dead_broker_of_the_source_does_not_block_the_cut_over() {
    let (dir, target) = (tempfile::tempdir().unwrap(), Node::start());
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    cluster.until_whole().unwrap();
    let source = Side::at(cluster.address(0));
    source.run("topic create t --partitions 1");
    source.produce("t", "a b c");
    source.commit("g", "t", 2);
    target.run(&format!("mirror create old --from {}", cluster.address(0)));
    cluster.kill(2).unwrap();
    target.await_checks(
        "",
        &[
            "t lacks a replica at the source",
            "t has 3 replicas at the source, and 1 here",
        ],
    );
    retry("the cut-over", || target.try_run("mirror cutover old")).unwrap();
    assert_eq!(target.records("t"), ABC);
    assert_eq!(target.offset_of("g"), Some(2));
}

/// The steps of "Failover and failback" in docs/MIGRATION.md.
#[test]
fn a_failback_keeps_the_offsets_of_the_standby() {
    let (first, standby) = copied();
    standby.run("mirror cutover old --source-is-lost --yes");
    first.produce("t", "stranded");
    standby.produce("t", "d e");
    standby.commit("g", "t", 1_000_000_004);
    standby.run("mirror delete old");
    first.run("topic delete t");
    first.run(&create_from(&standby));
    first.run("mirror cutover old");
    assert_eq!(first.records("t"), standby.records("t"));
    assert_eq!(first.offset_of("g"), Some(1_000_000_004));
    first.produce("t", "f");
}
