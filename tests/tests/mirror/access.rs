//! The script of a dry run, which adds the users, ACLs and quotas of the source.

use std::process::{Command, Output};

use dlog_system_tests::retry;
use dlog_system_tests::server::{ServerOptions, binary};
use dlog_system_tests::users::{
    ADMIN, CLUSTER, DENY, GROUP, Operation, add_acls, allow, log_in, with_logins,
};
use dlog_system_tests::wire::Connection;

use super::{Node, create_from};

/// Starts a node in the mode `watch`, whose clients may change ACLs without a login.
fn watching_node() -> Node {
    let node = Node::start_with(|options| {
        // Only a super user can give that right.
        let data = options.data_dir();
        let secured = with_logins(ServerOptions::new(data), data.parent().unwrap()).unwrap();
        let secured = secured.start().unwrap();
        let right = allow("ANONYMOUS", Operation::Alter, CLUSTER, "kafka-cluster");
        add_acls(&mut log_in(secured.kafka, ADMIN).unwrap(), vec![right]).unwrap();
        secured.stop().unwrap();
        options
    });
    node.run("acl mode watch --yes");
    node
}

/// Returns a source, and a target with a mirror of it.
fn watched() -> (Node, Node) {
    let (source, target) = (watching_node(), watching_node());
    source.run("topic create t --partitions 1");
    target.run(&create_from(&source));
    (source, target)
}

fn script_of(target: &Node) -> String {
    retry("a dry run", || {
        target.try_run("mirror cutover old --dry-run")
    })
    .unwrap()
}

fn run_script(target: &Node, script: &str) -> Output {
    // There is no terminal to type on.
    let script = script.replace("user add", "user add --generate");
    Command::new("sh")
        .args(["-c", &format!("dlog() {{ \"$0\" \"$@\"; }}\n{script}")])
        .arg(binary().unwrap())
        .env("DLOG_BOOTSTRAP", target.server.kafka.to_string())
        .output()
        .unwrap()
}

/// Runs the script twice. Nothing may be missing afterwards.
fn copy_access(target: &Node) {
    let script = script_of(target);
    for _ in 0..2 {
        let output = run_script(target, &script);
        assert!(output.status.success(), "{script}{output:?}");
    }
    assert_eq!(script_of(target), "");
}

#[test]
fn a_deny_for_a_range_is_copied_and_obeyed() {
    let (source, target) = watched();
    source.run(
        "acl add --allow ANONYMOUS --operation all --topic own --host 127.0.0.0/24 --host ::1",
    );
    source.run("acl add --deny ANONYMOUS --operation write --topic own --host 127.0.0.0/8");
    source.run("quota set --user ANONYMOUS producer_byte_rate=1MB");
    copy_access(&target);
    assert_eq!(target.run("acl list"), source.run("acl list"));
    target.run("acl mode on --yes");
    let target = target.restarted(|| ());
    target.run("topic create own --partitions 1");
    target.try_produce("own", "a").unwrap_err();
    target.run("acl remove --host 127.0.0.0/8 --yes");
    target.produce("own", "b");
    assert_eq!(target.records("own"), ["0/0=b"]);
}

#[test]
fn the_script_runs_to_its_end_with_odd_names_and_operations() {
    let (source, target) = watched();
    let deny = |group| allow("a", Operation::Read, GROUP, group).with_permission_type(DENY);
    let acls = vec![
        allow("a", Operation::Write, GROUP, "no request writes to a group"),
        allow("a", Operation::Describe, CLUSTER, "*"),
        deny("-%s\\ \t\n\u{200b}'; exit 7; '"),
        deny("lost\n"),
        allow("a", Operation::Read, GROUP, "*"),
    ];
    add_acls(&mut Connection::open(source.server.kafka).unwrap(), acls).unwrap();
    source.run("user add User:User:b --generate");
    source.run("quota set --user User:User:b producer_byte_rate=1MB");
    copy_access(&target);
    assert_eq!(target.run("acl list --user a").lines().count(), 2);
    let output = target
        .0
        .output(&["mirror", "cutover", "old", "--dry-run"])
        .unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert_eq!(notes.matches("is left out").count(), 3, "{notes}");
    assert!(
        notes.contains("allow too much without DENY READ"),
        "{notes}"
    );
}

#[test]
fn a_deny_that_fails_ends_the_script() {
    let (source, target) = watched();
    source.run("acl add --allow * --deny a --operation read --group g");
    source.run("user add a --generate");
    let script = script_of(&target).replace("--deny", "--no-such-option");
    assert!(!run_script(&target, &script).status.success());
    assert_eq!(target.run("acl list --group g"), "");
    assert_eq!(
        target.run("user list").lines().count(),
        1,
        "only the super user"
    );
}
