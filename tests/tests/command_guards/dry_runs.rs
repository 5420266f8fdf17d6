//! A dry run fails where the real run would, and the error names its one cause.

use dlog_system_tests::command::Cli;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::process::Guarded;
use dlog_system_tests::server::{ServerOptions, binary};
use dlog_system_tests::users::{self, ADMIN, PASSWORD};
use dlog_system_tests::wait_for;

use super::{expect, feed, run, started};

/// Checks that a line fails in the same way with and without `--execute`. Returns the error.
fn both_fail(cli: &Cli, line: &str, text: &str) -> String {
    let error = expect(cli, line, 1, text);
    assert_eq!(expect(cli, &format!("{line} --execute"), 1, text), error);
    error
}

#[test]
fn delete_records_names_the_rule_that_forbids_it() {
    let (_dir, _server, cli) = started();
    run(&cli, "topic create compacted -c cleanup.policy=compact");
    run(&cli, "topic create t -c dlog.deletion.protection=true");
    feed(&cli, "produce t", "a\n");
    run(
        &cli,
        "group reset-offsets g --topic t --to-latest --execute",
    );
    let causes = ["cleanup.policy", "internal", "protection", "mirror"];
    let mut error = String::new();
    for (topic, cause) in ["compacted", "__consumer_offsets:0", "t"]
        .iter()
        .zip(causes)
    {
        error = both_fail(
            &cli,
            &format!("topic delete-records {topic} --before end"),
            cause,
        );
        let named = causes.iter().filter(|it| error.contains(*it));
        assert_eq!(named.count(), 1, "{error}");
    }
    run(&cli, error.rsplit_once(": dlog ").unwrap().1.trim());
    assert_eq!(
        run(&cli, "topic delete-records t --before end"),
        "t-0  begins at 0 -> 1\n"
    );
    assert_eq!(cli.records_of("t").unwrap(), 1);
}

#[test]
fn a_reset_needs_an_empty_group_of_the_right_type() {
    let (_dir, _server, cli) = started();
    run(&cli, "topic create t");
    let reset = |group| format!("group reset-offsets {group} --topic t --to-latest");
    run(&cli, &reset("idle --execute"));
    both_fail(&cli, &reset("idle --share"), "idle is a classic group");
    for (flag, group) in [("--group", "readers"), ("--share-group", "workers")] {
        let mut member = cli.command(&["consume", "t", flag, group]).unwrap();
        let _member = Guarded(member.spawn().unwrap());
        let has_member = |it: &String| it.contains("members 1");
        wait_for("a member", || {
            cli.run(&["group", "describe", group])
                .ok()
                .filter(has_member)
        })
        .unwrap();
        both_fail(&cli, &reset(group), "has members");
    }
}

#[test]
fn an_adoption_needs_the_topic() {
    let (_dir, _server, cli) = started();
    for flag in ["--dry-run", "--yes"] {
        expect(
            &cli,
            &format!("schema adopt {flag}"),
            1,
            "no topic _schemas",
        );
    }
}

#[test]
fn a_dry_run_needs_the_permissions_of_the_real_run() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data"));
    let server = users::with_logins(options, dir.path())
        .unwrap()
        .start()
        .unwrap();
    users::create(server.kafka, ["ann"]).unwrap();
    let [admin, ann] = [ADMIN, "ann"].map(|user| {
        let login = dir.path().join(format!("{user}.properties"));
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={PASSWORD}\n"
        );
        std::fs::write(&login, properties).unwrap();
        Operator {
            program: binary().unwrap(),
            bootstrap: server.kafka.to_string(),
            login: Some(login),
        }
    });
    admin.run("topic create t").unwrap();
    admin
        .allow("ann", "--operation describe --topic t --group g")
        .unwrap();
    let reset = "group reset-offsets g --topic t --to-latest";
    for (line, missing) in [
        (
            "topic delete-records t --before end",
            &["delete --topic t"][..],
        ),
        (reset, &["read --group g", "read --topic t"]),
    ] {
        let real = format!("{line} --execute");
        for permission in missing {
            ann.run(line).expect_err(line);
            ann.run(&real).expect_err(line);
            admin
                .allow("ann", &format!("--operation {permission}"))
                .unwrap();
        }
        ann.run(line).unwrap();
        ann.run(&real).unwrap();
    }
}
