use uuid::Uuid;

use super::*;

const WINDOW_S: i64 = 20;

/// A group whose members have equal shares of the partitions. Each partition gets 100 records a second, and the group keeps up.
fn healthy(members: usize, partitions: usize) -> Facts {
    let member = |at| Member {
        id: format!("m{at}").into(),
        client: (format!("c{at}"), "10.0.0.1".to_owned()),
    };
    let partition = |at: usize| {
        let mut partition = Partition {
            topic: "orders".into(),
            index: at as i32,
            owner: (members > 0).then(|| at % members),
            ..Partition::default()
        };
        flow(&mut partition, 100, 100, 300);
        partition
    };
    let mut facts = Facts {
        is_stable: true,
        members: (0..members).map(member).collect(),
        partitions: (0..partitions).map(partition).collect(),
        window_ms: WINDOW_S * 1000,
        ..Facts::default()
    };
    facts.fetchers = Some((0..members).map(|at| fetcher(&facts, at, 0, 0)).collect());
    facts
}

/// Sets the records per second that are produced and consumed, and the unread ones.
fn flow(partition: &mut Partition, produced: i64, consumed: i64, unread: i64) {
    let (end, committed) = (1_000_000, 1_000_000 - unread);
    partition.committed = Some(committed);
    partition.log = Some(Log {
        start: 0,
        end,
        age_ms: Some(unread * 10),
    });
    partition.before = Some(Mark {
        consumed: Some(committed - consumed * WINDOW_S),
        end: end - produced * WINDOW_S,
        commit_ms: None,
    });
    partition.still_ms = if consumed == 0 { 90_000 } else { 2_000 };
}

/// Lets the partitions of a member, or of all, lag at this speed.
fn lagging(mut facts: Facts, member: Option<usize>, consumed: i64) -> Facts {
    for partition in facts
        .partitions
        .iter_mut()
        .filter(|it| member.is_none() || it.owner == member)
    {
        flow(partition, 100, consumed, 50_000);
    }
    facts
}

/// The connection of a member, whose last fetches were `ahead` of its commits.
fn fetcher(facts: &Facts, member: usize, idle_ms: i64, ahead: i64) -> Fetcher {
    let own = facts
        .partitions
        .iter()
        .filter(|it| it.owner == Some(member));
    let position = |it: &Partition| FetchPosition {
        topic: it.topic_id,
        partition: it.index,
        offset: it.committed.unwrap() + ahead,
        age_ms: idle_ms,
    };
    Fetcher {
        client: facts.members[member].client.clone(),
        idle_ms,
        throttled_ms: None,
        watched_ms: facts.window_ms,
        positions: own
            .filter(|_| idle_ms < facts.window_ms)
            .map(position)
            .collect(),
    }
}

fn with_fetcher(mut facts: Facts, member: usize, idle_ms: i64, ahead: i64) -> Facts {
    let changed = fetcher(&facts, member, idle_ms, ahead);
    facts.fetchers.as_mut().unwrap()[member] = changed;
    facts
}

fn kinds(facts: &Facts) -> Vec<String> {
    why(facts).causes.into_iter().map(|it| it.kind).collect()
}

fn has_no_cause(facts: &Facts) -> (Verdict, bool) {
    let found = why(facts);
    assert_eq!(found.causes, []);
    (found.verdict, found.is_measuring)
}

#[test]
fn a_healthy_group_gets_no_cause() {
    let mut facts = healthy(3, 6);
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
    // Producers replay old records, a short transaction is open, and the members were just deployed one by one.
    facts
        .partitions
        .iter_mut()
        .for_each(|it| it.log.as_mut().unwrap().age_ms = Some(86_400_000));
    facts.partitions[0].blocker = Some(Blocker {
        age_ms: 900,
        ..Blocker::default()
    });
    facts.rebalances = [3, 2, 3, 2, 3, 2, 3]
        .map(|members| (30_000, members))
        .into();
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
}

