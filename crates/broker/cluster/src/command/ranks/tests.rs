use dlog_broker_testing::{apply, registered, serves, topic_records};
use dlog_controller::elections::LostData;
use dlog_metadata::commit_rules::{self, TopicRule};
use dlog_metadata::record::{ConfigResource, VOTES_VERSION};
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::tiering::TieringChange;
use dlog_metadata::verdicts::{Sign, Stage};
use dlog_replication::Leadership;
use dlog_replication::election::Vote;
use dlog_storage::disk::{SplitMix, each_seed};
use uuid::Uuid;

use super::super::tests::{carry_out, carry_out_by};
use super::*;
use crate::Answer;
use crate::IsrProposal;
use crate::message::votes::{Ballots, NodeVotes, PartitionEpoch};
use crate::moves::Election;
use crate::tiering_commands::TieringStep;

const STALL: Sign = Sign::Stall { for_ms: 1000 };
const FULL: Sign = Sign::Full { free_bytes: 0 };
const SLOW: Sign = Sign::Slow {
    sync_us: 100_000,
    peers_us: None,
};
const PREFERRED: Command = Command::Elect {
    election: Election::Preferred,
    partitions: None,
};

/// Five nodes that serve, and a partition.
struct World(MetadataImage);

impl World {
    fn new(replicas: &[i32]) -> Self {
        let mut image = MetadataImage::default();
        let partition = PartitionState::new(replicas.to_vec());
        apply(&mut image, topic_records("t", vec![partition]));
        for node in 1..=5 {
            apply(&mut image, [registered(node, None), serves(node)]);
        }
        Self(image)
    }

    fn run(&mut self, command: &Command) {
        carry_out(&mut self.0, command).unwrap();
    }

    /// Holds an election in which these nodes report the ends of their logs. Returns whether the partition reports an error.
    fn elect(&mut self, election: Election, ends: &[(i32, i64)]) -> bool {
        let partition = PartitionEpoch(Uuid::nil(), 0, self.now().leader_epoch);
        let vote = |end| Vote {
            end,
            epochs: vec![(0, 0)],
            failing_high_watermark: None,
        };
        let responses = Vec::from_iter(ends.iter().map(|(node, end)| NodeVotes {
            node: *node,
            registered: self.epoch(*node),
            votes: vec![(partition, Some(vote(*end)))],
        }));
        let command = Command::Elect {
            election,
            partitions: None,
        };
        let answer = carry_out_by(&mut self.0, &command, |planner| {
            planner.poll.ballots = Ballots::of(&responses);
        });
        matches!(answer.unwrap(), Answer::Elected(_, each) if each.iter().any(Result::is_err))
    }

    fn judge(&mut self, node: i32, sign: Sign, stage: Stage) {
        let verdict = Some(Verdict {
            sign,
            stage,
            relapses: 0,
        });
        self.run(&Command::Judge { node, verdict });
    }

    fn demote(&mut self, node: i32, is_demoted: bool) {
        self.run(&Command::Demote {
            node,
            is_demoted,
            directory_id: None,
        });
    }

    fn epoch(&self, node: i32) -> i64 {
        self.0.broker(node).unwrap().epoch
    }

    fn change_life(&mut self, node: i32, life: BrokerLife) {
        let epoch = self.epoch(node);
        self.run(&Command::ChangeLife { node, epoch, life });
    }

    fn restart(&mut self, node_id: i32, folder: u128, reads: u32) {
        self.start(node_id, folder, reads, true);
    }

    fn start(&mut self, node_id: i32, folder: u128, reads: u32, stopped_cleanly: bool) {
        self.run(&Command::Register(Registration {
            cluster_id: "cluster".to_owned(),
            node_id,
            directory_id: Uuid::from_u128(folder),
            endpoints: Vec::new(),
            rack: None,
            reads,
            after: self.epoch(node_id),
            lost: LostData::Nothing,
            runs: None,
            replaces: None,
            stopped_cleanly,
            lost_besides_metadata: None,
        }));
        self.change_life(node_id, BrokerLife::Active);
    }

    /// The last partition.
    fn now(&self) -> PartitionState {
        let topic = self.0.topic("t").unwrap();
        topic.partitions.last().unwrap().clone()
    }

    fn led(&self) -> (i32, Vec<i32>) {
        let now = self.now();
        (now.leader.unwrap(), now.isr.into_iter().collect())
    }

