//! Which topics and groups a mirror takes.

use super::*;

#[test]
fn the_rate_and_the_patterns_can_change() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t u --partitions 1");
    source.produce("t", &"x".repeat(10_000));
    source.produce("u", "a b c");
    source.commit("g", "u", 2);
    target.run(&format!(
        "{} --exclude u --groups none --rate 1",
        create_from(&source)
    ));
    target.await_records("t", &source.records("t"));
    target.await_status("the topic u is left out by --topics or --exclude");
    target.await_status("the group g is left out by --groups");

    target.refused("mirror alter old", "required");
    target.refused("mirror alter none --rate 5", "no mirror none");
    target.refused("mirror alter old --groups (", "regular expression");
    target.refused("mirror alter old --topics u", "leave out t");
    target.run("mirror alter old --exclude= --groups g --no-rate");
    target.await_records("u", &ABC);
    target.await_offset("g", 2);
    let log = target.server.log().unwrap();
    assert!(log.contains("groups to g"), "{log}");
}

#[test]
fn a_topic_that_two_sources_create_is_named() {
    let ((_first, target), second) = (copied(), Node::start());
    second.run("topic create other");
    target.run(&format!(
        "mirror create second --from {}",
        second.server.kafka
    ));
    let target = target.restarted(|| _ = second.run("topic create t"));
    let text = "t is not mirrored: another topic of this name exists here in the mirror old";
    target.await_status(text);
    for options in ["--json", "--json --source-is-lost"] {
        let checks = || target.try_run(&format!("mirror cutover second --dry-run {options}"));
        wait_for(options, || checks().ok().filter(|it| it.contains(text))).unwrap();
    }
}
