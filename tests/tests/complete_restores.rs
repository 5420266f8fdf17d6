//! A backup or restore that exits with 0 contains all records, and retention does not undo it.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::{Output, Stdio};

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::ServerOptions;
use dlog_system_tests::wait_for;

use crate::lost_copies::{Site, files_in, until_restored};

/// With the default interval, the last records of a test are not uploaded in time by chance.
const DEFAULT_TAILS: (&str, &str) = ("dlog.remote.tail.ms", "10000");

fn run(cli: Cli, command: &str) -> String {
    cli.run(&command.split(' ').collect::<Vec<_>>()).unwrap()
}

fn produce(cli: Cli, topic: &str, numbers: Range<u32>) {
    let lines: String = numbers.map(|number| format!("{number}\n")).collect();
    let words = ["produce", topic, "--partition", "0"];
    cli.run_with(&words, lines.as_bytes()).unwrap();
}

fn consume(cli: Cli, topic: &str) -> Vec<u32> {
    let text = run(cli, &format!("consume {topic} --from beginning"));
    text.lines().map(|line| line.parse().unwrap()).collect()
}

fn assert_fails(output: &Output, cause: &str) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && text.contains(cause),
        "{output:?}"
    );
}

#[test]
fn a_backup_just_after_uploads_are_enabled_contains_all_records() {
    let site = Site::with(None, &[DEFAULT_TAILS]);
    run(site.cli, "topic create t --config dlog.remote.copy=false");
    produce(site.cli, "t", 0..100);
    run(site.cli, "backup create without");
    run(site.cli, "topic alter t --config dlog.remote.copy=true");
    run(site.cli, "backup create b");
    run(site.cli, "topic restore t --backup b --as again");
    assert_eq!(consume(site.cli, "again"), Vec::from_iter(0..100));
}

#[test]
fn a_topic_that_the_broker_default_leaves_out_is_not_restored_as_empty() {
    let site = Site::with(None, &[("dlog.remote.copy.default", "false")]);
    produce(site.cli, "t", 0..100);
    run(site.cli, "backup create b");
    let restore = ["topic", "restore", "t", "--backup", "b", "--as", "again"];
    let refusal = site.cli.run(&restore).unwrap_err().to_string();
    assert!(refusal.contains("dlog.remote.copy=false"), "{refusal}");
    let plan = site.plan(&["--backup", "b"]);
    assert!(
        plan.contains("t, which has dlog.remote.copy=false"),
        "{plan}"
    );
}

#[test]
fn a_restore_has_the_last_writes_and_none_of_the_deleted_records() {
    let site = Site::with(None, &[DEFAULT_TAILS]);
    run(site.cli, "topic create t --partitions 2");
    produce(site.cli, "t", 0..100);
    run(site.cli, "backup create b");
    produce(site.cli, "t", 100..200);
    run(site.cli, "topic delete-records t:0 --before 30 --execute");
    run(site.cli, "topic restore t --as existing");
    assert_eq!(consume(site.cli, "existing"), Vec::from_iter(30..200));

    produce(site.cli, "t", 200..300);
    run(site.cli, "topic delete-records t:0 --before 50 --execute");
    run(site.cli, "topic delete t");
    // A client that is still running creates the topic again.
    run(site.cli, "topic create t");
    run(site.cli, "topic delete t");
    run(site.cli, "topic restore t");
    assert_eq!(consume(site.cli, "t"), Vec::from_iter(50..300));
}

