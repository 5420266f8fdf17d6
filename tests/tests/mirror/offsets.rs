//! The offsets of groups.

use dlog_system_tests::produce::topic_name;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, GroupId};

use super::*;

#[test]
fn a_group_follows_rewinds_and_deletions_until_it_is_reset_here() {
    let (source, target) = copied();
    let groups = ["deleted", "reset", "rewound"];
    groups.iter().for_each(|group| source.commit(group, "t", 3));
    groups
        .iter()
        .for_each(|group| target.await_offset(group, 3));
    target.commit("reset", "t", 0);
    let target = target.restarted(|| {
        source.run("group delete deleted");
        source.commit("rewound", "t", 2);
    });
    target.await_offset("rewound", 2);
    target.await_checks("", &["the group reset has committed or was reset here"]);
    std::thread::scope(|scope| {
        scope.spawn(|| target.run("mirror cutover old"));
        target.await_status("draining");
        source.commit("rewound", "t", 1);
    });
    assert_eq!(
        groups.map(|it| target.offset_of(it)),
        [None, Some(0), Some(1)]
    );
    assert!(!target.run("group list").contains("deleted"));
}

#[test]
fn a_topic_that_the_source_deletes_keeps_its_offsets() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t other --partitions 1");
    source.commit("g", "t", 0);
    target.run(&create_from(&source));
    target.await_offset("g", 0);
    source.run("topic delete t");
    source.commit("later", "other", 0);
    target.await_offset("later", 0);
    assert_eq!(target.offset_of("g"), Some(0));
}

fn set_share_start(node: &Node, group: &'static str, offset: i64) {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_topics(vec![topic]);
    let is_set = || {
        node.call(0, &request);
        (node.offset_of(group)? == offset).then_some(())
    };
    wait_for("the start offset", is_set).unwrap();
}

#[test]
fn share_groups_get_their_starts_also_without_the_source() {
    let (source, target) = copied();
    for group in ["deleted", "reset", "rewound"] {
        set_share_start(&source, group, 3);
    }
    set_share_start(&target, "reset", 0);
    target.await_status("offsets of 3 groups");
    set_share_start(&source, "rewound", 1);
    source.run("group delete deleted");
    target.await_status("offsets of 2 groups");
    source.server.kill().unwrap();
    let target = target.restarted(|| ());
    target.run("mirror cutover old --source-is-lost --yes");
    let starts = ["deleted", "reset", "rewound"].map(|it| target.offset_of(it));
    assert_eq!(starts, [None, Some(0), Some(1)]);
}