#[test]
fn a_group_without_members_is_stopped_unless_it_commits() {
    assert_eq!(kinds(&lagging(healthy(0, 2), None, 0)), ["no_members"]);
    assert_eq!(kinds(&lagging(healthy(0, 2), None, 300)), ["catching_up"]);
    assert_eq!(
        has_no_cause(&lagging(healthy(0, 2), None, 50)),
        (Verdict::Unknown, false)
    );
}

#[test]
fn a_partition_without_a_commit_does_not_hide_that_a_group_has_stopped() {
    let mut facts = lagging(healthy(0, 2), None, 0);
    (facts.partitions[1].committed, facts.partitions[1].still_ms) = (None, 0);
    assert_eq!(kinds(&facts), ["no_members"]);
    assert!(why(&facts).causes[0].detail.starts_with("It has at least "));
}

#[test]
fn several_causes_are_named_together() {
    let mut facts = with_fetcher(lagging(healthy(4, 4), Some(3), 0), 3, 40_000, 0);
    (facts.partitions[0].leaderless, facts.partitions[0].log) = (Some(vec![2, 3]), None);
    flow(&mut facts.partitions[1], 100, 0, 50_000);
    facts.partitions[1].blocker = Some(Blocker {
        id: Some("payer".into()),
        age_ms: 200_000,
        is_hanging: false,
    });
    facts.partitions[2].log.as_mut().unwrap().start = 999_900;
    assert_eq!(
        kinds(&facts),
        [
            "no_leader",
            "open_transaction",
            "lost_records",
            "hanging_member"
        ]
    );
    let causes = why(&facts).causes;
    assert_eq!(
        causes[0].detail,
        "No client can read there, because node 2 and node 3 are down."
    );
    assert!(
        causes[1]
            .detail
            .starts_with("The transaction of payer has been open for 3 min.")
    );
    assert_eq!(causes[3].title, "c3 at 10.0.0.1 has stopped reading");
}

#[test]
fn rebalances_count_unless_they_add_members() {
    let mut facts = lagging(healthy(4, 4), None, 300);
    let ages = |members: &[usize]| {
        members
            .iter()
            .zip((1..=members.len() as i64).rev())
            .map(|(it, at)| (at * 4_000, *it))
            .collect()
    };
    facts.rebalances = ages(&[1, 2, 2, 3, 3, 4, 4]);
    assert_eq!(kinds(&facts), ["catching_up"]);
    for members in [&[4, 3, 4, 3, 4, 3, 4][..], &[4; 7]] {
        facts.rebalances = ages(members);
        assert_eq!(kinds(&facts), ["rebalances"]);
    }
}

#[test]
fn a_lack_of_members_and_of_partitions_are_told_apart() {
    let few_members = lagging(healthy(2, 6), None, 50);
    assert_eq!(kinds(&few_members), ["too_few_members"]);
    assert_eq!(
        why(&few_members).causes[0].remedy,
        "Start more consumers. At this speed the group needs about 5."
    );
    assert_eq!(
        kinds(&lagging(healthy(3, 3), None, 50)),
        ["too_few_partitions"]
    );
    assert_eq!(
        kinds(&Facts {
            is_share: true,
            ..lagging(healthy(3, 3), None, 50)
        }),
        ["too_few_members"]
    );
    let falling = why(&lagging(healthy(2, 6), None, 200)).causes;
    assert_eq!(
        falling[0].detail,
        "600 records a second are produced, and 1,200 are consumed. At this rate the lag reaches zero in about 8 min."
    );
}

#[test]
fn one_member_is_slow_only_if_it_gets_no_more_than_the_others() {
    let mut facts = lagging(healthy(3, 3), Some(1), 40);
    assert_eq!(kinds(&facts), ["slow_member"]);
    flow(&mut facts.partitions[1], 900, 400, 50_000);
    assert_eq!(hot_partition(&facts), Some(1));
    facts.partitions[1].keys = Some(KeySample {
        records: 2_000,
        matches: 30,
        key: Some("a".to_owned()),
    });
    assert_eq!(has_no_cause(&facts), (Verdict::Unknown, false));
    facts.partitions[1].keys.as_mut().unwrap().matches = 1_500;
    assert_eq!(kinds(&facts), ["one_key"]);
}

