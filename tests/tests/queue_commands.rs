//! The commands for queues: `dlog consume --share-group`, `dlog group config`, and the offsets of share groups.

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::Server;
use serde_json::json;
use tempfile::TempDir;

/// A server whose topic `jobs` has the values 0 to 9 in one batch.
fn with_jobs() -> (TempDir, Server, Cli) {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    let lines: String = (0..10).map(|value| format!("{value}\n")).collect();
    cli.run_with(&["produce", "jobs"], lines.as_bytes())
        .unwrap();
    (folder, server, cli)
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Reads as a member of `workers`. Returns the value and the delivery count of each record.
fn work(cli: &Cli, options: &str) -> String {
    let command = format!("consume jobs --share-group workers --template %v/%d, {options}");
    cli.run(&words(&command)).unwrap()
}

fn error_of(cli: &Cli, command: &str) -> String {
    let output = cli.output(&words(command)).unwrap();
    assert!(!output.status.success(), "{command}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_member_uses_only_the_delivery_attempts_of_the_records_that_it_prints() {
    let (_folder, _server, cli) = with_jobs();
    assert_eq!(work(&cli, "--from beginning -n 2"), "0/1,1/1,");
    assert_eq!(work(&cli, "-n 2 --acknowledge release"), "2/1,3/1,");
    assert_eq!(work(&cli, "-n 1 --acknowledge reject"), "2/2,");
    assert_eq!(work(&cli, "--from beginning -n 3"), "3/2,4/1,5/1,");
    let group = &cli.json(&words("group describe workers --json")).unwrap()[0];
    assert_eq!((&group["members"], &group["lag"]), (&json!([]), &json!(4)));

    let reset = "group reset-offsets workers --all-topics --to-offset 1 --execute";
    assert!(cli.run(&words(reset)).unwrap().ends_with(" -> 1\n"));
    let record = cli.json(&words("consume jobs --share-group workers -n 1 --json"));
    let record = &record.unwrap()[0];
    assert_eq!(record["value"], "1");
    assert_eq!(record["delivery_count"], 1);
}

#[test]
fn options_that_a_share_group_cannot_follow_name_the_way_out() {
    let (_folder, _server, cli) = with_jobs();
    for (option, way_out) in [
        ("--key k", "without --share-group"),
        ("--partitions 0", "without --share-group"),
        ("--until -1h", "without --share-group"),
        ("--regex", "name the topics"),
        ("--committed", "dlog group config g --set share.isolation"),
    ] {
        let error = error_of(&cli, &format!("consume jobs --share-group g {option}"));
        assert!(error.contains(way_out), "{error}");
    }
    let error = error_of(&cli, "consume jobs --acknowledge reject");
    assert!(error.contains("--share-group"), "{error}");
    let reset = "group reset-offsets billing --topic jobs --to-earliest --execute";
    cli.run(&words(reset)).unwrap();
    let error = error_of(&cli, "consume jobs --share-group billing");
    assert!(error.contains("not a share group"), "{error}");
}

#[test]
fn the_settings_of_a_group_change_before_it_exists() {
    let (_folder, _server, cli) = with_jobs();
    let run = |options: &str| cli.run(&words(&format!("group config workers{options}")));
    run(" --set share.auto.offset.reset=earliest --set share.record.lock.duration.ms=20s").unwrap();
    assert_eq!(
        run("").unwrap(),
        "group workers\n  share.auto.offset.reset = earliest\n  share.record.lock.duration.ms = 20000\n"
    );
    assert_eq!(work(&cli, "-n 1"), "0/1,");
    run(" --reset share.record.lock.duration.ms").unwrap();
    let shown = cli.json(&words("group config workers --json")).unwrap();
    let configs = json!({"share.auto.offset.reset": "earliest"});
    assert_eq!(shown, [json!({"group": "workers", "configs": configs})]);
    let all = run(" --all").unwrap();
    assert!(
        all.contains("share.record.lock.duration.ms = 30000"),
        "{all}"
    );
    let error = error_of(&cli, "group config workers --reset share.auto.ofset.reset");
    assert!(error.contains("mean share.auto.offset.reset?"), "{error}");
    let error = error_of(&cli, "group config workers --set share.isolation.level=x");
    assert!(error.contains("read_committed"), "{error}");
}
