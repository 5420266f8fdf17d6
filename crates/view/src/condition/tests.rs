use dlog_metadata::MetadataRecord;
use dlog_metadata::record::ENCODING_VERSION;

use super::*;
use crate::events::of_records;

const SLOW: Sign = Sign::Slow {
    sync_us: 2_000_000,
    peers_us: Some(2_100),
};
const STALL: Sign = Sign::Stall { for_ms: 3_400 };

fn life(node_id: i32, life: BrokerLife) -> MetadataRecord {
    MetadataRecord::BrokerLifeChanged {
        node_id,
        epoch: node_id.into(),
        life,
    }
}

fn verdict(stage: Stage) -> MetadataRecord {
    verdicts::set_verdict(
        1,
        Some(Verdict {
            sign: SLOW,
            stage,
            relapses: 0,
        }),
    )
}

/// Active nodes, after these records.
fn image(nodes: i32, records: &[MetadataRecord]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for node_id in 1..=nodes {
        let registered = MetadataRecord::BrokerRegistered {
            node_id,
            endpoints: Vec::new(),
            rack: None,
            directory_id: None,
            epoch: node_id.into(),
            reads: ENCODING_VERSION,
            run: None,
        };
        image.apply(&registered).unwrap();
        image.apply(&life(node_id, BrokerLife::Active)).unwrap();
    }
    for record in records {
        image.apply(record).unwrap();
    }
    image
}

/// The condition of node 1.
fn condition(image: &MetadataImage, stalled: &[i32], is_automatic: bool) -> Option<Condition> {
    let evidence = Evidence {
        image,
        findings: &stalled.iter().map(|node| (*node, STALL)).collect(),
        verdict: &|node| verdicts::verdict(image, node),
        is_automatic,
    };
    evidence.conditions().remove(&1)
}

#[test]
fn a_message_names_node_sign_figures_and_action() {
    let message = |records: &[MetadataRecord], stalled: &[i32], leads: usize| {
        condition(&image(3, records), stalled, true)
            .unwrap()
            .message(leads)
    };
    assert_eq!(
        message(&[verdict(Stage::Degraded)], &[], 0),
        "Node 1 has a slow disk: syncs take 2.0 s, and 2 ms on other nodes. It leads no partitions. See docs/RUNBOOKS.md#a-slow-disk"
    );
    let fenced = message(
        &[verdict(Stage::Degraded), life(1, BrokerLife::Fenced)],
        &[1],
        0,
    );
    let expected =
        "Node 1 has a stalled disk: a write or sync has been pending for 3.4 s. It is also fenced";
    assert!(fenced.starts_with(expected), "{fenced}");
    assert_eq!(
        message(&[verdicts::set_demoted(1, true)], &[], 1),
        "Node 1 is demoted. It leads 1 partition until another replica can take over. To end its demotion, run dlog cluster undemote 1."
    );
    assert!(message(&[verdict(Stage::Recovering)], &[], 0).contains("is recovering"));
    assert_eq!(
        condition(&image(3, &[verdict(Stage::Recovered)]), &[], true),
        None
    );
}

#[test]
fn a_finding_without_a_verdict_has_a_reason() {
    for (nodes, stalled, is_automatic, reason) in [
        (1, &[1][..], true, NoVerdict::Alone),
        (3, &[1][..], false, NoVerdict::SwitchedOff),
        (3, &[1, 2, 3][..], true, NoVerdict::Shared),
        (3, &[1, 2][..], true, NoVerdict::Undecided),
    ] {
        let found = condition(&image(nodes, &[]), stalled, is_automatic).unwrap();
        assert_eq!(found.state, State::Sick(STALL, reason));
    }
}

#[test]
fn a_report_with_a_sign_of_a_newer_release_is_readable() {
    let report = condition(&image(1, &[]), &[1], true).unwrap().report(2);
    let mut json = serde_json::to_value(&report).unwrap();
    assert_eq!(ConditionReport::deserialize(&json).unwrap(), report);
    json["sign"]["kind"] = "newer".into();
    assert_eq!(ConditionReport::deserialize(&json).unwrap().sign, None);
}

#[test]
fn verdicts_and_demotions_are_not_events_of_settings() {
    let records = [verdict(Stage::Degraded), verdicts::set_demoted(1, true)];
    assert!(of_records(&image(3, &[]), &image(3, &records), &records).is_empty());
}
