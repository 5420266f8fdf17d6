//! Snapshots of three nodes with one topic, while nodes fall silent and leaders change.

use std::collections::BTreeSet;

use dlog_metadata::record::ReportedIsr;
use dlog_metadata::record::{ENCODING_VERSION, PartitionState};
use dlog_metadata::{MetadataImage, MetadataRecord};
use uuid::Uuid;

use crate::figures::{Figures, GroupFigures, GroupLag, Lag, TopicFigures};
use crate::{Contact, Facts, Readings, Snapshot};

/// The topic `t`, with one partition for each of these leaders.
fn image(leaders: &[i32]) -> MetadataImage {
    let nodes = (1..=3).map(|node_id| MetadataRecord::BrokerRegistered {
        node_id,
        endpoints: Vec::new(),
        rack: None,
        directory_id: None,
        epoch: node_id.into(),
        reads: ENCODING_VERSION,
        run: None,
    });
    let created = MetadataRecord::TopicCreated {
        topic_id: Uuid::nil(),
        name: "t".to_owned(),
        has_given_replicas: true,
    };
    let added = MetadataRecord::PartitionsAdded {
        topic_id: Uuid::nil(),
        first: 0,
        partitions: leaders
            .iter()
            .map(|it| PartitionState::new(vec![*it]))
            .collect(),
    };
    let mut image = MetadataImage::default();
    for record in nodes.chain([created, added]) {
        image.apply(&record).unwrap();
    }
    image
}

fn snapshot(leaders: &[i32], down: &[i32], readings: &Readings) -> Snapshot {
    snapshot_of(true, leaders, down, readings)
}

fn snapshot_of(
    is_of_clients: bool,
    leaders: &[i32],
    down: &[i32],
    readings: &Readings,
) -> Snapshot {
    let facts = Facts {
        image: &image(leaders),
        controller: Some(1),
        voters: &BTreeSet::new(),
        is_there: &|node| !down.contains(&node),
        reported_isr: &|_, _, now| ReportedIsr::of(now, |node| !down.contains(&node), &[]),
        is_internal: &|_| false,
        is_of_clients: &|_| is_of_clients,
        min_insync: &|_, _| 1,
        reasons_to_keep: &|_| Vec::new(),
    };
    Snapshot::new(&facts, readings)
}

fn counters(uptime_ms: u64, records_in: u64, led_bytes: u64) -> Figures {
    Figures {
        uptime_ms,
        produce_latency: vec![(50, records_in), (100, records_in / 50)],
        topics: vec![TopicFigures {
            records_in,
            led_bytes,
            ..TopicFigures::default()
        }],
        ..Figures::default()
    }
}

fn with_group(kind: &str, is_coordinator: bool, records: Option<i64>) -> Figures {
    let group = GroupFigures {
        id: "g".into(),
        kind: kind.to_owned(),
        state: "Stable".to_owned(),
        members: 1,
    };
    let lag = records.map(|records| GroupLag {
        id: "g".into(),
        topics: vec![(
            Uuid::nil(),
            Lag {
                records,
                ..Lag::default()
            },
        )],
    });
    Figures {
        groups: Vec::from_iter(is_coordinator.then_some(group)),
        has_all_lags: lag.is_some(),
        lags: Vec::from_iter(lag),
        ..Figures::default()
    }
}

#[test]
fn a_value_is_unknown_until_all_leaders_have_reported_it() {
    let mut readings = Readings::default();
    let topic = |readings: &Readings| {
        let topic = snapshot(&[1, 2], &[], readings).topics.remove(0);
        (
            topic.size.map(|it| it.bytes),
            topic.traffic.map(|it| it.records_in),
        )
    };
    readings.answered(1, counters(0, 0, 10), 0);
    assert_eq!(topic(&readings), (None, None));
    readings.answered(2, counters(0, 0, 20), 0);
    assert_eq!(topic(&readings), (Some(30), None));
    readings.answered(1, counters(2000, 100, 10), 0);
    readings.answered(2, counters(1000, 100, 20), 0);
    assert_eq!(topic(&readings), (Some(30), Some(150.0)));
    assert_eq!(
        snapshot(&[1, 2], &[], &readings).produce_p99_us(),
        Some(100)
    );
    let restarted = Figures {
        started_ms: 1,
        ..counters(9000, 5, 20)
    };
    readings.answered(2, restarted, 0);
    assert_eq!(topic(&readings), (Some(30), None));
}

#[test]
fn a_silent_leader_keeps_its_size_until_another_node_leads() {
    let mut readings = Readings::default();
    readings.answered(1, counters(0, 0, 10), 7);
    readings.answered(2, counters(0, 0, 10), 8);
    readings.missed(1, Contact::Silent);
    let topic = |leader| {
        let topic = snapshot(&[leader], &[1], &readings).topics.remove(0);
        (
            topic.size.map(|it| it.bytes),
            topic.old_since_ms,
            topic.health.without_leader,
        )
    };
    assert_eq!(topic(1), (Some(10), Some(7), 1));
    assert_eq!(topic(2), (Some(10), None, 0));
}

#[test]
fn a_group_that_has_moved_is_listed_once_with_its_new_lag() {
    let mut readings = Readings::default();
    let groups = |readings: &Readings| {
        let groups = snapshot(&[1], &[], readings).groups.into_iter();
        let lag = |lag: Option<Vec<crate::TopicLag>>| lag.map(|lag| lag[0].lag.records);
        Vec::from_iter(groups.map(|it| (it.coordinator, it.old_since_ms, lag(it.lag))))
    };
    readings.answered(3, with_group("consumer", true, Some(5)), 7);
    readings.missed(3, Contact::Silent);
    assert_eq!(groups(&readings), [(3, Some(7), Some(5))]);
    readings.answered(2, with_group("consumer", true, None), 8);
    assert_eq!(
        groups(&readings),
        [(2, Some(7), Some(5))],
        "the old lag stands in"
    );
    readings.answered(2, with_group("consumer", true, None), 70_000);
    assert_eq!(groups(&readings), [(2, None, None)]);
    readings.answered(2, with_group("consumer", true, Some(6)), 9);
    assert_eq!(groups(&readings), [(2, None, Some(6))]);
}

#[test]
fn the_lag_of_a_share_group_needs_all_nodes() {
    let mut readings = Readings::default();
    let lag = |readings: &Readings| {
        let lag = snapshot(&[1], &[], readings).groups.remove(0).lag;
        lag.map(|lag| lag[0].lag.records)
    };
    readings.answered(1, with_group("share", true, Some(1)), 0);
    readings.answered(2, with_group("share", false, Some(2)), 0);
    assert_eq!(lag(&readings), None);
    readings.answered(3, with_group("share", false, Some(4)), 0);
    assert_eq!(lag(&readings), Some(7));
}

#[test]
fn only_a_topic_that_clients_need_lacks_a_leader() {
    for (is_of_clients, without_leader) in [(true, 1), (false, 0)] {
        let snapshot = snapshot_of(is_of_clients, &[1], &[1], &Readings::default());
        let health = snapshot.topics[0].health;
        let counts = [
            health.without_leader,
            health.below_minimum,
            health.under_replicated,
        ];
        assert_eq!(counts, [without_leader; 3]);
    }
}