#[test]
fn a_member_that_does_not_move_is_never_a_lack_of_members() {
    let stalled = || lagging(healthy(1, 4), None, 0);
    assert_eq!(
        kinds(&with_fetcher(stalled(), 0, 40_000, 0)),
        ["hanging_member"]
    );
    assert_eq!(
        kinds(&with_fetcher(stalled(), 0, 100, 49_000)),
        ["no_commits"]
    );
    assert_eq!(
        has_no_cause(&Facts {
            fetchers: None,
            ..stalled()
        }),
        (Verdict::Unknown, true)
    );
    // The member has just got its partitions.
    assert_eq!(
        has_no_cause(&Facts {
            rebalances: vec![(20_000, 1)],
            ..with_fetcher(stalled(), 0, 40_000, 0)
        }),
        (Verdict::Unknown, true)
    );
    let mut throttled = lagging(healthy(1, 4), None, 10);
    throttled.fetchers.as_mut().unwrap()[0].throttled_ms = Some(3_000);
    assert_eq!(kinds(&throttled), ["throttled"]);
}

#[test]
fn members_behind_one_address_are_told_apart_by_their_partitions() {
    let mut facts = lagging(healthy(2, 2), Some(1), 0);
    facts.members[1].client = facts.members[0].client.clone();
    facts.fetchers = Some(vec![
        fetcher(&facts, 0, 0, 0),
        fetcher(&facts, 1, 80_000, 0),
    ]);
    assert_eq!(kinds(&facts), ["hanging_member"]);
    // A third connection reads another topic. It may have fetched for the member before the watch began.
    let mut third = fetcher(&facts, 0, 0, 0);
    third.positions[0].topic = Uuid::max();
    facts.fetchers.as_mut().unwrap().push(third);
    assert_eq!(has_no_cause(&facts), (Verdict::Unknown, true));
    facts.fetchers.as_mut().unwrap()[2].watched_ms = 31_000;
    assert_eq!(kinds(&facts), ["hanging_member"]);
    // A consumer of another group has the same client id, and reads the same partition.
    facts.fetchers = Some(vec![
        fetcher(&facts, 1, 0, 10),
        fetcher(&facts, 1, 0, 49_000),
    ]);
    assert_eq!(has_no_cause(&facts).0, Verdict::Unknown);
}

#[test]
fn offsets_of_a_topic_that_no_member_reads_are_a_cause() {
    let mut facts = healthy(1, 2);
    (
        facts.partitions[1].topic,
        facts.partitions[1].topic_id,
        facts.partitions[1].owner,
    ) = ("old".into(), Uuid::max(), None);
    flow(&mut facts.partitions[1], 100, 0, 50_000);
    assert_eq!(
        why(&facts).causes[0].title,
        "No member reads 1 partition of old"
    );
}

#[test]
fn a_watch_gives_the_window_and_begins_again_after_a_rebalance() {
    let mut watches = Watches::default();
    let mut ask = |members, epoch, now_ms| {
        let mut facts = lagging(healthy(members, 2), None, 50);
        watches.complete("g", epoch, &mut facts, now_ms);
        (
            facts.window_ms,
            facts.partitions[0].still_ms,
            facts.changed_members,
        )
    };
    assert_eq!(ask(1, 1, 0), (0, 2_000, Vec::new()));
    assert_eq!(ask(1, 1, 30_000), (30_000, 30_000, Vec::new()));
    assert_eq!(ask(1, 1, 90_000).0, 60_000);
    assert_eq!(
        ask(2, 2, 91_000),
        (0, 2_000, vec!["c1 at 10.0.0.1".to_owned()])
    );
    assert_eq!(ask(2, 2, 200_000), (0, 2_000, Vec::new()));
}

#[test]
fn extreme_offsets_and_times_do_not_overflow() {
    for (committed, commit_ms) in [(i64::MAX, i64::MIN), (i64::MIN, i64::MAX), (-5, 0)] {
        let mut facts = lagging(healthy(2, 4), None, 50);
        for partition in &mut facts.partitions {
            (partition.committed, partition.commit_ms, partition.done) =
                (Some(committed), Some(commit_ms), 9);
        }
        assert!(!why(&facts).facts.is_empty());
    }
}

