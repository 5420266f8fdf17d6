//! Share groups: a table of what members and operators ask, then random members, topics, failed
//! set-ups, failed writes and restarts under thousands of seeds.
#![allow(clippy::unwrap_used, reason = "a test may fail that way")]

use crate::common;

use std::collections::{BTreeMap, BTreeSet};

use common::consumer::{Topics, join_heartbeat};
use common::share::{share_join, share_plain};
use common::{GROUP, Shell, config, consumer, join, share};
use dlog_disk::{SplitMix, each_seed};
use dlog_groups::{
    ConsumerSettings, GroupError, GroupState, GroupType, PersistError, Reply, ShareHeartbeatAnswer,
    ShareSettings, ShareStateChange, TopicIdPartition,
};

const SEEDS: u64 = 80;
const STEPS: usize = 150;

fn shell(topics: &Topics) -> Shell {
    let mut shell = Shell::new(config());
    shell.set_topics(topics);
    shell
}

#[test]
fn a_member_gets_what_is_set_up() {
    let topics = Topics::of(&[("jobs", 3)]);
    let mut shell = shell(&topics);
    let first = shell.share_heartbeat(share_join("a", &["jobs"])).unwrap();
    assert_eq!(
        (first.member_epoch, first.heartbeat_interval_ms),
        (1, 5_000)
    );
    assert_eq!(
        first.assignment.as_ref().map(|a| a.len()),
        Some(0),
        "nothing is set up yet"
    );
    let starts: Vec<i64> = first
        .to_initialize
        .parts
        .iter()
        .map(|(_, start)| *start)
        .collect();
    assert_eq!(
        starts,
        [-1, -1, -1],
        "the settings say where a new topic begins"
    );
    let again = shell.share_heartbeat(share_plain("a", 1)).unwrap();
    assert_eq!(again.to_initialize.parts, [], "somebody was asked just now");
    assert_eq!(again.assignment, None);

    shell.set_up(&first);
    let heartbeat = shell.share_heartbeat(share_plain("a", 1)).unwrap();
    assert_eq!(
        (heartbeat.member_epoch, heartbeat.assignment),
        (2, Some(topics.all("jobs")))
    );
    let group = shell.share_group().unwrap();
    assert_eq!((group.state, group.group_epoch), (GroupState::Stable, 2));
    assert_eq!(group.members[0].assigned[0].2, [0, 1, 2]);

    // What a topic grows by is read from its beginning.
    let mut topics = topics;
    topics.grow("jobs", 4);
    shell.set_topics(&topics);
    let heartbeat = shell.share_heartbeat(share_plain("a", 2)).unwrap();
    assert_eq!(heartbeat.to_initialize.parts, [((topics.id("jobs"), 3), 0)]);
    let listing = shell
        .coordinator
        .list_groups(&[], &["share".to_owned()])
        .unwrap();
    assert_eq!(listing[0].group_type, GroupType::Share);
    assert_eq!(listing[0].protocol_type, "share");
}

#[test]
fn all_members_share_all_partitions() {
    let topics = Topics::of(&[("jobs", 2)]);
    let mut shell = shell(&topics);
    let first = shell.share_heartbeat(share_join("m0", &["jobs"])).unwrap();
    shell.set_up(&first);
    for member in ["m1", "m2", "m3"] {
        shell
            .share_heartbeat(share_join(member, &["jobs"]))
            .unwrap();
    }
    for member in ["m0", "m1", "m2", "m3"] {
        let heartbeat = shell
            .share_heartbeat(share_join(member, &["jobs"]))
            .unwrap();
        assert_eq!(heartbeat.assignment.unwrap().len(), 2, "{member}");
    }
}

