//! Everyday uses of the commands, as users type them.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, binary, on_one_port};
use serde_json::json;

fn started() -> (tempfile::TempDir, Server, Cli) {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    (folder, server, cli)
}

#[test]
fn topics_are_created_together_listed_and_cut() {
    let (_folder, _server, cli) = started();
    let created = cli
        .run(&[
            "topic",
            "create",
            "a",
            "b",
            "-p",
            "2",
            "--config",
            "retention.ms=7d",
        ])
        .unwrap();
    assert_eq!(created, "created topic a\ncreated topic b\n");
    let described = cli.run(&["topic", "describe", "b"]).unwrap();
    assert!(
        described.contains("retention.ms = 604800000"),
        "{described}"
    );
    assert_eq!(cli.run(&["ls"]).unwrap(), "a\nb\n");

    cli.run_with(&["produce", "a", "-p", "0"], b"1\n2\n3\n4\n")
        .unwrap();
    let sizes = cli.json(&["topic", "ls", "--sizes", "--json"]).unwrap();
    assert!(sizes[0]["bytes"].as_u64().unwrap() > 0, "{sizes:?}");
    assert_eq!(sizes[0]["bytes"], sizes[0]["bytes_of_replicas"]);

    let cut = ["topic", "delete-records", "a:0", "--before", "-1"];
    assert_eq!(cli.run(&cut).unwrap(), "a-0  begins at 0 -> 3\n");
    assert_eq!(cli.records_of("a").unwrap(), 4, "it was only shown");
    cli.run(&[&cut[..], &["--execute"]].concat()).unwrap();
    let left = cli.run(&["consume", "a", "--from", "beginning"]).unwrap();
    assert_eq!(left, "4\n");
}

#[test]
fn settings_of_running_brokers_are_changed() {
    let (_folder, _server, cli) = started();
    cli.run(&["config", "set", "log.retention.ms=3d"]).unwrap();
    let shown = cli.run(&["config", "show"]).unwrap();
    assert!(shown.contains("log.retention.ms = 259200000"), "{shown}");
    let of_one = cli.run(&["config", "show", "--broker", "1"]).unwrap();
    assert!(of_one.contains("log.retention.ms = 259200000"), "{of_one}");
    cli.run(&["config", "reset", "log.retention.ms"]).unwrap();
    let shown = cli.run(&["config", "show"]).unwrap();
    assert!(!shown.contains("log.retention.ms"), "{shown}");
}

#[test]
fn the_lag_of_all_groups_is_listed() {
    let (_folder, _server, cli) = started();
    cli.run_with(&["produce", "t"], b"1\n2\n3\n").unwrap();
    for (group, offset) in [("fast", "3"), ("slow", "1")] {
        let reset = [
            "group",
            "reset-offsets",
            group,
            "--topic",
            "t:0",
            "--execute",
        ];
        cli.run(&[&reset[..], &["--to-offset", offset]].concat())
            .unwrap();
    }
    let listed = cli.json(&["group", "ls", "--lag", "--json"]).unwrap();
    let lags: Vec<_> = listed
        .iter()
        .map(|group| (&group["group"], &group["lag"]))
        .collect();
    assert_eq!(
        lags,
        [(&json!("fast"), &json!(0)), (&json!("slow"), &json!(2))]
    );
}

/// Records are found by the time that they have, however it is written.
#[test]
fn times_are_taken_as_people_write_them() {
    let (_folder, _server, cli) = started();
    let at = |time: &str, value: &[u8]| {
        cli.run_with(&["produce", "t", "--timestamp", time], value)
            .unwrap();
    };
    at("2026-01-01", b"old\n");
    at("-2h", b"older\n");
    at("-10m", b"new\n");
    for (from, expected) in [
        ("2026-01-01T00:00:01Z", "older\nnew\n"),
        ("-1h", "new\n"),
        ("@0", "old\nolder\nnew\n"),
    ] {
        assert_eq!(
            cli.run(&["consume", "t", "--from", from]).unwrap(),
            expected,
            "{from}"
        );
    }
}

