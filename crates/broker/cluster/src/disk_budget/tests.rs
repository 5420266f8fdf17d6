//! Plans on disks of 100 GiB, with partitions of 5 GiB.
#![allow(clippy::unwrap_used, reason = "a test may fail that way")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_broker_node::disk_space::Limits;
use dlog_broker_node::settings::Settings;
use dlog_broker_testing::{apply, registered, serves, topic_records};
use dlog_metadata::record::PartitionState;
use dlog_metadata::verdicts::{self, Sign, Stage, Verdict};
use dlog_metadata::{MetadataImage, MetadataRecord};
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use uuid::Uuid;

use super::stepwise::Stepwise;
use super::*;
use crate::Answer;
use crate::moves::PartitionName;
use crate::plan::survey::{NodeFigures, Survey};

/// The free space of a disk without figures.
const UNKNOWN: i64 = -1;

struct World {
    image: MetadataImage,
    /// By node, from node 1 on.
    free_gib: Vec<i64>,
    room: RoomState,
}

impl World {
    fn new(free_gib: &[i64], replicas: &[i32], partitions: usize) -> Self {
        Self::in_racks(&[], free_gib, replicas, partitions)
    }

    fn in_racks(racks: &[&str], free_gib: &[i64], replicas: &[i32], partitions: usize) -> Self {
        let mut image = MetadataImage::default();
        let mut records = topic_records(
            "t",
            vec![PartitionState::new(replicas.to_vec()); partitions],
        );
        if let MetadataRecord::TopicCreated {
            has_given_replicas, ..
        } = &mut records[0]
        {
            *has_given_replicas = false;
        }
        apply(&mut image, records);
        for (node, at) in (1..).zip(0..free_gib.len()) {
            apply(
                &mut image,
                [registered(node, racks.get(at).copied()), serves(node)],
            );
        }
        Self {
            image,
            free_gib: free_gib.to_vec(),
            room: RoomState::default(),
        }
    }

    fn partitions(&self) -> Vec<PartitionState> {
        let topic = self.image.topic("t").unwrap();
        (0..)
            .map_while(|index| topic.partition(index).cloned())
            .collect()
    }

    fn replicas_on(&self, node: i32) -> usize {
        self.partitions()
            .iter()
            .filter(|now| now.replicas.contains(&node))
            .count()
    }

    /// Replicas outside the ISR are empty.
    fn survey(&self) -> Survey {
        let mut nodes = BTreeMap::new();
        for (node, free_gib) in (1..).zip(&self.free_gib) {
            let folder = DescribeLogDirsResult::default()
                .with_total_bytes(100 << 30)
                .with_usable_bytes(*free_gib << 30);
            let held = (0..)
                .zip(self.partitions())
                .filter(|it| it.1.isr.contains(&node));
            let figures = NodeFigures {
                room: surveyor::room_in(&folder, None, &Limits::default()),
                logs: Some(held.map(|it| ((Uuid::nil(), it.0), 5 << 30)).collect()),
            };
            nodes.insert(node, figures);
        }
        Survey::new(self.image.clone(), nodes)
    }

    fn degrade(&mut self, node: i32) {
        let verdict = Verdict {
            sign: Sign::Unreachable,
            stage: Stage::Degraded,
            relapses: 0,
        };
        apply(
            &mut self.image,
            [verdicts::set_verdict(node, Some(verdict))],
        );
    }

    fn decide_with(&mut self, command: &Command, disks: Disks) -> Result<Option<Answer>, String> {
        let settings = Settings::new(&self.image, 1, Default::default(), []);
        let planner = Planner {
            image: &self.image,
            node_id: 1,
            settings: settings.now(),
            silent: BTreeSet::new(),
            disks,
            poll: Default::default(),
        };
        let (records, answer) = self
            .room
            .plan(command, planner)
            .map_err(|error| error.message)?;
        apply(&mut self.image, records);
        Ok(answer)
    }

