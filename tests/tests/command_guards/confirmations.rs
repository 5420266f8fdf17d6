//! Questions before a change that is probably a mistake. Only a terminal gets them.

use dlog_system_tests::command::Cli;

use super::{expect, feed, run, started};

const QUESTION: &str = "[y/N]";

/// Checks that a line asks after printing `text`, and that the answer "n" stops it.
fn decline(cli: &Cli, line: &str, text: &str) {
    let (code, output) = cli.on_terminal(line, "n").unwrap();
    let has_asked = output.contains(QUESTION) && output.contains(text);
    assert!(code == 1 && has_asked, "{line}: {code}, {output}");
}

fn passes_without_question(cli: &Cli, line: &str) {
    let (code, output) = cli.on_terminal(line, "n").unwrap();
    assert!(code == 0 && !output.contains(QUESTION), "{line}: {output}");
}

#[test]
fn a_reset_reports_that_it_creates_a_group() {
    let (_dir, _server, cli) = started();
    run(&cli, "topic create t");
    let reset = |group| format!("group reset-offsets {group} --topic t --to-latest --execute");
    expect(&cli, &reset("billing"), 0, "group billing does not exist");
    passes_without_question(&cli, &reset("billing"));

    let hint = "(did you mean billing?)";
    expect(
        &cli,
        "group reset-offsets biling --topic t --to-latest",
        0,
        hint,
    );
    expect(
        &cli,
        "group reset-offsets biling --all-topics --to-latest",
        1,
        hint,
    );
    decline(&cli, &reset("biling"), hint);
    assert_eq!(run(&cli, "group list").lines().count(), 1);
    assert_eq!(cli.on_terminal(&reset("biling"), "y").unwrap().0, 0);
    passes_without_question(&cli, &reset("shipping --yes"));
    assert_eq!(run(&cli, "group list").lines().count(), 3);
}

#[test]
fn a_retention_that_deletes_records_now_needs_confirmation() {
    let (_dir, _server, cli) = started();
    run(&cli, "topic create inherits");
    run(&cli, "topic create forever -c retention.ms=-1");
    run(&cli, "topic create compacted -c cleanup.policy=compact");
    for (topic, age) in [("inherits", "2h"), ("forever", "30d"), ("compacted", "30d")] {
        feed(
            &cli,
            &format!("produce {topic} -k : --timestamp -{age}"),
            "a:1\nb:2\n",
        );
    }
    for (line, text) in [
        (
            "topic alter inherits -c retention.ms=7",
            "up to 2 records older than 7ms",
        ),
        (
            "topic alter inherits -c retention.bytes=1",
            "the limit is 1 B",
        ),
        (
            "topic alter forever --reset retention.ms",
            "forever would lose",
        ),
        (
            "topic alter compacted -c cleanup.policy=delete",
            "compacted would lose",
        ),
        (
            "topic alter compacted --reset cleanup.policy",
            "compacted would lose",
        ),
        ("config set log.retention.ms=1h", "inherits would lose"),
        (
            "config set --broker 1 log.retention.bytes=1",
            "forever would lose",
        ),
    ] {
        decline(&cli, line, text);
    }
    for line in [
        "topic alter inherits -c retention.ms=3h -c retention.bytes=1GB",
        "topic alter compacted -c retention.ms=7",
        // Each topic now has its own value.
        "config set log.retention.ms=1h",
        "topic alter forever --reset retention.ms --yes",
    ] {
        passes_without_question(&cli, line);
    }
    run(&cli, "config set log.retention.ms=-1");
    run(&cli, "topic create old");
    feed(&cli, "produce old --timestamp -30d", "a\n");
    decline(&cli, "config reset log.retention.ms", "old would lose");
    assert_eq!(cli.records_of("inherits").unwrap(), 2);
    assert_eq!(
        cli.outcome("topic alter inherits -c retention.ms=7")
            .unwrap(),
        (0, String::new())
    );
}
