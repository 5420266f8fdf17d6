//! Offsets that a mirror copies.

use dlog_groups::CopyOutcome::{self, Ahead, Behind, Equal};
use dlog_groups::{GroupError, OffsetCopy};

use crate::common::consumer::Topics;
use crate::common::*;

/// Restarts a coordinator, with mirrored topics.
fn restarted(before: &Shell) -> Shell {
    let (mut shell, mut topics) = (
        Shell::on_log(config(), before.log(), 0),
        Topics::of(&[("topic", 1)]),
    );
    topics.are_mirrored = true;
    shell.set_topics(&topics);
    shell
}

/// Copies the offset of a topic, or its deletion. Returns the outcome and the offset of the group.
fn copy(
    shell: &mut Shell,
    topic: &str,
    offset: Option<i64>,
) -> Result<(CopyOutcome, i64), GroupError> {
    let (mut copy, token) = (OffsetCopy::default(), shell.token());
    copy.group_id = GROUP.to_owned();
    match offset {
        Some(offset) => copy.topics = commit_to(topic, "", -1, offset).topics,
        None => copy.deleted.push((topic.into(), 0)),
    }
    let outcome = shell.step(|groups, time, out| groups.copy_offsets(time, &copy, token, out));
    assert!(shell.has_reply(token));
    Ok((outcome?, shell.offset(topic, 0)))
}

#[test]
fn one_commit_here_ends_the_copy_of_the_whole_group() {
    let mut shell = restarted(&Shell::new(config()));
    copy(&mut shell, "idle", Some(7)).unwrap();
    assert_eq!(shell.commit(&commit("", -1, 5)), None);
    let shell = &mut restarted(&shell);
    assert_eq!(copy(shell, "topic", Some(9)), Ok((Behind, 5)));
    assert_eq!(copy(shell, "idle", Some(1)), Ok((Ahead, 7)));
    assert_eq!(copy(shell, "idle", None), Ok((Equal, 7)));
    assert_eq!(copy(shell, "new", Some(3)), Ok((Equal, 3)));
}

#[test]
fn an_offset_of_an_older_release_follows_once_the_source_has_reached_it() {
    let mut shell = Shell::new(config());
    assert_eq!(shell.commit(&commit("", -1, 5)), None);
    let shell = &mut restarted(&shell);
    assert_eq!(copy(shell, "topic", None), Ok((Equal, 5)));
    assert_eq!(copy(shell, "topic", Some(4)), Ok((Ahead, 5)));
    assert_eq!(copy(shell, "topic", Some(5)), Ok((Equal, 5)));
    assert_eq!(copy(shell, "topic", Some(4)), Ok((Equal, 4)));
    assert_eq!(copy(shell, "topic", None), Ok((Equal, -1)));
    assert_eq!(shell.state(), None);
}

#[test]
fn a_copy_does_not_overtake_a_commit_that_is_being_written() {
    let shell = &mut restarted(&Shell::new(config()));
    copy(shell, "topic", Some(1)).unwrap();
    shell.auto_persist = false;
    shell.send_commit(&commit("", -1, 5));
    assert_eq!(
        copy(shell, "topic", Some(2)),
        Err(GroupError::CoordinatorNotAvailable)
    );
}

#[test]
fn an_unchanged_offset_is_written_seldom_and_does_not_expire() {
    let shell = &mut restarted(&Shell::new(config()));
    for _ in 0..3 {
        copy(shell, "topic", Some(1)).unwrap();
        let written = shell.log().len();
        copy(shell, "topic", Some(1)).unwrap();
        assert_eq!(shell.log().len(), written);
        shell.pass(config().offsets_retention_ms * 3 / 4);
        assert_eq!(shell.offset("topic", 0), 1);
    }
}