    /// The proposal of the leader, when all followers have caught up.
    fn proposal(&self) -> Option<Command> {
        let (image, now) = (&self.0, self.now());
        let node = now.leader?;
        let mut leads = Leadership::new(node, self.epoch(node), now.clone(), 0, 0);
        for follower in &now.replicas {
            leads.reported(*follower, self.epoch(*follower), 0);
        }
        let min_insync = TopicSettings::default_min_insync(now.replicas.len());
        let can_join = |other, _| image.is_active(other);
        let change = if verdicts::are_known_to(image, node) {
            leads.propose_ranked(0, min_insync, can_join, |it| verdicts::rank(image, it))?
        } else {
            leads.propose(0, min_insync, can_join)?
        };
        let changes = vec![IsrProposal {
            successor: None,
            topic: Uuid::nil(),
            partition: 0,
            change,
        }];
        Some(Command::ChangeIsr { node, changes })
    }

    /// Lets the leader and the controller act until neither changes the partition.
    fn settle(&mut self) {
        for _ in 0..5 {
            let before = self.now();
            if let Some(proposal) = self.proposal() {
                self.run(&proposal);
            }
            self.run(&Command::ApplyVerdicts);
            self.run(&PREFERRED);
            if self.now() == before {
                return;
            }
        }
        panic!("the leader and the controller disagree: {:?}", self.now());
    }
}

#[test]
fn a_degraded_leader_leaves_then_joins_and_leads_last() {
    let mut world = World::new(&[1, 2, 3]);
    world.judge(1, SLOW, Stage::Degraded);
    assert_eq!(world.led(), (2, vec![2, 3]));
    assert!(world.proposal().is_none());
    for (stage, leader) in [(Stage::Recovering, 2), (Stage::Recovered, 1)] {
        world.judge(1, SLOW, stage);
        world.settle();
        assert_eq!(world.led(), (leader, vec![1, 2, 3]));
    }
}

#[test]
fn a_degraded_node_replaces_a_worse_one_and_leads_when_no_other_can() {
    let mut world = World::new(&[1, 2, 3]);
    world.judge(1, SLOW, Stage::Degraded);
    world.judge(2, STALL, Stage::Degraded);
    world.run(&world.proposal().unwrap());
    assert_eq!(world.led(), (3, vec![1, 3]));
    world.change_life(3, BrokerLife::Fenced);
    assert_eq!(world.led(), (1, vec![1, 3]));
}

#[test]
fn a_failover_skips_a_demoted_node_in_one_epoch() {
    let mut world = World::new(&[1, 2, 3]);
    world.demote(2, true);
    world.change_life(1, BrokerLife::Fenced);
    assert_eq!(world.led(), (3, vec![2, 3]));
    assert_eq!(world.now().leader_epoch, 1);
}

#[test]
fn a_new_partition_begins_without_the_degraded_node() {
    let mut world = World::new(&[4]);
    world.judge(1, STALL, Stage::Degraded);
    world.run(&Command::AddPartitions {
        topic: "t".to_owned(),
        total: 2,
        assignments: Some(vec![vec![1, 2, 3]]),
    });
    assert_eq!(world.led(), (2, vec![2, 3]));
    assert_eq!(world.now().leader_epoch, 0);
}

#[test]
fn a_broken_replica_does_not_get_the_leadership_back() {
    let mut world = World::new(&[1, 2, 3]);
    world.change_life(3, BrokerLife::Fenced);
    world.demote(1, true);
    let partitions = vec![(Uuid::nil(), 0)];
    world.run(&Command::GiveUp {
        are_offline: true,
        node: 2,
        partitions,
    });
    world.settle();
    assert_eq!(world.led(), (1, vec![1, 2]));
}

/// Node 1 leads although its disk is full, because node 2 is unverified. Node 3 is outside the ISR.
fn degraded_leader_with_unverified_follower() -> World {
    let mut world = World::new(&[1, 2, 3]);
    for node in 1..=5 {
        world.restart(node, 7, VOTES_VERSION);
        world.settle();
    }
    world.restart(3, 7, VOTES_VERSION);
    world.start(2, 7, VOTES_VERSION, false);
    world.judge(1, FULL, Stage::Degraded);
    assert_eq!(world.led(), (1, vec![1, 2]));
    world
}

#[test]
fn an_ineligible_proposal_raises_the_partition_epoch_when_a_degraded_leader_must_stay() {
    let mut world = degraded_leader_with_unverified_follower();
    let proposal = world.proposal().unwrap();
    world.restart(3, 7, VOTES_VERSION);
    let before = world.now();
    world.run(&proposal);
    let expected = PartitionState {
        partition_epoch: before.partition_epoch + 1,
        ..before
    };
    assert_eq!(world.now(), expected);
}