#[test]
fn retention_is_suspended_after_a_restore_and_after_a_recovery() {
    const OFTEN: (&str, &str) = ("log.retention.check.interval.ms", "20");
    // The expiry of a later record proves that retention has run.
    let until_retention_has_run = |cli: Cli, topic: &str| {
        run(
            cli,
            &format!("topic create {topic} --config retention.ms=1"),
        );
        produce(cli, topic, 0..1);
        wait_for("retention", || consume(cli, topic).is_empty().then_some(())).unwrap();
    };
    let mut site = Site::with(None, &[OFTEN]);
    produce(site.cli, "t", 0..100);
    run(site.cli, "backup create b");
    let restore = "topic restore t --backup b --as again --config retention.ms=1";
    let restored = run(site.cli, restore);
    until_retention_has_run(site.cli, "first");
    assert_eq!(consume(site.cli, "again").len(), 100);
    assert!(restored.contains("is suspended until 20"), "{restored}");
    run(site.cli, "backup create later");
    site.kill();

    let recovery = site.recovery("new", &["--yes", "--backup", "later"]);
    let new = recovery.set(OFTEN.0, OFTEN.1).start().unwrap();
    let cli = until_restored(&new);
    until_retention_has_run(cli, "second");
    assert_eq!(consume(cli, "again").len(), 100);
    assert!(new.log().unwrap().contains("is suspended for 24h"));
    let status = cli.output(&["remote", "status"]).unwrap().stdout;
    assert!(String::from_utf8_lossy(&status).contains("retention by age is suspended"));
    run(cli, "config set dlog.remote.restore.retention.pause.ms=0");
    wait_for("the end", || consume(cli, "again").is_empty().then_some(())).unwrap();
}

#[test]
fn the_list_of_backups_follows_a_shorter_deletion_delay() {
    let mut site = Site::new();
    produce(site.cli, "t", 0..1);
    run(site.cli, "backup create b");
    site.kill();
    let start = |delay_ms: &str| {
        let options = ServerOptions::new(site.dir.path().join("old"));
        let options = options.set("dlog.remote.url", &site.store);
        let options = options.set("dlog.backup.interval.ms", 0);
        let options = options.set("dlog.remote.delete.delay.ms", delay_ms);
        options.start().unwrap()
    };
    let life_ms = |cli: Cli, place: &[&str]| {
        let listed = cli.json(&[&["backup", "list", "--json"], place].concat());
        let backup = listed.unwrap().pop()?;
        Some(backup["expires_ms"].as_i64()? - backup["created_ms"].as_i64()?)
    };
    let server = start("8000000");
    let cli = Cli::new(server.kafka);
    assert_eq!(life_ms(cli, &[]), Some(7_000_000));
    wait_for("a tail with the new delay", || {
        life_ms(cli, &["--url", &site.store]).filter(|ms| *ms == 7_000_000)
    })
    .unwrap();
    server.kill().unwrap();

    let server = start("1000");
    let cli = Cli::new(server.kafka);
    wait_for("the expiry", || life_ms(cli, &[]).is_none().then_some(())).unwrap();
}

/// A backup `b` of the topic `t`, whose segment has the right size and a wrong checksum.
fn with_damaged_backup() -> Site {
    let site = Site::new();
    produce(site.cli, "t", 0..100);
    run(site.cli, "backup create b");
    let files = files_in(Path::new(&site.store));
    let is_segment = |it: &&std::path::PathBuf| it.to_string_lossy().contains("/0/0000");
    let segment = files.iter().find(is_segment).unwrap();
    let mut bytes = fs::read(segment).unwrap();
    bytes[100] ^= 1;
    fs::write(segment, bytes).unwrap();
    site
}

const RESTORE: [&str; 7] = ["topic", "restore", "t", "--backup", "b", "--as", "again"];

#[test]
fn a_restore_whose_topic_is_deleted_meanwhile_exits_with_1() {
    let site = with_damaged_backup();
    let mut restore = site.cli.command(&RESTORE).unwrap();
    let restore = restore.stderr(Stdio::piped()).spawn().unwrap();
    wait_for("the restore to begin", || {
        site.cli.run(&["topic", "delete", "again"]).ok()
    })
    .unwrap();
    run(site.cli, "topic create again");
    assert_fails(&restore.wait_with_output().unwrap(), "was deleted");
}

#[test]
fn a_restore_that_may_skip_damage_exits_with_1() {
    let site = with_damaged_backup();
    run(site.cli, "config set dlog.remote.restore.skip.damaged=true");
    assert_fails(&site.cli.output(&RESTORE).unwrap(), "may be incomplete");
}
