//! The memory of a full history. This test is alone in its process, so that the process grows by nothing else.
#![allow(clippy::unwrap_used)]

use dlog_view::Readings;
use dlog_view::figures::{Figures, GroupLag, Lag, TopicFigures};
use dlog_view::history::{History, STEP_MS, Span, Subject};
use uuid::Uuid;

fn resident_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .unwrap();
    line.trim().trim_end_matches("kB").trim().parse().unwrap()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_history_of_5000_groups_stays_below_5_mib() {
    let topics = (0..1_000).map(|id| TopicFigures {
        id: Uuid::from_u128(id),
        ..TopicFigures::default()
    });
    let mut readings = Readings::default();
    for uptime_ms in [0, 1] {
        readings.answered(
            1,
            Figures {
                uptime_ms,
                topics: topics.clone().collect(),
                ..Figures::default()
            },
            0,
        );
    }
    let lags = (0..5_000).map(|at| GroupLag {
        id: format!("group-{at}").into(),
        topics: vec![(
            Uuid::nil(),
            Lag {
                records: at,
                ..Lag::default()
            },
        )],
    });
    let lags: Vec<_> = lags.collect();
    let before_kib = resident_kib();
    let mut history = History::default();
    for step in 0..30 {
        // The steps are an hour apart.
        history.record(
            step * 240 * STEP_MS,
            readings.reading(1).unwrap(),
            &lags,
            |_| true,
        );
    }
    let used_kib = resident_kib() - before_kib;
    println!("{used_kib} KiB");
    assert!(used_kib < 5 << 10, "{used_kib} KiB");
    let subject = Subject::Lag {
        group: "group-4999".to_owned(),
        is_share: false,
        topics: None,
    };
    assert!(history.read(&subject, Span::Day, 0).points[0][1].is_some());
}