#[test]
fn the_reports_of_a_replaced_replica_expire_when_a_degraded_leader_must_stay() {
    let mut world = degraded_leader_with_unverified_follower();
    let before = world.now();
    world.run(&Command::ReplaceReplica {
        node: 3,
        partition: (Uuid::nil(), 0),
    });
    assert_eq!(world.led(), (1, vec![1, 2]));
    assert_eq!(world.now().leader_epoch, before.leader_epoch + 1);
    let replaced = world.now();
    world.run(&Command::ApplyVerdicts);
    world.run(&PREFERRED);
    assert_eq!(world.now(), replaced);
}

#[test]
fn a_required_leader_epoch_begins_while_a_quorum_waits_for_its_successor() {
    let partition = (Uuid::nil(), 0);
    let commands = |epoch| {
        [
            Command::Tiering(TieringStep::Compared(vec![(partition, epoch)])),
            Command::RaiseLeaderEpoch {
                partition,
                above: epoch,
            },
            Command::GiveUp {
                are_offline: false,
                node: 3,
                partitions: vec![partition],
            },
        ]
    };
    for index in 0..commands(0).len() {
        let mut world = World::new(&[1, 2, 3]);
        for node in 1..=5 {
            world.restart(node, 7, VOTES_VERSION);
            world.settle();
        }
        let rule = commit_rules::record(partition.0, Some(&TopicRule::Quorum));
        let stale = TieringChange::Stale(vec![partition]).into();
        apply(&mut world.0, [rule, stale]);
        world.demote(1, true);
        let before = world.now();
        let requests = ReplicaFlags::of(&world.0).requests(partition, &before);
        assert_eq!((before.leader, requests.successor), (Some(1), Some(2)));

        let command = &commands(before.leader_epoch)[index];
        world.run(command);
        let after = world.now();
        let expected = (Some(1), before.leader_epoch + 1);
        assert_eq!((after.leader, after.leader_epoch), expected, "{command:?}");
        world.run(&Command::ApplyVerdicts);
        assert_eq!(world.now(), after);
    }
}

/// A marked partition is unavailable while object storage is.
#[test]
fn only_an_election_that_skips_the_votes_of_a_quorum_marks_its_leader_as_stale() {
    let partition = (Uuid::nil(), 0);
    let enabled = |name: &str| MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic("t".to_owned()),
        name: name.to_owned(),
        value: Some("true".to_owned()),
    };
    for (election, skips_votes) in [
        (Election::Preferred, false),
        (Election::UncleanWhereAllowed, false),
        (Election::Unclean, true),
    ] {
        let mut world = World::new(&[1, 2, 3]);
        for node in 1..=5 {
            world.restart(node, 7, VOTES_VERSION);
            world.settle();
        }
        world.demote(1, true);
        world.demote(1, false);
        assert_eq!(world.led(), (2, vec![1, 2, 3]));
        let settings = ["remote.storage.enable", "unclean.leader.election.enable"];
        apply(&mut world.0, settings.map(enabled));
        let rule = commit_rules::record(partition.0, Some(&TopicRule::Quorum));
        apply(
            &mut world.0,
            [rule, TieringChange::Began(Uuid::max()).into()],
        );
        world.change_life(2, BrokerLife::Fenced);
        assert_eq!(world.now().leader, None, "it waits for votes");

        world.elect(election, &[(1, 0), (3, 0)]);
        assert_eq!(world.now().leader.is_some(), skips_votes, "{election:?}");
        let is_stale = world.0.tiering().is_stale(partition);
        assert_eq!(is_stale, skips_votes, "{election:?}");
    }
}

#[test]
fn verdicts_and_demotions_end_with_their_subject() {
    let stored_after = |act: fn(&mut World)| {
        let mut world = World::new(&[2]);
        world.restart(1, 7, VERDICT_VERSION);
        world.judge(1, FULL, Stage::Degraded);
        world.demote(1, true);
        act(&mut world);
        (
            verdicts::verdict(&world.0, 1).is_some(),
            verdicts::is_demoted(&world.0, 1),
        )
    };
    assert_eq!(
        stored_after(|it| it.restart(1, 7, VERDICT_VERSION)),
        (true, true)
    );
    assert_eq!(
        stored_after(|it| it.restart(1, 8, VERDICT_VERSION)),
        (false, true)
    );
    assert_eq!(
        stored_after(|it| it.restart(1, 7, VERDICT_VERSION - 1)),
        (false, true)
    );
    assert_eq!(stored_after(|it| it.demote(1, false)), (false, false));
    let removed = stored_after(|world| {
        world.change_life(1, BrokerLife::Fenced);
        world.run(&Command::Unregister {
            node: 1,
            directory_id: None,
        });
        world.judge(1, FULL, Stage::Degraded);
    });
    assert_eq!(removed, (false, false));
}

