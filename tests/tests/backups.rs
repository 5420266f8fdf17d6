//! The commands for copies, backups and recoveries, with a folder as the store.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::Command;

use dlog_system_tests::command::Cli;
use dlog_system_tests::mount::Mount;
use dlog_system_tests::server::{ServerOptions, binary};

use crate::lost_copies::{Site, until_restored};

/// Runs a command that must fail with this code and name this cause.
fn refused(cli: Cli, args: &[&str], code: i32, cause: &str) {
    let output = cli.output(args).unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && text.contains(cause),
        "{args:?}: {}: {text}",
        output.status
    );
}

#[test]
fn a_topic_and_a_cluster_come_back_from_a_folder() {
    let dir = tempfile::tempdir().unwrap();
    let [store, old, new, other] =
        ["store", "old", "new", "other"].map(|name| dir.path().join(name).display().to_string());
    let server = ServerOptions::new(&old)
        .set("dlog.remote.url", &store)
        .start()
        .unwrap();
    let cli = Cli::new(server.kafka);
    assert!(
        cli.run(&["remote", "check"])
            .unwrap()
            .contains("the same disk")
    );
    cli.run_with(&["produce", "t"], b"one\ntwo\n").unwrap();
    cli.run(&["backup", "create", "b"]).unwrap();
    assert!(
        cli.run(&["backup", "list", "--url", &store])
            .unwrap()
            .contains("manual")
    );
    assert!(
        cli.run(&["backup", "verify", "b"])
            .unwrap()
            .contains("all are intact")
    );
    refused(cli, &["backup", "verify", "c"], 3, "has no backup c");
    refused(cli, &["backup", "create", "../b"], 2, "is not valid");
    refused(cli, &["topic", "restore", "t"], 4, "--as NAME");
    cli.run(&["topic", "delete", "t"]).unwrap();
    cli.run(&["topic", "restore", "t"]).unwrap();
    assert_eq!(
        cli.run(&["consume", "t", "--from", "beginning"]).unwrap(),
        "one\ntwo\n"
    );

    refused(
        cli,
        &["recover", &store, "--data-dir", &new],
        1,
        "may be alive",
    );
    refused(
        cli,
        &["recover", &other, "--data-dir", &new],
        3,
        "has no cluster",
    );
    refused(
        cli,
        &["recover", "bucket", "--data-dir", &new],
        2,
        "not an object storage URL",
    );
    drop(server);
    refused(
        cli,
        &["recover", &store, "--data-dir", &old],
        1,
        "needs an empty data directory",
    );
    let args = [
        "recover",
        &store,
        "--backup",
        "b",
        "--old-cluster-is-gone",
        "--data-dir",
    ];
    refused(cli, &[&args[..], &[&new]].concat(), 1, "add --yes");
    let recovery = ServerOptions::of(binary().unwrap(), &new)
        .set("http", "off")
        .recovering(&[&store, "--backup", "b", "--old-cluster-is-gone"])
        .args(["--yes", "--keep-records"]);
    for _ in 0..2 {
        recovery.start().unwrap().kill().unwrap();
    }
    refused(
        cli,
        &[&args[..], &[&other, "--yes"]].concat(),
        1,
        "--cluster",
    );

    let server = ServerOptions::new(&new).start().unwrap();
    let cli = until_restored(&server);
    assert!(
        cli.run(&["topic", "describe", "t"])
            .unwrap()
            .contains("retention.ms")
    );
    cli.run_with(&["produce", "t"], b"three\n").unwrap();
    assert_eq!(
        cli.run(&["consume", "t", "--from", "beginning"]).unwrap(),
        "one\ntwo\nthree\n"
    );
}

#[test]
fn a_system_without_certificate_authorities_begins_tls_with_a_store() {
    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 22;
    let (store, empty) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let options = format!("endpoint=https://{}", store.local_addr().unwrap());
    let mut check = Command::new(binary().unwrap());
    check
        .args([
            "remote",
            "check",
            "--url",
            "s3://copies",
            "--options",
            &options,
        ])
        .env_clear()
        .envs([
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
        ])
        .env("SSL_CERT_DIR", empty.path());
    let first_byte = std::thread::spawn(move || {
        let mut byte = [0];
        store.accept().unwrap().0.read_exact(&mut byte).unwrap();
        byte[0]
    });
    let output = check.output().unwrap();
    assert!(first_byte.is_finished(), "no connection came: {output:?}");
    assert_eq!(first_byte.join().unwrap(), HANDSHAKE);
}

