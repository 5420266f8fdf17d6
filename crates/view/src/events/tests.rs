use super::*;

const ALL: [(u64, u64); 1] = [(0, u64::MAX)];

fn of_topic(kind: Kind, node: i32, topic: &str) -> Event {
    Event {
        topics: BTreeMap::from([(topic.into(), 1)]),
        ..Event::new(kind, Some(node))
    }
}

/// The answer of a node whose events have a kind, a node, entries and a time.
fn answer(own: i32, events: &[(Kind, i32, (u64, u64), i64)], now_ms: i64) -> (i32, NodeEvents) {
    let mut log = EventLog::default();
    for &(kind, node, entries, at_ms) in events {
        log.push(own, of_topic(kind, node, "t"), entries, at_ms);
    }
    (
        own,
        NodeEvents {
            events: log.list(&ALL, now_ms),
            applied: 100,
            fencings: Vec::new(),
        }
        .at(1_000_000),
    )
}

fn kinds_and_times(events: &[Event]) -> Vec<(Kind, i64)> {
    events
        .iter()
        .map(|it| (it.kind, it.times_ms.0 - 1_000_000))
        .collect()
}

#[test]
fn ten_thousand_leader_changes_become_one_event() {
    let mut log = EventLog::default();
    for entry in 0..10_000 {
        for kind in [Kind::LeadersLeft, Kind::IsrShrank] {
            log.push(
                1,
                of_topic(kind, 3, &format!("t{}", entry % 7)),
                (entry, entry),
                entry as i64,
            );
        }
    }
    let events = log.list(&ALL, 10_000);
    let found: Vec<_> = events
        .iter()
        .map(|it| (it.kind, it.count(), it.topics.len()))
        .collect();
    assert_eq!(
        found,
        [(Kind::LeadersLeft, 10_000, 7), (Kind::IsrShrank, 10_000, 7)]
    );
    assert_eq!(
        (events[0].entries, events[0].times_ms),
        ((0, 9_999), (-10_000, -1))
    );
}

#[test]
fn the_log_is_bounded_and_names_what_it_has_dropped() {
    let mut log = EventLog::default();
    for entry in 0..3_000 {
        log.push(1, Event::new(Kind::NodeServes, Some(2)), (entry, entry), 0);
    }
    let events = log.list(&ALL, 0);
    assert_eq!(
        (events.len(), events[0].kind, events[0].entries),
        (MAX_EVENTS + 1, Kind::GapDropped, (0, 999))
    );
    for entry in 3_000..3_300 {
        let topics = (0..1_000).map(|at| (format!("t{at}").into(), 1)).collect();
        log.push(
            1,
            Event {
                topics,
                ..Event::new(Kind::NodeLeaving, Some(2))
            },
            (entry, entry),
            0,
        );
    }
    assert_eq!(
        log.list(&ALL, 0)
            .iter()
            .map(|it| it.topics.len())
            .sum::<usize>(),
        200_000
    );
}

#[test]
fn other_nodes_fill_gaps_whatever_their_clocks_show() {
    // Node 3 was paused from -9 s to -2 s. The clock of node 1 is a minute ahead.
    let own = answer(
        3,
        &[
            (Kind::GapStart, 3, (0, 9), -50_000),
            (Kind::IsrShrank, 3, (19, 19), -2_000),
            (Kind::GapFenced, 3, (20, 29), -2_000),
            (Kind::NodeServes, 3, (30, 30), -1_000),
        ],
        0,
    );
    let mut other = answer(
        1,
        &[
            (Kind::GapStart, 1, (0, 4), 0),
            (Kind::NodeStarted, 3, (8, 8), 9_000),
            (Kind::NodeFenced, 3, (20, 20), 53_000),
            (Kind::LeadersLeft, 3, (20, 20), 53_000),
            (Kind::NodeServes, 3, (30, 30), 59_000),
        ],
        60_000,
    );
    other.1.fencings.push(Fencing {
        node: 3,
        entry: 21,
        has_ended: false,
        since_ms: 991_000,
    });
    let events = merge(&own, &[other]);
    assert_eq!(
        kinds_and_times(&events),
        [
            (Kind::GapStart, -60_000),
            (Kind::NodeStarted, -51_000),
            (Kind::NodeSilent, -9_000),
            (Kind::IsrShrank, -7_000),
            (Kind::NodeFenced, -7_000),
            (Kind::LeadersLeft, -7_000),
            (Kind::NodeServes, -1_000),
        ]
    );
    let failover = Failover::last(&events, None).unwrap();
    assert_eq!(
        (
            failover.node,
            failover.began.kind,
            failover.fenced.unwrap().controller
        ),
        (3, Kind::NodeSilent, Some(1))
    );
    assert_eq!(
        (
            failover.new_leaders.len(),
            failover.started,
            failover.serves.is_some()
        ),
        (1, None, true)
    );
    assert_eq!(Failover::last(&events, Some(2)), None);
}

#[test]
fn a_gap_stays_if_no_node_knows_more() {
    let own = answer(1, &[(Kind::GapSnapshot, 1, (10, 50), 0)], 0);
    let restarted = answer(2, &[(Kind::GapStart, 2, (0, 60), 0)], 0);
    let behind = (
        3,
        NodeEvents {
            applied: 40,
            ..NodeEvents::default()
        },
    );
    assert_eq!(
        kinds_and_times(&merge(&own, &[restarted, behind])),
        [(Kind::GapSnapshot, 0)]
    );
}

#[test]
fn a_failover_has_only_the_steps_of_the_last_absence() {
    let steps = [
        Kind::NodeFenced,
        Kind::NodeStarted,
        Kind::NodeServes,
        Kind::IsrGrew,
        Kind::LeadersCame,
        Kind::NodeStopping,
        Kind::LeadersLeft,
        Kind::NodeFenced,
        Kind::NodeStarted,
    ];
    let events: Vec<_> = steps
        .into_iter()
        .zip(0..)
        .map(|(kind, at)| (kind, 2, (at, at), at as i64))
        .collect();
    let events = answer(1, &events, 0).1.events;
    let failover = Failover::last(&events, Some(2)).unwrap();
    let entry = |step: Option<&Event>| step.map(|it| it.entries.0);
    assert_eq!(failover.began.kind, Kind::NodeStopping);
    assert_eq!(
        [
            failover.fenced,
            failover.started,
            failover.serves,
            failover.in_sync,
            failover.leads
        ]
        .map(entry),
        [Some(7), Some(8), None, None, None]
    );
}

#[test]
fn a_topic_that_is_created_again_gets_a_new_event() {
    let steps = [
        (Kind::TopicCreated, "a"),
        (Kind::TopicDeleted, "a"),
        (Kind::TopicCreated, "b"),
        (Kind::TopicCreated, "a"),
    ];
    let mut log = EventLog::default();
    for ((kind, topic), entry) in steps.into_iter().zip(0..) {
        log.push(1, of_topic(kind, 1, topic), (entry, entry), 0);
    }
    let events = log.list(&ALL, 0);
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| (it.kind, it.count()))),
        [
            (Kind::TopicCreated, 2),
            (Kind::TopicDeleted, 1),
            (Kind::TopicCreated, 1)
        ]
    );
}