    /// Carries out a command after a new survey.
    fn decide(&mut self, command: &Command) -> Result<Answer, String> {
        let mut disks = Disks::default();
        match Stepwise::of(command) {
            Some(_) => self.room.surveyor.store(self.survey()),
            None => disks.survey = Some(Arc::new(self.survey())),
        }
        self.decide_with(command, disks).map(Option::unwrap)
    }

    fn leave(&mut self, node: i32, is_leaving: bool) -> Result<Answer, String> {
        self.decide(&Command::Leave {
            node,
            is_leaving,
            directory_id: None,
        })
    }

    /// Returns whether each move was accepted.
    fn reassign(&mut self, indexes: &[i32], to: i32) -> Vec<bool> {
        let wanted = indexes.iter().map(|&index| {
            (
                PartitionName {
                    topic: "t".to_owned(),
                    index,
                },
                Some(vec![to]),
            )
        });
        let command = Command::Reassign {
            partitions: wanted.collect(),
            may_change_factor: false,
        };
        let Ok(Answer::Each(each)) = self.decide(&command) else {
            panic!("each partition has a result");
        };
        each.iter().map(Result::is_ok).collect()
    }
}

#[test]
fn a_removal_is_refused_with_the_figures_unless_all_replicas_fit() {
    let mut world = World::new(&[25; 4], &[4], 15);
    let refusal = world.leave(4, true).unwrap_err();
    let figures = "node 3 would get 25.0 GiB, and has space for 18.0 GiB (25.0 GiB are free, and 7.0 GiB must stay free)";
    assert!(refusal.contains(figures), "{refusal}");
    for free_gib in [60, UNKNOWN] {
        let mut world = World::new(&[25, 25, free_gib, 25], &[4], 15);
        world.leave(4, true).unwrap();
        world.decide(&Command::EmptyLeaving).unwrap();
        assert_eq!([1, 2, 3].map(|node| world.replicas_on(node)), [3, 3, 9]);
    }
}

#[test]
fn a_removal_counts_other_leaving_nodes_and_keeps_the_racks() {
    let mut world = World::new(&[90, 10, 50, 50], &[3, 4], 2);
    world.leave(3, true).unwrap();
    assert!(
        world
            .leave(4, true)
            .unwrap_err()
            .contains("node 2 would get 10.0 GiB")
    );
    let mut world = World::in_racks(&["a", "b", "a", "b"], &[90, 90, 90, 10], &[1, 2], 1);
    assert!(
        world
            .leave(2, true)
            .unwrap_err()
            .contains("node 4 would get")
    );
}

#[tokio::test(start_paused = true)]
async fn a_removal_waits_when_the_room_is_gone_and_only_its_rollback_ends_its_moves() {
    let mut world = World::new(&[50; 3], &[3, 1], 2);
    world.leave(3, true).unwrap();
    world.free_gib[1] = 10;
    let reason = world.decide(&Command::EmptyLeaving).unwrap_err();
    assert_eq!(world.room.pauses.reasons(), [reason]);
    world.free_gib[1] = 50;
    tokio::time::advance(pauses::REPLAN_PAUSE).await;
    assert_eq!(world.decide(&Command::EmptyLeaving), Ok(Answer::Growing));
    assert_eq!(world.replicas_on(2), 2);
    world.leave(3, false).unwrap();
    assert_eq!(world.replicas_on(2), 2);
    world.leave(3, true).unwrap();
    world
        .decide(&Command::RollBackRemoval {
            node: 3,
            directory_id: None,
        })
        .unwrap();
    assert!(
        world
            .partitions()
            .iter()
            .all(|now| now.replicas == [3, 1] && !now.is_moving())
    );
    tokio::time::advance(Duration::from_secs(5)).await;
    assert!(world.room.pauses.reasons().is_empty());
}

#[test]
fn reassignments_add_up_with_the_moves_in_progress() {
    let mut world = World::new(&[50, 25], &[1], 5);
    assert_eq!(world.reassign(&[0, 1], 2), [true, true]);
    assert_eq!(world.reassign(&[2, 3, 0], 2), [true, false, true]);
}