/// The lines in any order: partitions and topics are read side by side.
fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn several_topics_are_read_by_name_pattern_key_and_time() {
    let (_folder, _server, cli) = started();
    for (topic, time, lines) in [
        ("orders-a", "-3h", "k:1\nj:2\n"),
        ("orders-b", "-2h", "k:3\n"),
        ("orders-b", "-1h", "k:4\n"),
        ("other", "-1h", "k:5\n"),
    ] {
        let produce = ["produce", topic, "-k", ":", "--timestamp", time];
        cli.run_with(&produce, lines.as_bytes()).unwrap();
    }
    let consume = |args: &[&str]| cli.run(&[&["consume"][..], args].concat()).unwrap();
    let beginning = ["--from", "beginning"];
    let named = consume(&[&["orders-a", "other"][..], &beginning].concat());
    assert_eq!(sorted(&named), ["1", "2", "5"]);
    let matched = consume(&[&["--regex", "orders-.*"][..], &beginning].concat());
    assert_eq!(sorted(&matched), ["1", "2", "3", "4"]);
    let of_key = consume(&[&["-r", "or.*", "--key", "k"][..], &beginning].concat());
    assert_eq!(sorted(&of_key), ["1", "3", "4"]);
    let between = consume(&["-r", ".*", "--from", "-150m", "--until", "-90m"]);
    assert_eq!(sorted(&between), ["3"]);
    // As kcat has it.
    assert_eq!(consume(&["-t", "other", "-o", "beginning"]), "5\n");
}

#[test]
fn a_time_range_includes_the_records_that_follow_a_later_timestamp() {
    let (_folder, _server, cli) = started();
    for time in ["-2h", "-1m", "-3h", "-9h"] {
        let produce = ["produce", "t", "--timestamp", time];
        cli.run_with(&produce, time.as_bytes()).unwrap();
    }
    let range = ["consume", "t", "--from", "-4h", "--until", "-1h"];
    assert_eq!(cli.run(&range).unwrap(), "-2h\n-3h\n");
}

#[test]
fn a_member_of_a_group_goes_on_where_the_group_is() {
    let (_folder, _server, cli) = started();
    cli.run_with(&["produce", "t"], b"1\n2\n3\n").unwrap();
    let consume = |count: &str| {
        let args = [
            "consume",
            "t",
            "-g",
            "readers",
            "--from",
            "beginning",
            "-n",
            count,
        ];
        cli.run(&args).unwrap()
    };
    assert_eq!(consume("2"), "1\n2\n");
    assert_eq!(consume("1"), "3\n");
    let listed = cli.json(&["group", "ls", "--lag", "--json"]).unwrap();
    assert_eq!(listed[0]["lag"], 0, "{listed:?}");
}

/// Each goes out in a batch of its own, which is never full.
#[test]
fn records_that_come_slowly_reach_all_partitions() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "slow", "-p", "3"]).unwrap();
    let lines = format!("{}\n", "x".repeat(200)).repeat(40);
    let slowly = "produce slow --rate 200 --batch-bytes 1000";
    let slowly: Vec<&str> = slowly.split(' ').collect();
    cli.run_with(&slowly, lines.as_bytes()).unwrap();
    let described = cli.json(&["topic", "describe", "slow", "--json"]).unwrap();
    for partition in described[0]["partitions"].as_array().unwrap() {
        assert_ne!(partition["next_offset"], 0, "{described:?}");
    }
}

/// The first member ends before it has printed anything of most partitions.
#[test]
fn a_group_skips_nothing_when_a_member_ends_early() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "q", "-p", "3"]).unwrap();
    for partition in ["0", "1", "2"] {
        let produce = ["produce", "q", "-p", partition];
        cli.run_with(&produce, b"a\nb\nc\nd\n").unwrap();
    }
    let some = ["consume", "q", "-g", "w", "--from", "beginning", "-n", "3"];
    let some = cli.run(&some).unwrap();
    let rest = cli.run(&["consume", "q", "-g", "w", "-n", "9"]).unwrap();
    let count = some.lines().count() + rest.lines().count();
    assert_eq!(count, 12, "{some}{rest}");
}

