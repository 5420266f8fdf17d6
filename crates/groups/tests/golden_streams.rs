//! The records of streams groups against bytes that Apache Kafka wrote (`testdata/gen/README.md`), and against damage.

use dlog_groups::codec::streams::{
    CurrentValue, GroupValue, MemberValue, TaskLists, Topology, decode, encode,
};
use dlog_groups::{GroupCoordinator, GroupError, GroupRecord};
use dlog_protocol::wire::Wire;
use serde_json::Value;

use crate::common::streams::set_of;
use crate::common::{Shell, commit, config};
use crate::golden_consumer::hex;

fn records() -> Vec<GroupRecord> {
    let all: Vec<Value> =
        serde_json::from_str(include_str!("../testdata/streams_records.json")).unwrap();
    let record = |it: &Value| GroupRecord {
        key: hex(&it["key"]).into(),
        value: Some(hex(&it["value"]).into()),
    };
    all.iter().map(record).collect()
}

#[test]
fn values_are_written_as_kafka_writes_them() {
    fn check<T: Wire>(at: usize) {
        let value = records()[at].value.clone().unwrap();
        assert_eq!(encode(&decode::<T>(&value).unwrap()).unwrap(), value);
    }
    check::<MemberValue>(0);
    check::<Topology>(1);
    check::<GroupValue>(2);
    check::<TaskLists>(3);
    check::<CurrentValue>(5);
}

#[test]
fn the_records_of_kafka_give_its_group() {
    let mut shell = Shell::on_log(config(), records(), 0);
    let group = shell.streams_group().unwrap();
    assert_eq!(
        (&*group.state, group.group_epoch, group.assignment_epoch),
        ("Reconciling", 7, 7)
    );
    assert_eq!(
        group.subtopologies().next().unwrap().changelogs[0].replication_factor,
        3
    );
    let member = &group.members[0];
    assert_eq!(
        (
            member.member_epoch,
            member.topology_epoch,
            &*member.process_id
        ),
        (6, 4, "p")
    );
    assert_eq!(member.endpoint.as_ref().unwrap().port, 65_000);
    assert_eq!(member.assignment, member.target);
    assert_eq!(
        set_of(&member.assignment.standby),
        [("0".to_owned(), 1)].into()
    );
    assert_eq!(shell.commit(&commit("a", 3, 1)), None);
    assert_eq!(
        shell.commit(&commit("a", 2, 1)),
        Some(GroupError::StaleMemberEpoch)
    );
}

#[test]
fn a_cut_value_is_refused() {
    for GroupRecord { key, value } in records() {
        let value = value.unwrap();
        for len in 0..value.len() {
            let mut coordinator = GroupCoordinator::new(config());
            assert!(coordinator.apply_record(&key, Some(&value[..len])).is_err());
            assert_eq!(coordinator.group_count(), 0);
        }
    }
}
