//! Streams groups (KIP-1071), one rule at a time.

use std::collections::BTreeMap;

use dlog_groups::{GroupError, GroupType, StreamsSettings};
use dlog_protocol::newer::streams::{
    CopartitionGroup, Endpoint, HeartbeatRequest, HeartbeatResponse, TaskIds, Topology, status,
};

use crate::common::config::STREAMS;
use crate::common::consumer::{Topics, join_heartbeat};
use crate::common::streams::{
    SETTINGS, TaskSet, internal, joining, plain, running, set_of, topics, word_count,
};
use crate::common::{GROUP, Shell, commit, commit_to, config, join};

fn shell(partitions: u32) -> Shell {
    let mut shell = Shell::new(config());
    shell.set_topics(&topics(partitions));
    shell
}

fn beat(shell: &mut Shell, request: HeartbeatRequest) -> HeartbeatResponse {
    shell.streams_heartbeat(request, SETTINGS).unwrap().response
}

fn refusal(shell: &mut Shell, request: HeartbeatRequest) -> GroupError {
    shell
        .streams_heartbeat(request, SETTINGS)
        .unwrap_err()
        .error
}

fn active(response: &HeartbeatResponse) -> TaskSet {
    set_of(response.active_tasks.as_ref().unwrap())
}

fn standby(response: &HeartbeatResponse) -> TaskSet {
    set_of(response.standby_tasks.as_ref().unwrap())
}

/// The heartbeat of a member that runs the tasks of an answer.
fn obeying(it: &HeartbeatResponse) -> HeartbeatRequest {
    running(&it.member_id, it.member_epoch, &active(it), &standby(it))
}

fn codes(response: &HeartbeatResponse) -> Vec<i8> {
    response
        .statuses
        .iter()
        .flatten()
        .map(|it| it.code)
        .collect()
}

fn with_topology(topology: Topology) -> HeartbeatRequest {
    HeartbeatRequest {
        topology: Some(topology),
        ..joining("a", "p")
    }
}

/// The number of keys that compaction would keep.
fn live_records(shell: &Shell) -> usize {
    let newest: BTreeMap<_, _> = shell
        .log()
        .into_iter()
        .map(|it| (it.key, it.value))
        .collect();
    newest.values().flatten().count()
}

#[test]
fn a_group_waits_for_its_sources_and_asks_for_its_internal_topics() {
    let (mut shell, mut topics) = (Shell::new(config()), Topics::of(&[]));
    let first = beat(&mut shell, joining("a", "p"));
    assert_eq!(
        (codes(&first), active(&first).len()),
        (vec![status::MISSING_SOURCE_TOPICS], 0)
    );
    assert_eq!(first.heartbeat_interval_ms, SETTINGS.heartbeat_interval_ms);
    assert_eq!(shell.streams_group().unwrap().state, "NotReady");
    topics.create("topic", 3);
    shell.set_topics(&topics);
    let second = shell
        .streams_heartbeat(plain("a", first.member_epoch), SETTINGS)
        .unwrap();
    let missing: Vec<_> = second
        .missing_topics
        .iter()
        .map(|it| (&*it.name, it.partitions))
        .collect();
    assert_eq!(missing, [("counts", 3), ("words", 3)]);
    topics.create("words", 3);
    topics.create("counts", 3);
    shell.set_topics(&topics);
    let third = beat(&mut shell, plain("a", second.response.member_epoch));
    assert_eq!((codes(&third), active(&third).len()), (vec![], 6));
    assert_eq!(shell.streams_group().unwrap().state, "Stable");
    topics.grow("topic", 4);
    shell.set_topics(&topics);
    let fourth = beat(&mut shell, obeying(&third));
    assert_eq!(
        (codes(&fourth), active(&fourth).len()),
        (vec![status::INCORRECTLY_PARTITIONED_TOPICS], 0)
    );
}