#[test]
fn short_pauses_of_healthy_readers_are_no_cause() {
    // Flink keeps a transaction open for each checkpoint, and commits without being a member.
    let mut facts = healthy(0, 1);
    facts.partitions[0].still_ms = 45_000;
    facts.partitions[0].blocker = Some(Blocker {
        age_ms: 45_000,
        ..Blocker::default()
    });
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
    // An old offset is left in a topic that the group no longer reads.
    let mut facts = healthy(1, 2);
    facts.partitions[1] = Partition {
        committed: Some(3),
        log: Some(Log {
            start: 10,
            end: 10,
            age_ms: None,
        }),
        ..Partition::default()
    };
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
}

#[test]
fn rates_are_those_between_commits_of_any_interval() {
    // The window of 20 s has one commit, which covers a minute at 85 records a second.
    let mut facts = lagging(healthy(1, 2), None, 255);
    for partition in &mut facts.partitions {
        (
            partition.before.as_mut().unwrap().commit_ms,
            partition.commit_ms,
        ) = (Some(0), Some(60_000));
    }
    assert_eq!(kinds(&facts), ["too_few_members"]);
    facts
        .partitions
        .iter_mut()
        .for_each(|it| it.still_ms = 55_000);
    assert_eq!(
        kinds(&with_fetcher(facts, 0, 0, 5_000)),
        ["too_few_members"]
    );
}

#[test]
fn a_group_that_has_never_committed_is_not_healthy() {
    let mut facts = healthy(1, 1);
    (facts.partitions[0].committed, facts.partitions[0].before) = (None, None);
    assert_eq!(has_no_cause(&facts), (Verdict::Unknown, true));
    assert_eq!(
        has_no_cause(&Facts {
            is_cut: true,
            ..healthy(1, 1)
        }),
        (Verdict::Unknown, false)
    );
}

#[test]
fn a_deployment_that_has_ended_is_the_last_cause() {
    let rebalances = [3, 2, 3, 2, 3, 2, 3]
        .map(|members| (200_000, members))
        .into();
    assert_eq!(
        kinds(&Facts {
            rebalances,
            ..lagging(healthy(3, 6), None, 50)
        }),
        ["too_few_members", "rebalances"]
    );
}

#[test]
fn a_falling_lag_beside_a_growing_one_names_its_partitions() {
    let mut facts = lagging(healthy(3, 3), None, 200);
    flow(&mut facts.partitions[0], 100, 20, 50_000);
    assert_eq!(kinds(&facts), ["slow_member", "catching_up"]);
    assert_eq!(
        why(&facts).causes[1].title,
        "Only the lag in orders-1 and orders-2 falls"
    );
}

#[test]
fn a_partition_without_a_commit_is_healthy_only_when_it_is_fetched_at_its_end() {
    let mut facts = with_fetcher(healthy(2, 2), 1, 0, 300);
    flow(&mut facts.partitions[1], 0, 0, 0);
    (facts.partitions[1].committed, facts.partitions[1].before) = (None, None);
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
    facts.fetchers.as_mut().unwrap()[1].positions.clear();
    assert_eq!(has_no_cause(&facts), (Verdict::Unknown, true));
}

#[test]
fn an_offset_beyond_the_end_of_the_log_is_not_healthy() {
    let mut facts = healthy(1, 1);
    facts.partitions[0].committed = Some(i64::MAX);
    assert_eq!(has_no_cause(&facts).0, Verdict::Unknown);
    let sentences = why(&facts).facts.join(" ");
    assert!(sentences.contains("and 115 were consumed"), "{sentences}");
    assert!(
        sentences.contains("beyond the end of the log in 1 partition"),
        "{sentences}"
    );
}