#[test]
fn a_rebalance_stays_below_the_alert_and_spares_a_degraded_node() {
    let mut world = World::new(&[20, 26], &[1], 16);
    let refusal = world.decide(&Command::Rebalance).unwrap_err();
    assert!(
        refusal.contains("node 2 would get 40.0 GiB, and has space for 4.0 GiB"),
        "{refusal}"
    );
    world.free_gib[1] = 35;
    for _ in 0..2 {
        assert_eq!(world.decide(&Command::Rebalance), Ok(Answer::Growing));
        assert_eq!(world.replicas_on(2), 2);
    }
    let mut world = World::new(&[90; 2], &[1], 2);
    world.degrade(2);
    assert!(
        world
            .decide(&Command::Rebalance)
            .unwrap_err()
            .contains("node 2 is degraded")
    );
}

#[tokio::test(start_paused = true)]
async fn replicas_grow_on_nodes_with_room() {
    let mut world = World::new(&[50, 10, 50, 10], &[1], 4);
    assert!(
        world
            .decide(&Command::GrowReplicas)
            .unwrap_err()
            .contains("would get")
    );
    world.free_gib[3] = 50;
    tokio::time::advance(pauses::REPLAN_PAUSE).await;
    world.degrade(4);
    world.decide(&Command::GrowReplicas).unwrap();
    assert_eq!([2, 3, 4].map(|node| world.replicas_on(node)), [0, 4, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_step_with_moves_needs_a_recent_survey_of_all_nodes() {
    let step = |world: &mut World| world.decide_with(&Command::Rebalance, Disks::default());
    let mut world = World::new(&[50], &[1], 4);
    assert_eq!(step(&mut world), Ok(Some(Answer::Done)));
    world.room.surveyor.store(world.survey());
    apply(&mut world.image, [registered(2, None), serves(2)]);
    assert_eq!(step(&mut world), Ok(None));
    world.free_gib.push(10);
    world.room.surveyor.store(world.survey());
    tokio::time::advance(Duration::from_secs(5)).await;
    assert!(step(&mut world).is_err());
    assert_eq!(step(&mut world), Ok(None));
}

#[test]
fn new_partitions_avoid_nearly_full_and_degraded_nodes_where_they_can() {
    let added_to_first_two = |racks: &[&str], nodes: usize| {
        let mut world = World::in_racks(racks, &vec![50; nodes], &[1, 2, 3], 1);
        world.degrade(1);
        let disks = Disks {
            nearly_full: [2].into(),
            survey: None,
        };
        let grow = Command::AddPartitions {
            topic: "t".to_owned(),
            total: 21,
            assignments: None,
        };
        world.decide_with(&grow, disks).unwrap();
        [1, 2].map(|node| world.replicas_on(node) - 1)
    };
    assert_eq!(added_to_first_two(&[], 5), [0, 0]);
    assert_eq!(added_to_first_two(&[], 3), [20, 20]);
    let [alone_in_rack, _] = added_to_first_two(&["a", "b", "b", "c", "c"], 5);
    assert!(alone_in_rack > 0);
}

#[test]
fn each_new_partition_has_all_racks_also_if_their_sizes_differ() {
    for racks in [
        &["a", "b", "c", "a", "b"][..],
        &["a", "b", "c", "a", "b", "c"],
        &["a", "b", "c", "a", "a", "a"],
    ] {
        let mut world = World::in_racks(racks, &vec![50; racks.len()], &[1, 2, 3], 1);
        let grow = Command::AddPartitions {
            topic: "t".to_owned(),
            total: 61,
            assignments: None,
        };
        world.decide_with(&grow, Disks::default()).unwrap();
        for partition in world.partitions() {
            let mut used: Vec<_> = partition
                .replicas
                .iter()
                .map(|node| racks[*node as usize - 1])
                .collect();
            used.sort_unstable();
            assert_eq!(used, ["a", "b", "c"], "{partition:?}");
        }
    }
}