#[test]
fn epochs_and_members_are_checked() {
    let topics = Topics::of(&[("jobs", 1)]);
    let mut shell = shell(&topics);
    let code =
        |result: Result<ShareHeartbeatAnswer, dlog_groups::Refused>| result.unwrap_err().error;
    assert_eq!(
        code(shell.share_heartbeat(share_plain("a", 1))),
        GroupError::GroupIdNotFound
    );
    assert_eq!(
        code(shell.share_heartbeat(share_join("a", &[]))),
        GroupError::InvalidRequest
    );
    assert_eq!(
        code(shell.share_heartbeat(share_plain("a", -2))),
        GroupError::InvalidRequest
    );
    assert_eq!(
        code(shell.share_heartbeat(share_join("", &["jobs"]))),
        GroupError::InvalidRequest
    );
    let first = shell.share_heartbeat(share_join("a", &["jobs"])).unwrap();
    shell.set_up(&first);
    assert_eq!(
        shell
            .share_heartbeat(share_plain("a", 1))
            .unwrap()
            .member_epoch,
        2
    );
    assert_eq!(
        shell
            .share_heartbeat(share_plain("a", 1))
            .unwrap()
            .member_epoch,
        2,
        "an answer was lost"
    );
    assert_eq!(
        code(shell.share_heartbeat(share_plain("a", 3))),
        GroupError::FencedMemberEpoch
    );
    assert_eq!(
        code(shell.share_heartbeat(share_plain("b", 2))),
        GroupError::UnknownMemberId
    );
    assert_eq!(
        code(shell.share_heartbeat(share_plain("b", -1))),
        GroupError::UnknownMemberId
    );
    // Other protocols find a group of another kind.
    let refused = shell
        .consumer_heartbeat(&join_heartbeat("c", &["jobs"]))
        .unwrap_err();
    assert_eq!(refused.error, GroupError::GroupIdNotFound);
    let refused = shell.join(join("")).unwrap_err();
    assert_eq!(refused.error, GroupError::InconsistentGroupProtocol);

    assert_eq!(
        shell
            .share_heartbeat(share_plain("a", -1))
            .unwrap()
            .member_epoch,
        -1
    );
    assert_eq!(shell.share_group().unwrap().state, GroupState::Empty);
    shell.share_heartbeat(share_join("a", &["jobs"])).unwrap();
    shell.pass(45_001);
    assert_eq!(
        shell.share_group().unwrap().members.len(),
        0,
        "silent for too long"
    );
}

#[test]
fn operators_reset_and_delete_a_group() {
    let topics = Topics::of(&[("jobs", 2)]);
    let id = topics.id("jobs");
    let mut shell = shell(&topics);
    let parts = vec![(id, 0), (id, 1)];
    let begin = ShareStateChange::Initializing(parts.clone());
    let deleting = ShareStateChange::Deleting(vec![id]);
    assert_eq!(
        shell.share_state(&deleting),
        Err(GroupError::GroupIdNotFound)
    );
    assert_eq!(
        shell.share_state(&begin),
        Ok(0),
        "a group that nobody was in yet"
    );
    shell
        .share_state(&ShareStateChange::Initialized(parts.clone()))
        .unwrap();
    assert_eq!(
        shell.coordinator.share_initialized(GROUP),
        Ok(parts.clone())
    );
    let heartbeat = shell.share_heartbeat(share_join("a", &["jobs"])).unwrap();
    assert_eq!(heartbeat.assignment, Some(topics.all("jobs")));
    assert_eq!(shell.share_state(&begin), Err(GroupError::NonEmptyGroup));
    assert_eq!(shell.share_state(&deleting), Err(GroupError::NonEmptyGroup));
    shell.share_heartbeat(share_plain("a", -1)).unwrap();
    assert!(shell.share_state(&deleting).is_ok());
    assert_eq!(shell.coordinator.share_initialized(GROUP), Ok(vec![]));
    // After a crash before it was deleted it is known what was to be deleted.
    let mut shell = Shell::on_log(config(), shell.log(), shell.now_ms);
    shell.set_topics(&topics);
    assert_eq!(
        shell.coordinator.share_state_parts(GROUP, id, 2),
        Ok(Some(parts))
    );
    shell
        .share_state(&ShareStateChange::Deleted(vec![id]))
        .unwrap();
    assert_eq!(shell.coordinator.share_state_parts(GROUP, id, 2), Ok(None));
    shell.delete_group().unwrap();
    assert_eq!(shell.share_group(), None);
    let shell = Shell::on_log(config(), shell.log(), shell.now_ms);
    assert!(
        !shell.coordinator.has_group(GROUP),
        "nothing of it is left in the log"
    );
}