fn random_event(world: &mut World, random: &mut SplitMix) {
    let node = 1 + random.below(5) as i32;
    let sign = [STALL, FULL, SLOW][random.index(3)];
    match random.below(9) {
        0 | 1 => world.judge(node, sign, Stage::Degraded),
        2 => world.judge(node, sign, Stage::Recovering),
        3 => world.judge(node, sign, Stage::Recovered),
        4 => world.demote(node, random.chance(50)),
        5 => world.change_life(node, BrokerLife::Fenced),
        6 => world.restart(node, 7, VERDICT_VERSION - u32::from(random.chance(30))),
        _ => world.change_life(node, BrokerLife::Active),
    }
}

#[test]
fn in_random_histories_the_best_member_leads_and_the_leader_agrees_with_the_controller() {
    each_seed(0..40, |seed| {
        let mut random = SplitMix(seed);
        let replicas: Vec<i32> = (1..).take(2 + random.index(4)).collect();
        let min_insync = TopicSettings::default_min_insync(replicas.len());
        let mut world = World::new(&replicas);
        for _ in 0..25 {
            let before = world.now();
            random_event(&mut world, &mut random);
            let now = world.now();
            assert!(now.isr.is_subset(&before.isr) && now.isr.len() >= min_insync);
            assert!(now.leader == before.leader || now.leader_epoch > before.leader_epoch);
            let Some(leader) = now.leader else {
                assert!(!now.isr.iter().any(|node| world.0.is_active(*node)));
                continue;
            };
            assert!(now.isr.contains(&leader));
            assert!(now.ranks_first(leader, |node| verdicts::rank(&world.0, node)));
            world.settle();
            let is_active = |node: i32| world.0.is_active(node);
            let serving = replicas.iter().filter(|node| is_active(**node)).count();
            let takes_writes = world.now().has_enough_in_sync(min_insync, is_active);
            assert_eq!(takes_writes, serving >= min_insync);
        }
    });
}

/// A partition on the nodes 1 to 3, all of which can vote.
fn voting_world() -> World {
    let mut world = World::new(&[1, 2, 3]);
    for node in 1..=5 {
        world.restart(node, 7, VOTES_VERSION);
        world.settle();
    }
    world.run(&PREFERRED);
    assert_eq!(world.led(), (1, vec![1, 2, 3]));
    world
}

#[test]
fn neither_ranks_nor_the_commit_rule_replace_the_winner_of_an_unclean_election() {
    for rule in [None, Some(&TopicRule::Quorum)] {
        let mut world = voting_world();
        let mut crashed = ReplicaFlags::of(&world.0).clone();
        for node in [2, 3] {
            crashed.set(Flag::Unverified, node, (Uuid::nil(), 0));
        }
        world.demote(3, true);
        let mut records = crashed.records(&world.0);
        records.extend(rule.map(|it| commit_rules::record(Uuid::nil(), Some(it))));
        apply(&mut world.0, records);
        world.change_life(1, BrokerLife::Fenced);

        assert!(world.elect(Election::Unclean, &[(2, 10)]), "3 is running");
        assert_eq!(world.now().leader, None);
        assert!(!world.elect(Election::Unclean, &[(2, 10), (3, 110)]));
        assert_eq!(world.now().leader, Some(3), "{rule:?}");
        world.run(&Command::ApplyVerdicts);
        assert_eq!(world.now().leader, Some(3), "{rule:?}");
        let flags = ReplicaFlags::of(&world.0);
        assert!(flags.has(Flag::MissedElection, 1, (Uuid::nil(), 0)));
    }
}

#[test]
fn the_setting_for_unclean_elections_chooses_the_longest_log_outside_the_isr() {
    let mut world = voting_world();
    let setting = |name: &str, value: &str| MetadataRecord::ConfigChanged {
        resource: ConfigResource::Topic("t".to_owned()),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let settings = [
        setting("min.insync.replicas", "1"),
        setting("unclean.leader.election.enable", "true"),
    ];
    apply(&mut world.0, settings);
    for node in [2, 3, 1] {
        world.change_life(node, BrokerLife::Fenced);
        world.settle();
    }
    for node in [2, 3] {
        world.change_life(node, BrokerLife::Active);
    }
    assert_eq!((world.now().leader, world.now().isr), (None, [1].into()));
    world.elect(Election::UncleanWhereAllowed, &[(2, 10), (3, 110)]);
    assert_eq!(world.led(), (3, vec![3]));
}
