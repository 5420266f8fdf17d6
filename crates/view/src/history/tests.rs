use super::*;
use crate::Readings;
use crate::figures::{Figures, Lag, TopicFigures};

const TOPIC: Uuid = Uuid::from_u128(1);
const NOW_MS: i64 = 1_700_000_000_000;

fn lag_of(group: &str, records: i64) -> GroupLag {
    let lag = Lag {
        records,
        age_ms: Some(records * 10),
        known_partitions: 1,
        ..Lag::default()
    };
    GroupLag {
        id: group.into(),
        topics: vec![(TOPIC, lag)],
    }
}

fn lag(group: &str) -> Subject {
    Subject::Lag {
        group: group.to_owned(),
        is_share: false,
        topics: None,
    }
}

/// The history of a node that receives 100 records a second in these steps.
fn recorded(steps: impl Iterator<Item = i64>, lags: impl Fn(i64) -> Vec<GroupLag>) -> History {
    let (mut history, mut readings) = (History::default(), Readings::default());
    for step in steps {
        let topic = TopicFigures {
            id: TOPIC,
            records_in: step as u64 * 1500,
            ..TopicFigures::default()
        };
        let figures = Figures {
            uptime_ms: (step * STEP_MS) as u64,
            topics: vec![topic],
            ..Figures::default()
        };
        readings.answered(1, figures, 0);
        history.record(
            step * STEP_MS,
            readings.reading(1).unwrap(),
            &lags(step),
            |_| true,
        );
    }
    history
}

/// The merged history of nodes, each with its present step.
fn merged(subject: &Subject, span: Span, nodes: &[(&History, i64)]) -> Merged {
    let answers = nodes.iter().zip(1..).map(|((history, step), node)| {
        (node, Some(history.read(subject, span, step * STEP_MS + 1)))
    });
    merge(subject, span, &Vec::from_iter(answers), NOW_MS)
}

fn rounded(merged: &Merged, at: usize) -> Vec<Option<i64>> {
    merged
        .points
        .iter()
        .map(|it| it.1[at].map(|value| value.round() as i64))
        .collect()
}

#[test]
fn a_day_has_the_mean_of_traffic_and_the_highest_lag() {
    let history = recorded(0..=7_000, |step| {
        vec![lag_of("g", if step == 6_970 { 900 } else { 5 })]
    });
    for (span, points) in [(Span::Hour, 240), (Span::Day, 288)] {
        let traffic = merged(&Subject::Traffic(None), span, &[(&history, 7_000)]);
        assert_eq!(
            (rounded(&traffic, 0), traffic.gaps),
            (vec![Some(100); points], Vec::new())
        );
    }
    let day = rounded(&merged(&lag("g"), Span::Day, &[(&history, 7_000)]), 1);
    assert_eq!(day[284..], [Some(5), Some(900), Some(5), Some(5)]);
}

#[test]
fn values_of_any_size_keep_their_first_three_digits() {
    for records in (0..63).map(|bit| (1_i64 << bit) / 20) {
        let history = recorded(0..1, |_| vec![lag_of("g", records)]);
        let kept = history.read(&lag("g"), Span::Hour, 0).points[0][1].unwrap();
        assert!(
            (kept - records as f64).abs() <= records as f64 * 0.0004,
            "{records}: {kept}"
        );
    }
}

#[test]
fn a_group_that_moves_keeps_its_history() {
    // The second node started 1,000 steps earlier. Both have the group in one step.
    let first = recorded(0..=5, |step| {
        Vec::from_iter((step <= 3).then(|| lag_of("g", step)))
    });
    let second = recorded(1_000..=1_005, |step| {
        Vec::from_iter((step >= 1_003).then(|| lag_of("g", step - 1_000)))
    });
    let both = merged(&lag("g"), Span::Hour, &[(&first, 5), (&second, 1_005)]);
    assert_eq!(rounded(&both, 1), Vec::from_iter((0..=5).map(Some)));
    assert_eq!((both.points[5].0, both.gaps), (NOW_MS - 1, Vec::new()));
}

#[test]
fn gaps_have_their_node_and_their_reason() {
    let paused = recorded((0..4).chain(7..10), |_| Vec::new());
    let restarted = recorded(0..2, |_| Vec::new());
    let subject = Subject::Traffic(None);
    let read =
        |history: &History, step: i64| Some(history.read(&subject, Span::Hour, step * STEP_MS));
    let all = merge(
        &subject,
        Span::Hour,
        &[(1, read(&paused, 9)), (2, read(&restarted, 1)), (3, None)],
        9 * STEP_MS,
    );
    let gaps: Vec<_> = all
        .gaps
        .iter()
        .map(|it| {
            (
                it.node,
                it.reason,
                it.from_ms / STEP_MS,
                it.until_ms / STEP_MS,
            )
        })
        .collect();
    assert_eq!(
        gaps,
        [
            (1, GapReason::NotRecorded, 4, 7),
            (2, GapReason::Started, 0, 8),
            (3, GapReason::Silent, 0, 9)
        ]
    );
    let (unknown, one) = (None, Some(100));
    assert_eq!(
        rounded(&all, 0),
        [
            unknown,
            one,
            one,
            one,
            unknown,
            unknown,
            unknown,
            unknown,
            one,
            Some(200)
        ]
    );
}

#[test]
fn a_recording_that_has_stopped_keeps_its_times() {
    let history = recorded(0..3, |_| vec![lag_of("g", 1)]);
    let later = merged(&lag("g"), Span::Hour, &[(&history, 6)]);
    assert_eq!(
        rounded(&later, 1),
        [Some(1), Some(1), Some(1), None, None, None, None]
    );
}

#[test]
fn the_groups_with_the_highest_lag_have_a_history() {
    let lags = |step| {
        let records = |at: i64| {
            if at == 4_999 && step >= 2 {
                800
            } else {
                10 - at / 1_000
            }
        };
        (0..5_000)
            .map(|at| lag_of(&format!("g{at}"), records(at)))
            .collect()
    };
    let history = recorded(0..4, lags);
    assert_eq!(history.lags.series.len(), MAX_LAGS);
    let points = |group| rounded(&merged(&lag(group), Span::Hour, &[(&history, 3)]), 1);
    assert_eq!(
        (points("g0"), points("g4999"), points("g4998")),
        (vec![Some(10); 4], vec![Some(800); 2], Vec::new())
    );
    assert!(history.read(&lag("g4998"), Span::Hour, 0).is_full);
}

#[test]
fn hidden_topics_are_in_no_sum() {
    let history = recorded(0..3, |_| vec![lag_of("g", 7)]);
    let others = Some(BTreeSet::from([Uuid::from_u128(2)]));
    for subject in [
        Subject::Traffic(others.clone()),
        Subject::Lag {
            group: "g".to_owned(),
            is_share: false,
            topics: others,
        },
    ] {
        assert_eq!(merged(&subject, Span::Hour, &[(&history, 2)]).points, []);
    }
}
