use dlog_broker_testing::{apply, registered, serves, topic_records};
use dlog_controller::elections;
use dlog_metadata::MetadataRecord;
use dlog_metadata::record::PartitionState;
use dlog_metadata::verdicts::{Stage, Verdict, set_verdict};
use dlog_view::condition::{NoVerdict, State};
use dlog_view::events::of_records;

use super::*;

const STALL: Sign = Sign::Stall { for_ms: 1_000 };
const HEALTHY: Observation = Observation {
    presence: Presence::Serving,
    condition: None,
    is_reporting: true,
    left_isrs: 0,
};

fn condition(state: State) -> Condition {
    Condition {
        node: 3,
        state,
        is_fenced: false,
        is_demoted: false,
    }
}

fn with(state: State) -> Observation {
    Observation {
        condition: Some(condition(state)),
        ..HEALTHY
    }
}

/// The lines of five minutes with one observation a second, each with its second.
fn lines(observe: impl Fn(u64) -> Observation) -> Vec<(u64, Notice)> {
    let (mut history, mut lines) = (History::default(), Vec::new());
    for second in 0..300 {
        let due = history.advance(&observe(second), Duration::from_secs(second));
        lines.extend(due.into_iter().map(|notice| (second, notice)));
    }
    lines
}

#[test]
fn a_finding_and_its_verdict_give_one_warning() {
    let stalled = State::Degraded(STALL);
    let blocked = State::Degraded(Sign::Blocked { for_ms: 2_000 });
    let found = lines(|second| match second {
        0..2 => with(State::Sick(STALL, NoVerdict::Undecided)),
        2..20 => with([stalled, blocked][second as usize % 2]),
        20..30 => with(State::Recovering),
        _ => HEALTHY,
    });
    let expected = [
        (2, Notice::Degraded(condition(stalled))),
        (3, Notice::SignChanged(condition(blocked))),
        (20, Notice::Recovering(condition(State::Recovering))),
        (30, Notice::Recovered),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_flickering_finding_gives_one_warning() {
    for (reason, due) in [(NoVerdict::Alone, 0), (NoVerdict::Undecided, 5)] {
        let sick = State::Sick(STALL, reason);
        let found = lines(|second| match second {
            ..=200 if second.is_multiple_of(5) => with(sick),
            _ => HEALTHY,
        });
        assert_eq!(
            found,
            [
                (due, Notice::Sick(condition(sick))),
                (260, Notice::Recovered)
            ]
        );
    }
}

#[test]
fn a_dead_node_gives_one_warning_and_a_planned_stop_none() {
    let unreachable = with(State::Sick(Sign::Unreachable, NoVerdict::Undecided));
    let absence = |presence: Presence| {
        lines(|second| match second {
            10..100 => Observation {
                presence,
                ..unreachable
            },
            _ => HEALTHY,
        })
    };
    assert_eq!(
        absence(Presence::Fenced),
        [(10, Notice::Down), (100, Notice::Back)]
    );
    assert_eq!(
        absence(Presence::Ended),
        [(11, Notice::Down), (100, Notice::Back)]
    );
    assert!(absence(Presence::Planned).is_empty());
}

#[test]
fn a_fenced_node_with_a_verdict_is_down_only_when_its_reports_end() {
    let stalled = State::Degraded(STALL);
    let found = lines(|second| match second {
        0..3 => with(stalled),
        _ => Observation {
            presence: Presence::Fenced,
            is_reporting: second < 40,
            ..with(stalled)
        },
    });
    assert_eq!(
        found,
        [
            (0, Notice::Degraded(condition(stalled))),
            (40, Notice::Down)
        ]
    );
}

#[test]
fn shrunken_isrs_are_summed_up() {
    let found = lines(|second| Observation {
        left_isrs: if second < 10 { 100 } else { 0 },
        ..HEALTHY
    });
    assert_eq!(
        found,
        [(2, Notice::LeftIsrs(300)), (62, Notice::LeftIsrs(700))]
    );
}

#[test]
fn only_shrinks_without_another_line_are_counted() {
    let mut before = MetadataImage::default();
    apply(
        &mut before,
        (1..=3).flat_map(|node| [registered(node, None), serves(node)]),
    );
    apply(
        &mut before,
        topic_records("t", vec![PartitionState::new(vec![1, 2, 3]); 4]),
    );
    let life = |life| MetadataRecord::BrokerLifeChanged {
        node_id: 3,
        epoch: 3,
        life,
    };
    let verdict = Verdict {
        sign: STALL,
        stage: Stage::Degraded,
        relapses: 0,
    };
    for (cause, expected) in [
        (None, (Some(4), false, 0)),
        (Some(life(BrokerLife::Fenced)), (None, false, 0)),
        (Some(life(BrokerLife::Stopping)), (None, true, 0)),
        (Some(set_verdict(3, Some(verdict))), (None, false, 1)),
    ] {
        let mut records = elections::fence(&before, 3, &|_, _| 2);
        records.extend(cause);
        let (mut after, tally) = (before.clone(), Tally::default());
        apply(&mut after, records.clone());
        tally.note(&before, &after, &of_records(&before, &after, &records));
        let is_planned = tally.has_announced_stop(after.broker(3).unwrap());
        let left_isrs = tally.take_left_isrs().remove(&3);
        assert_eq!((left_isrs, is_planned, tally.verdicts()), expected);
    }
}