#[test]
fn a_repartition_topic_of_a_join_follows_the_joined_source() {
    let mut topology = word_count();
    topology.subtopologies[1].source_topics = vec!["left".into(), "right".into()];
    topology.subtopologies[1].copartition_groups = vec![CopartitionGroup {
        source_topics: vec![0, 1],
        source_patterns: vec![],
        repartition_sources: vec![0],
    }];
    for (right, fixed, expected) in [(5, 0, Some(5)), (5, 5, Some(5)), (4, 0, None), (5, 2, None)] {
        let mut shell = Shell::new(config());
        shell.set_topics(&Topics::of(&[("topic", 9), ("left", 5), ("right", right)]));
        topology.subtopologies[1].repartition_sources[0].partitions = fixed;
        let answer = shell
            .streams_heartbeat(with_topology(topology.clone()), SETTINGS)
            .unwrap();
        let partitions: Vec<_> = answer
            .missing_topics
            .iter()
            .map(|it| it.partitions)
            .collect();
        assert_eq!(partitions, expected.map_or(vec![], |it| vec![it, it]));
        assert_eq!(
            codes(&answer.response) == [status::INCORRECTLY_PARTITIONED_TOPICS],
            expected.is_none()
        );
    }
}

#[test]
fn a_wrong_topology_creates_no_group() {
    let changes: [fn(&mut Topology); 8] = [
        |it| it.subtopologies[1].id = "0".into(),
        |it| it.subtopologies[0].source_topics.clear(),
        |it| it.subtopologies[0].repartition_sinks.clear(),
        |it| it.subtopologies[1].source_topics.push("topic".into()),
        |it| it.subtopologies[1].changelogs[0].partitions = 1,
        |it| it.subtopologies[1].repartition_sources[0].partitions = -1,
        |it| {
            it.subtopologies[1]
                .changelogs
                .push(internal(&"x".repeat(600_000)));
        },
        |it| {
            it.subtopologies[0].copartition_groups = vec![CopartitionGroup {
                source_topics: vec![-1],
                ..Default::default()
            }];
        },
    ];
    let mut shell = shell(2);
    for change in changes {
        let mut topology = word_count();
        change(&mut topology);
        assert_eq!(
            refusal(&mut shell, with_topology(topology)),
            GroupError::StreamsInvalidTopology
        );
    }
    assert_eq!((shell.coordinator.group_count(), shell.log().len()), (0, 0));
}

#[test]
fn a_member_cannot_report_tasks_without_limit() {
    let mut shell = shell(2);
    let joined = beat(&mut shell, joining("a", "p"));
    for (id_bytes, tasks) in [(256, 1), (1, 100_001)] {
        let mut request = obeying(&joined);
        request.active_tasks = Some(vec![TaskIds {
            subtopology: "0".repeat(id_bytes),
            partitions: Vec::from_iter(0..tasks),
        }]);
        assert_eq!(refusal(&mut shell, request), GroupError::InvalidRequest);
    }
}

#[test]
fn the_first_assignment_and_later_ones_wait_for_their_delays() {
    let mut shell = shell(2);
    let beat =
        |shell: &mut Shell, request| shell.streams_heartbeat(request, STREAMS).unwrap().response;
    let first = beat(&mut shell, joining("a", "p"));
    assert_eq!(
        (first.member_epoch, codes(&first)),
        (1, vec![status::ASSIGNMENT_DELAYED])
    );
    shell.pass(2_999);
    assert_eq!(beat(&mut shell, plain("a", 1)).active_tasks, None);
    shell.pass(1);
    assert_eq!(active(&beat(&mut shell, plain("a", 1))).len(), 4);
    assert_eq!(
        codes(&beat(&mut shell, joining("b", "q"))),
        [status::ASSIGNMENT_DELAYED]
    );
    shell.pass(1_000);
    assert_eq!(beat(&mut shell, plain("b", 2)).member_epoch, 3);
}