/// Not by the server's defaults, which are 45 s.
#[test]
fn sessions_after_a_restart_are_as_long_as_the_group_says() {
    let topics = Topics::of(&[("jobs", 1)]);
    for (session_ms, is_share) in [
        (50_000, true),
        (10_000, true),
        (50_000, false),
        (10_000, false),
    ] {
        let mut shell = shell(&topics);
        if is_share {
            shell.share_heartbeat(share_join("a", &["jobs"])).unwrap();
        } else {
            shell
                .consumer_heartbeat(&join_heartbeat("a", &["jobs"]))
                .unwrap();
        }
        let mut again = Shell::configured(config(), shell.log(), 0, |coordinator| {
            coordinator.configure_groups(
                |_| ConsumerSettings {
                    session_timeout_ms: session_ms,
                    ..consumer::SETTINGS
                },
                |_| ShareSettings {
                    session_timeout_ms: session_ms,
                    ..share::SETTINGS
                },
                |_| config::STREAMS,
            );
        });
        let is_empty = |shell: &Shell| {
            let groups = shell.coordinator.list_groups(&[], &[]).unwrap();
            groups[0].state == GroupState::Empty
        };
        again.pass(i64::from(session_ms) - 1);
        assert!(!is_empty(&again), "{session_ms} {is_share}");
        again.pass(1);
        assert!(is_empty(&again), "{session_ms} {is_share}");
    }
}

/// A member as it sees itself.
#[derive(Clone, Debug, Default)]
struct Client {
    epoch: i32,
    topics: Vec<String>,
    assigned: BTreeSet<TopicIdPartition>,
    is_in: bool,
}

fn run(seed: u64) {
    let mut random = SplitMix(seed);
    let mut topics = Topics::of(&[("a", 2), ("b", 1)]);
    let mut shell = shell(&topics);
    let mut clients: Vec<Client> = vec![Client::default(); 4];
    let mut set_up: BTreeSet<TopicIdPartition> = BTreeSet::new();
    let mut lost = false;
    for _ in 0..STEPS {
        match random.index(20) {
            0 => {
                let name = ["a", "b", "c"][random.index(3)];
                match topics.info(name) {
                    None => topics.create(name, 1 + random.index(3) as u32),
                    Some(info) if random.chance(70) && info.partitions < 6 => {
                        topics.grow(name, info.partitions + 1);
                    }
                    Some(_) => topics.delete(name),
                }
                shell.set_topics(&topics);
            }
            1 => {
                let before = shell.share_group();
                let now_ms = shell.now_ms;
                shell = Shell::on_log(config(), shell.log(), now_ms);
                shell.set_topics(&topics);
                let after = shell.share_group();
                // What failed to be written is written with the next change.
                assert!(before == after || lost, "{before:?} {after:?}");
                lost = false;
            }
            2 => shell.pass(random.index(30_000) as i64),
            3 => {
                let at = random.index(clients.len());
                if clients[at].is_in
                    && shell
                        .share_heartbeat(share_plain(&format!("m{at}"), -1))
                        .is_ok()
                {
                    clients[at] = Client::default();
                }
            }
            _ => {
                let at = random.index(clients.len());
                let client = &mut clients[at];
                lost = heartbeat(&mut random, &mut shell, &topics, client, at, &mut set_up);
            }
        }
    }
    settle(&mut random, &mut shell, &topics, &mut clients, &mut set_up);
}