#[test]
fn a_gap_is_neither_unread_nor_a_rate() {
    const GAP: i64 = 1_000_000_000;
    let at = |committed: i64, done: i64, end: i64, gaps: Option<i64>| {
        let mut partition = Partition {
            committed: Some(committed),
            done,
            ..Partition::default()
        };
        let ahead = crate::answers::Ahead {
            end,
            high_watermark: Some(end.max(100 + GAP)),
            gaps,
            ..Default::default()
        };
        partition.set_log(&ahead, 0);
        let mark = partition.mark().unwrap();
        (
            partition.unread(),
            mark.consumed.unwrap() - GAP,
            mark.end - GAP,
        )
    };
    assert_eq!(at(95, 0, 100 + GAP, Some(GAP)), (5, 95, 100));
    assert_eq!(at(100, 0, 100, Some(GAP)), (0, 100, 100));
    assert_eq!(at(100, 0, 103 + GAP, Some(GAP)), (3, 100, 103));
    assert_eq!(at(102 + GAP, 0, 103 + GAP, None), (1, 102, 103));
    // A share group has finished the gap, but not the record before it.
    assert_eq!(at(99, GAP, 103 + GAP, Some(GAP)), (4, 99, 103));
}

#[test]
fn a_group_with_young_unread_records_learns_why_it_is_not_behind() {
    let found = why(&healthy(1, 1));
    assert_eq!(found.verdict, Verdict::Healthy);
    let expected =
        "The oldest of them is 3 s old. A group counts as behind once that age reaches 60 s.";
    assert_eq!(found.facts[1], expected);
}

#[test]
fn a_group_without_offsets_in_some_partitions_does_not_catch_up() {
    let mut facts = lagging(healthy(1, 6), None, 500);
    assert_eq!(kinds(&facts), ["catching_up"]);
    for partition in &mut facts.partitions[2..] {
        partition.committed = None;
        partition.before.as_mut().unwrap().consumed = None;
    }
    let found = why(&facts);
    assert_eq!(kinds(&facts), ["not_begun"]);
    assert_eq!(
        found.causes[0].title,
        "The group has committed nothing in 4 partitions"
    );
    assert!(
        found.facts[0].contains("at least 100,000 unread"),
        "{:?}",
        found.facts
    );
}

/// A share group that has not moved in one partition with 50,000 old records. `change` fills its window.
fn queue(members: usize, hold: Hold, change: impl FnOnce(&mut ReportedWindow)) -> Facts {
    let mut facts = lagging(healthy(members, 1), None, 0);
    let blocker = HeldRecord {
        offset: 950_000,
        deliveries: 2,
        hold,
        member: Some("m0".into()),
        due_in_ms: 40_000,
        behind: 0,
        key: NamedKey::new(b"c-7"),
    };
    let mut window = ReportedWindow {
        unfinished: 50_000,
        blocker: Some(blocker),
        ..ReportedWindow::default()
    };
    change(&mut window);
    facts.is_share = true;
    facts.partitions[0].window = Some(window);
    facts
}

fn one_key(window: &mut ReportedWindow) {
    (window.size, window.unfinished, window.is_full) = (10_000, 10_000, true);
    (window.locked, window.behind_key) = (1, 9_999);
    window.blocker.as_mut().unwrap().behind = 9_999;
}

#[test]
fn records_that_wait_for_their_time_are_no_stall_and_no_lack_of_members() {
    for members in [0, 3] {
        for (hold, kind) in [(Hold::Delay, "delay"), (Hold::Backoff, "backoff")] {
            let facts = queue(members, hold, |it| it.not_due = 50_000);
            assert_eq!(kinds(&facts), [kind]);
            assert!(!why(&facts).is_measuring);
        }
    }
    // A steady stream of delayed records: members hold the oldest ones.
    let mut steady = queue(3, Hold::Locked, |it| (it.not_due, it.locked) = (49_900, 60));
    flow(&mut steady.partitions[0], 100, 100, 50_000);
    assert_eq!(kinds(&steady), ["not_due"]);
    // One due record is enough work for a first member.
    let due = queue(0, Hold::Delay, |it| it.not_due = 49_999);
    assert_eq!(kinds(&due), ["no_members"]);
}