#[test]
fn a_task_moves_after_its_revocation_and_fences_its_last_owner() {
    let mut shell = shell(2);
    let alone = beat(&mut shell, joining("a", "p"));
    let waiting = beat(&mut shell, joining("b", "q"));
    assert_eq!(active(&waiting).len(), 0);
    let revoking = beat(&mut shell, obeying(&alone));
    assert_eq!(
        (revoking.member_epoch, active(&revoking).len()),
        (alone.member_epoch, 2)
    );
    assert_eq!(standby(&revoking), TaskSet::from([("1".into(), 1)]));
    let moving = |member, epoch| {
        let mut request = commit(member, epoch, 7);
        request.topics[0].partitions[0].partition = 1;
        request
    };
    assert_eq!(shell.commit(&moving("a", alone.member_epoch)), None);
    assert_eq!(
        shell.commit(&moving("b", waiting.member_epoch)),
        Some(GroupError::StaleMemberEpoch)
    );
    // A member that missed the answer gets it again.
    assert_eq!(beat(&mut shell, obeying(&alone)), revoking);
    assert_eq!(beat(&mut shell, obeying(&waiting)).active_tasks, None);
    beat(&mut shell, obeying(&revoking));
    assert_eq!(active(&beat(&mut shell, obeying(&waiting))).len(), 2);
    assert_eq!(
        shell.commit(&moving("a", alone.member_epoch)),
        Some(GroupError::StaleMemberEpoch)
    );
    assert_eq!(
        shell.commit(&commit_to("words", "a", alone.member_epoch, 7)),
        None
    );
    assert_eq!(
        shell.commit(&commit("", -1, 7)),
        Some(GroupError::UnknownMemberId)
    );
    assert_eq!(shell.delete_group(), Err(GroupError::NonEmptyGroup));
}

#[test]
fn a_member_that_does_not_revoke_is_removed() {
    let mut shell = shell(2);
    let alone = beat(
        &mut shell,
        HeartbeatRequest {
            rebalance_timeout_ms: 2_000,
            ..joining("a", "p")
        },
    );
    let waiting = beat(&mut shell, joining("b", "q"));
    beat(&mut shell, obeying(&alone));
    shell.pass(2_000);
    assert_eq!(
        refusal(&mut shell, obeying(&alone)),
        GroupError::UnknownMemberId
    );
    assert_eq!(active(&beat(&mut shell, obeying(&waiting))).len(), 4);
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let mut shell = shell(2);
    let fixed = |request| HeartbeatRequest {
        instance_id: Some("i".into()),
        ..request
    };
    let before = beat(&mut shell, fixed(joining("a", "p")));
    assert_eq!(
        refusal(&mut shell, fixed(joining("b", "p"))),
        GroupError::UnreleasedInstanceId
    );
    beat(&mut shell, fixed(plain("a", -2)));
    let after = beat(&mut shell, fixed(joining("b", "p")));
    assert_eq!(
        (after.member_epoch, active(&after)),
        (before.member_epoch, active(&before))
    );
    assert_eq!(
        refusal(&mut shell, fixed(obeying(&before))),
        GroupError::FencedInstanceId
    );
}

#[test]
fn static_members_that_return_in_one_process_share_no_task() {
    let mut shell = shell(1);
    // The group assigns no tasks while the members return.
    let slow = StreamsSettings {
        assignment_interval_ms: 15_000,
        ..SETTINGS
    };
    let fixed = |request: HeartbeatRequest| HeartbeatRequest {
        instance_id: Some(request.member_id.clone()),
        ..request
    };
    let mut last =
        [("a", "p"), ("b", "q")].map(|(id, process)| beat(&mut shell, fixed(joining(id, process))));
    for _ in 0..4 {
        for last in &mut last {
            let next = beat(&mut shell, obeying(last));
            last.member_epoch = next.member_epoch;
            if next.active_tasks.is_some() {
                *last = next;
            }
        }
    }
    let held = |it: &HeartbeatResponse| &active(it) | &standby(it);
    assert!(!held(&last[0]).is_disjoint(&held(&last[1])));
    let [a, b] = ["a", "b"].map(|id| {
        beat(&mut shell, fixed(plain(id, -2)));
        let answer = shell.streams_heartbeat(fixed(joining(id, "r")), slow);
        held(&answer.unwrap().response)
    });
    assert!(!a.is_empty() && a.is_disjoint(&b), "{a:?} {b:?}");
}

#[test]
fn a_shutdown_reaches_all_members_and_ends_with_the_last() {
    let mut shell = shell(2);
    beat(&mut shell, joining("a", "p"));
    let other = beat(&mut shell, joining("b", "q"));
    beat(
        &mut shell,
        HeartbeatRequest {
            shutdown_application: true,
            ..plain("a", -1)
        },
    );
    assert_eq!(
        codes(&beat(&mut shell, obeying(&other))),
        [status::SHUTDOWN_APPLICATION]
    );
    beat(&mut shell, plain("b", -1));
    assert_eq!(codes(&beat(&mut shell, joining("c", "p"))), [0_i8; 0]);
}