/// A heartbeat, which may not get into the log; whether that was so.
fn heartbeat(
    random: &mut SplitMix,
    shell: &mut Shell,
    topics: &Topics,
    client: &mut Client,
    at: usize,
    set_up: &mut BTreeSet<TopicIdPartition>,
) -> bool {
    let member = format!("m{at}");
    let request = if client.is_in && random.chance(80) {
        share_plain(&member, client.epoch)
    } else {
        let mut names: Vec<&str> = ["a", "b", "c"]
            .into_iter()
            .filter(|_| random.chance(60))
            .collect();
        if names.is_empty() {
            names.push("a");
        }
        client.topics = names.iter().map(ToString::to_string).collect();
        let epoch = if client.is_in { client.epoch } else { 0 };
        dlog_groups::ShareHeartbeat {
            member_epoch: epoch,
            ..share_join(&member, &names)
        }
    };
    let fails = random.chance(10);
    shell.auto_persist = !fails;
    let token = shell.send_share_heartbeat(request);
    if fails {
        while let Some(write) = shell.open_writes.keys().next().copied() {
            shell.persist(write, Err(PersistError::Unavailable));
        }
    }
    shell.auto_persist = true;
    let Some(Reply::ShareHeartbeat(reply)) = shell.take_reply(token) else {
        panic!("no answer");
    };
    let Ok(heartbeat) = reply else {
        // It joins again.
        client.is_in = false;
        return fails;
    };
    assert!(
        !client.is_in || heartbeat.member_epoch >= client.epoch,
        "epochs never go back"
    );
    (client.is_in, client.epoch) = (true, heartbeat.member_epoch);
    if let Some(assignment) = &heartbeat.assignment {
        client.assigned = assignment.iter().collect();
        assert!(
            client.assigned.is_subset(set_up),
            "assigned before it is set up: {heartbeat:?}"
        );
        let asked: BTreeSet<_> = client
            .topics
            .iter()
            .filter_map(|name| topics.info(name))
            .map(|t| t.id)
            .collect();
        assert!(
            client.assigned.iter().all(|part| asked.contains(&part.0)),
            "what nobody asked for"
        );
    }
    let parts: Vec<TopicIdPartition> = heartbeat
        .to_initialize
        .parts
        .iter()
        .map(|(part, _)| *part)
        .collect();
    if parts.is_empty() {
        return false;
    }
    if random.chance(80) {
        set_up.extend(parts.iter().copied());
        shell
            .share_state(&ShareStateChange::Initialized(parts))
            .unwrap();
    } else {
        shell
            .share_state(&ShareStateChange::NotInitialized(parts))
            .unwrap();
    }
    false
}

/// Without faults all subscribed partitions are read after a short time.
fn settle(
    random: &mut SplitMix,
    shell: &mut Shell,
    topics: &Topics,
    clients: &mut [Client],
    set_up: &mut BTreeSet<TopicIdPartition>,
) {
    for round in 0..40 {
        for (at, client) in clients.iter_mut().enumerate() {
            heartbeat(random, shell, topics, client, at, set_up);
        }
        shell.pass(if round % 10 == 9 { 31_000 } else { 1_000 });
    }
    // The last rounds with plain heartbeats only.
    for _ in 0..4 {
        for (at, client) in clients.iter_mut().enumerate() {
            let member = format!("m{at}");
            let names: Vec<&str> = client.topics.iter().map(String::as_str).collect();
            let mut request = share_join(&member, &names);
            request.member_epoch = if client.is_in { client.epoch } else { 0 };
            let Ok(heartbeat) = shell.share_heartbeat(request) else {
                client.is_in = false;
                continue;
            };
            (client.is_in, client.epoch) = (true, heartbeat.member_epoch);
            client.assigned = heartbeat.assignment.as_ref().unwrap().iter().collect();
            if !heartbeat.to_initialize.parts.is_empty() {
                set_up.extend(heartbeat.to_initialize.parts.iter().map(|(part, _)| *part));
                shell.set_up(&heartbeat);
            }
        }
    }
    let mut wanted: BTreeMap<TopicIdPartition, usize> = BTreeMap::new();
    for client in clients.iter() {
        assert!(client.is_in);
        let infos = client.topics.iter().filter_map(|name| topics.info(name));
        for info in infos {
            (0..info.partitions as i32).for_each(|part| {
                wanted.insert((info.id, part), 0);
            });
        }
    }
    for client in clients.iter() {
        client
            .assigned
            .iter()
            .for_each(|part| *wanted.entry(*part).or_default() += 1);
    }
    assert!(
        wanted.values().all(|readers| *readers > 0),
        "nobody reads {wanted:?}"
    );
}

#[test]
fn everything_that_is_asked_for_is_read_in_the_end() {
    each_seed(0..SEEDS, run);
}