#[test]
fn records_are_deleted_in_partitions_that_have_fewer_too() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "q", "-p", "2"]).unwrap();
    for (partition, lines) in [("0", &b"a\nb\nc\nd\n"[..]), ("1", b"a\n")] {
        cli.run_with(&["produce", "q", "-p", partition], lines)
            .unwrap();
    }
    let delete = ["topic", "delete-records", "q", "--before", "3", "--execute"];
    let deleted = cli.run(&delete).unwrap();
    assert_eq!(deleted, "q-0  begins at 0 -> 3\nq-1  begins at 0 -> 1\n");
}

#[test]
fn consume_with_follow_reads_new_partitions() {
    let (_folder, _server, cli) = started();
    cli.run_with(&["produce", "t"], b"1\n").unwrap();
    let args = ["consume", "t", "--from", "beginning", "--follow", "-n", "2"];
    let consuming = cli.command(&args).unwrap().spawn().unwrap();
    cli.run(&["topic", "alter", "t", "--partitions", "3"])
        .unwrap();
    cli.run_with(&["produce", "t", "-p", "2"], b"2\n").unwrap();
    let output = consuming.wait_with_output().unwrap();
    assert_eq!(output.stdout, b"1\n2\n", "{output:?}");
}

/// The end marker of a transaction has an offset, but does not count as a record.
#[test]
fn the_last_records_are_counted_and_not_their_offsets() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "t"]).unwrap();
    let load = ["bench", "transactions", "t", "--seconds", "1s"];
    cli.run(&[&load[..], &["--commit-ms", "10"]].concat())
        .unwrap();
    let lines = |args: &[&str]| {
        // The markers of the last transaction may still be on their way.
        let consume = ["consume", "t", "--uncommitted", "--template", "%o\\n"];
        let read = cli.run(&[&consume[..], args].concat());
        read.unwrap().lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let all = lines(&["--from", "beginning"]);
    assert!(all.len() > 50, "{}", all.len());
    for count in [1, 7, 50] {
        let last = lines(&["--from", &format!("-{count}")]);
        assert_eq!(last, all[all.len() - count..]);
    }
    let delete = [
        "topic",
        "delete-records",
        "t",
        "--before",
        "-3",
        "--execute",
    ];
    cli.run(&delete).unwrap();
    assert_eq!(lines(&["--from", "beginning"]), all[all.len() - 3..]);
    // As Unix ms, this number is a time; as an offset, no partition has reached it.
    let far = ["consume", "t", "--from", "1700000000000", "--until", "now"];
    let refused = cli.output(&far).unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("@1700000000000"), "{said}");
}

#[test]
fn deletion_by_time_names_partitions_that_a_future_timestamp_holds() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "t", "-p", "2"]).unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let future = format!("@{}", now.as_millis() + 1_800_000);
    for (partition, time) in [("0", &*future), ("0", "-2h"), ("1", "-2h")] {
        let produce = ["produce", "t", "-p", partition];
        let time = format!("--timestamp={time}");
        cli.run_with(&[&produce[..], &[&*time]].concat(), b"1\n")
            .unwrap();
    }
    let delete = ["topic", "delete-records", "t", "--before", "-1s"];
    let shown = cli.output(&[&delete[..], &["--execute"]].concat()).unwrap();
    let said = String::from_utf8_lossy(&shown.stderr);
    assert!(said.contains("t-0: the record at offset 0"), "{said}");
    assert!(!said.contains("t-1"), "{said}");
    let lines = String::from_utf8_lossy(&shown.stdout);
    assert!(lines.contains("t-1  begins at 0 -> 1"), "{lines}");
    let shown = cli.json(&[&delete[..], &["--json"]].concat()).unwrap();
    let held: Vec<_> = shown
        .iter()
        .map(|one| &one["future_timestamp_at"])
        .collect();
    assert_eq!(held, [&json!(0), &json!(null)]);
}