#[test]
fn endpoints_are_sent_when_they_change() {
    let mut shell = shell(2);
    let at = |port, request| HeartbeatRequest {
        endpoint: Some(Endpoint {
            host: "h".into(),
            port,
        }),
        ..request
    };
    let first = beat(&mut shell, at(1, joining("a", "p")));
    let inputs = first.endpoints.as_ref().unwrap()[0].active.iter();
    assert_eq!(
        Vec::from_iter(inputs.map(|it| (&*it.topic, it.partitions.len()))),
        [("topic", 2), ("words", 2)]
    );
    let knowing = HeartbeatRequest {
        endpoints_epoch: first.endpoints_epoch,
        ..obeying(&first)
    };
    let mut shell = Shell::on_log(config(), shell.log(), 0);
    shell.set_topics(&topics(2));
    assert_eq!(beat(&mut shell, knowing.clone()).endpoints, None);
    beat(&mut shell, at(2, joining("b", "q")));
    assert_eq!(beat(&mut shell, knowing).endpoints.unwrap().len(), 2);
}

#[test]
fn other_standby_replicas_begin_a_rebalance() {
    let mut shell = shell(2);
    beat(&mut shell, joining("a", "p"));
    let other = beat(&mut shell, joining("b", "q"));
    assert_eq!(standby(&other).len(), 1);
    let answer = shell.streams_heartbeat(
        obeying(&other),
        StreamsSettings {
            standby_replicas: 0,
            ..SETTINGS
        },
    );
    assert_eq!(standby(&answer.unwrap().response).len(), 0);
}

#[test]
fn an_empty_group_changes_its_protocol_and_keeps_its_offsets() {
    let mut shell = shell(2);
    let group_type = |shell: &Shell| {
        let again = Shell::on_log(config(), shell.log(), 0);
        again.coordinator.list_groups(&[], &[]).unwrap()[0].group_type
    };
    let member = shell.one_member();
    assert_eq!(shell.commit(&commit(&member, 1, 42)), None);
    assert_eq!(
        refusal(&mut shell, joining("a", "p")),
        GroupError::GroupIdNotFound
    );
    shell.leave_by_id(&member);
    beat(&mut shell, joining("a", "p"));
    assert_eq!(
        (group_type(&shell), shell.offset("topic", 0)),
        (GroupType::Streams, 42)
    );
    assert_eq!(
        shell.join(join("")).unwrap_err().error,
        GroupError::InconsistentGroupProtocol
    );
    beat(&mut shell, plain("a", -1));
    assert_eq!(
        shell
            .consumer_heartbeat(&join_heartbeat("c", &["topic"]))
            .unwrap_err()
            .error,
        GroupError::GroupIdNotFound
    );
    let changed = Topology {
        epoch: 1,
        ..word_count()
    };
    assert_eq!(
        refusal(&mut shell, with_topology(changed)),
        GroupError::InvalidRequest
    );
    shell.one_member();
    assert_eq!(
        (group_type(&shell), shell.offset("topic", 0)),
        (GroupType::Classic, 42)
    );
    assert_eq!(live_records(&shell), 2);
}

#[test]
fn a_deleted_group_leaves_no_record() {
    let mut shell = shell(2);
    let epoch = beat(&mut shell, joining("a", "p")).member_epoch;
    shell.commit(&commit("a", epoch, 1));
    shell.pass(45_000);
    assert_eq!(shell.delete_group(), Ok(()));
    assert_eq!(live_records(&shell), 0);
    assert!(
        !Shell::on_log(config(), shell.log(), 0)
            .coordinator
            .has_group(GROUP)
    );
}

/// An older release skips the records of the streams group, and writes those of a classic group behind them.
#[test]
fn records_that_an_older_release_has_left_behind_are_deleted() {
    let (mut newer, mut older) = (shell(2), shell(2));
    beat(&mut newer, joining("a", "p"));
    older.one_member();
    let upgraded = Shell::on_log(config(), [newer.log(), older.log()].concat(), 0);
    assert_eq!(
        (upgraded.streams_group(), live_records(&upgraded)),
        (None, 1)
    );
    let again = Shell::on_log(config(), upgraded.log(), 0);
    assert_eq!(again.log().len(), upgraded.log().len());
}