#[test]
fn a_cluster_is_recovered_from_a_store_that_refuses_writes() {
    let Some(mount) = Mount::new("a read-only store", "16m").unwrap() else {
        return;
    };
    let mut site = Site::with(Some(&mount.path), &[]);
    site.write("t", 0..50);
    site.cli.run(&["backup", "create", "b"]).unwrap();
    site.write("t", 50..100);
    site.kill();
    mount.remount("ro").unwrap();
    let elsewhere = site.dir.path().join("elsewhere");
    let unsure =
        ServerOptions::new(site.dir.path().join("unsure")).recovering(&[&site.store, "--yes"]);
    let (_, refusal) = unsure.refused().unwrap();
    assert!(refusal.contains("add --old-cluster-is-gone"), "{refusal}");

    for (folder, flags, count) in [
        ("newest", &["--yes"][..], 100),
        ("backup", &["--yes", "--backup", "b"], 50),
    ] {
        let options = site
            .recovery(folder, flags)
            .set("dlog.remote.url", elsewhere.display());
        let new = options.start().unwrap();
        assert!(new.log().unwrap().contains("are NOT stopped"));
        let cli = until_restored(&new);
        cli.run_with(&["produce", "t"], b"new\n").unwrap();
        let records = cli
            .json(&["consume", "t", "--from", "beginning", "--json"])
            .unwrap();
        assert_eq!(records.len(), count + 1);
        assert!(records[count]["offset"].as_i64() >= Some(1_000_000_050));
        cli.run(&["backup", "create", "whole"]).unwrap();
    }
}

#[test]
fn the_plan_names_the_groups_that_look_like_kafka_streams() {
    let site = Site::new();
    for topic in [
        "words",
        "word-count-totals-changelog",
        "idle-joins-repartition",
    ] {
        site.cli.run_with(&["produce", topic], b"one\n").unwrap();
    }
    for group in ["word-count", "billing"] {
        let consume = [
            "consume",
            "words",
            "--from",
            "beginning",
            "--count",
            "1",
            "--group",
            group,
        ];
        site.cli.run(&consume).unwrap();
    }
    site.cli.run(&["backup", "create", "b"]).unwrap();
    let plan = site.plan(&["--backup", "b"]);
    for line in [
        "delete their state.dir",
        "group word-count looks",
        "topic idle-joins-repartition may",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
    assert!(
        !plan.contains("billing") && !plan.contains("totals"),
        "{plan}"
    );
}

#[test]
fn a_restore_does_not_guess_between_deleted_topics_of_one_name() {
    let dir = tempfile::tempdir().unwrap();
    let [store, data] = ["store", "data"].map(|name| dir.path().join(name).display().to_string());
    let options = ServerOptions::new(&data).set("dlog.remote.url", &store);
    let server = options.set("dlog.remote.tail.ms", "100").start().unwrap();
    let cli = Cli::new(server.kafka);
    for (backup, records) in [("first", "one\ntwo\n"), ("second", "new\n")] {
        cli.run_with(&["produce", "t"], records.as_bytes()).unwrap();
        cli.run(&["backup", "create", backup]).unwrap();
        cli.run(&["topic", "delete", "t"]).unwrap();
    }
    for choice in [&[][..], &["--deleted"], &["--until", "-1s"]] {
        refused(
            cli,
            &[&["topic", "restore", "t"], choice].concat(),
            1,
            "2 deleted topics",
        );
    }
    let listed = cli
        .run(&["topic", "restore", "t", "--list", "--json"])
        .unwrap();
    let listed: Vec<serde_json::Value> = listed.lines().map(|it| it.parse().unwrap()).collect();
    assert!(listed[0]["size_bytes"].as_u64() > listed[1]["size_bytes"].as_u64());
    let id = listed[0]["id"].as_str().unwrap();
    assert!(
        cli.run(&["topic", "restore", "--list"])
            .unwrap()
            .contains(id)
    );
    refused(cli, &["topic", "restore", "other", "--id", id], 3, "--list");
    refused(cli, &["topic", "restore", "other"], 3, "`dlog recover`");
    let none = cli
        .output(&["topic", "restore", "other", "--list"])
        .unwrap();
    assert!(String::from_utf8_lossy(&none.stderr).contains("no deleted topic named other"));
    cli.run(&["topic", "restore", "t", "--id", id]).unwrap();
    assert_eq!(
        cli.run(&["consume", "t", "--from", "beginning"]).unwrap(),
        "one\ntwo\n"
    );
}