#[test]
fn a_queue_is_behind_only_by_its_due_records() {
    let verdict = |not_due, age_ms| {
        let mut facts = queue(3, Hold::Delay, |it| it.not_due = not_due);
        facts.window_ms = 120_000;
        let partition = &mut facts.partitions[0];
        partition.not_due = Some(not_due);
        partition.log.as_mut().unwrap().age_ms = age_ms;
        why(&facts).verdict
    };
    assert_eq!(verdict(50_000, None), Verdict::Healthy);
    assert_eq!(verdict(49_000, Some(2000)), Verdict::Healthy);
    assert_ne!(verdict(49_000, Some(90_000)), Verdict::Healthy);
}

#[test]
fn a_key_that_fills_the_window_is_hot_while_it_moves() {
    let mut facts = queue(3, Hold::Locked, one_key);
    assert_eq!(kinds(&facts), ["locked", "full_window"]);
    let found = why(&facts);
    let detail = "Offset 950000 of orders-0, with the key c-7, is locked by c0 at 10.0.0.1, in attempt 2. 9,999 records of its key wait for it.";
    assert_eq!(found.causes[0].detail, detail);
    let summary = found.queue.unwrap();
    assert_eq!((summary.waiting, summary.locked), (49_999, 1));
    assert_eq!(summary.blocker.unwrap().detail, detail);
    flow(&mut facts.partitions[0], 100, 50, 50_000);
    assert_eq!(kinds(&facts), ["hot_key", "full_window"]);
    // The leader has not refilled the window yet.
    let window = facts.partitions[0].window.as_mut().unwrap();
    (window.unfinished, window.behind_key, window.is_full) = (9_000, 8_999, false);
    assert_eq!(kinds(&facts), ["hot_key", "full_window"]);
}

#[test]
fn a_full_window_with_more_keys_than_members_needs_members() {
    let mut facts = queue(3, Hold::Locked, |it| {
        one_key(it);
        (it.locked, it.behind_key) = (3, 9_900);
        it.blocker.as_mut().unwrap().behind = 99;
    });
    flow(&mut facts.partitions[0], 100, 50, 50_000);
    assert_eq!(kinds(&facts), ["too_few_members"]);
}

#[test]
fn expired_locks_are_a_cause_even_if_the_lag_falls() {
    let falling = |change: fn(&mut ReportedWindow)| {
        let mut facts = queue(3, Hold::Locked, change);
        flow(&mut facts.partitions[0], 10, 100, 50_000);
        facts
    };
    assert_eq!(kinds(&falling(|_| ())), ["catching_up"]);
    let facts = falling(|it| (it.expired_locks, it.redeliveries) = (40, 35));
    assert_eq!(kinds(&facts), ["expired_locks"]);
    assert!(
        why(&facts).causes[0]
            .remedy
            .contains("share.record.lock.duration.ms")
    );
    assert_eq!(kinds(&falling(|it| it.redeliveries = 35)), ["redeliveries"]);
    assert_eq!(
        kinds(&falling(|it| it.deleted = 1)),
        ["lost_records", "catching_up"]
    );
}

#[test]
fn letters_are_a_cause_only_with_an_error() {
    let mut facts = queue(0, Hold::Letter, |it| (it.unfinished, it.letters) = (5, 5));
    flow(&mut facts.partitions[0], 0, 0, 5);
    assert_eq!(has_no_cause(&facts), (Verdict::Healthy, false));
    facts.partitions[0].window.as_mut().unwrap().letter_error = Some("the disk is full".to_owned());
    assert_eq!(kinds(&facts), ["letters_not_written"]);
    let detail = &why(&facts).causes[0].detail;
    assert!(detail.ends_with("5 dead letters has failed: the disk is full."));
}

#[test]
fn keys_are_named_as_text_or_hex_unless_they_are_long() {
    let name = |key: &[u8]| NamedKey::new(key).map(|it| (it.text, it.is_hex));
    assert_eq!(name("ü".as_bytes()), Some(("ü".to_owned(), false)));
    assert_eq!(name(&[0, 0xff]), Some(("00ff".to_owned(), true)));
    assert_eq!(name(&[b'k'; NamedKey::MAX_BYTES + 1]), None);
}