#[test]
fn consume_with_follow_waits_for_a_broker_that_is_not_up_yet() {
    let folder = tempfile::tempdir().unwrap();
    let options = on_one_port(folder.path()).unwrap();
    let first = options.start().unwrap();
    let cli = Cli::new(first.kafka);
    cli.run_with(&["produce", "t"], b"1\n").unwrap();
    first.stop().unwrap();
    let args = ["consume", "t", "--from", "beginning", "--follow", "-n", "1"];
    let mut consuming = cli.command(&args).unwrap().spawn().unwrap();
    let mut said = BufReader::new(consuming.stderr.take().unwrap()).lines();
    let said = said.next().unwrap().unwrap();
    assert!(said.contains("trying again"), "{said}");
    let _server = options.start().unwrap();
    assert_eq!(consuming.wait_with_output().unwrap().stdout, b"1\n");
}

#[test]
fn the_habits_of_other_programs_work_or_get_a_hint() {
    let (_folder, server, _cli) = started();
    let address = server.kafka.to_string();
    let dlog = |args: &[&str]| Command::new(binary().unwrap()).args(args).output().unwrap();
    let made = dlog(&["topic", "create", "t", "--bootstrap-server", &address]);
    assert!(made.status.success(), "{made:?}");
    for (args, hint) in [
        (
            &["topic", "--create", "--topic", "t"][..],
            "dlog topic create",
        ),
        (&["topic", "create", "--topic", "t"], "without a flag"),
        (
            &["topic", "create", "t", "--replication-factor", "1"],
            "--replicas",
        ),
    ] {
        let refused = dlog(args);
        let text = String::from_utf8(refused.stderr).unwrap();
        assert_eq!(refused.status.code(), Some(2));
        assert!(text.contains(hint), "{args:?}: {text}");
    }
}

#[test]
fn doctor_names_problems_and_fixes() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let run = |more: &[&str]| {
        let args = [&["doctor", "--json", "--data-dir", &data][..], more].concat();
        let output = Command::new(binary().unwrap()).args(args).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let text = run(&[
        "--log-flush",
        "os",
        "--peer",
        "127.0.0.1:0",
        "--join",
        "127.0.0.1:1",
    ]);
    let found = dlog_system_tests::command::json_lines(&text).unwrap();
    let level = |check: &str| {
        found
            .iter()
            .find(|it| it["check"] == check)
            .map(|it| &it["level"])
    };
    assert_eq!(level("settings"), Some(&json!("ok")), "{text}");
    assert_eq!(level("durability"), Some(&json!("warning")), "{text}");
    assert_eq!(level("peer"), Some(&json!("warning")), "{text}");
    assert!(
        level("flushes").is_some() && level("open files").is_some(),
        "{text}"
    );
}

#[test]
fn a_change_is_written_only_at_the_expected_offset() {
    let (folder, _server, cli) = started();
    let file = folder.path().join("change");
    std::fs::write(&file, "opened\npaid\n").unwrap();
    let produce = |options: &[&str]| {
        let words = [
            &["produce", "t", file.to_str().unwrap(), "--expect-offset"],
            options,
        ]
        .concat();
        let output = cli.output(&words).unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (
            output.status.code().unwrap(),
            String::from_utf8(printed).unwrap(),
        )
    };
    let fails = |options: &[&str], code, part| {
        let (found, printed) = produce(options);
        assert!(
            found == code && printed.contains(part),
            "{found}: {printed}"
        );
    };
    assert_eq!(produce(&["0"]).0, 3);
    cli.run(&["topic", "create", "t", "-p", "2"]).unwrap();
    fails(
        &["0"],
        1,
        "run dlog topic alter t --config dlog.append.condition=optional",
    );
    cli.run(&[
        "topic",
        "alter",
        "t",
        "--config",
        "dlog.append.condition=optional",
    ])
    .unwrap();
    fails(&["0"], 1, "name the partition");
    fails(&["0", "-p", "1", "--acks", "1"], 1, "needs --acks all");
    assert_eq!(produce(&["0", "-p", "1", "-z", "zstd"]), (0, String::new()));
    fails(&["0", "-p", "1"], 6, "the log ends at 2, not at 0");
    fails(&["5", "-p", "1", "--json"], 6, r#""log_end":2"#);
    assert_eq!(produce(&["2", "-p", "1"]).0, 0);
    let all = cli.run(&["consume", "t", "--from", "beginning"]).unwrap();
    assert_eq!(all, "opened\npaid\n".repeat(2));
}
