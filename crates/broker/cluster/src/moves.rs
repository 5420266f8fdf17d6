//! Moves of replicas and leaders that operators request: reassignments, elections, removal of brokers, even
//! distribution. Pure functions of the metadata.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_node::disk_space::FillLimit;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::configs::topic::TopicValues;
use dlog_metadata::record::{PartitionChange, PartitionState};
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{BrokerLife, MetadataImage, MetadataRecord, TopicImage, verdicts};
use dlog_replication::election;
use dlog_replication::unclean::NoWinner;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use crate::message::votes::PartitionEpoch;
use crate::plan::budget::{Budget, lack_of_space};
use crate::plan::{Located, Planner, TopicError};

/// Largest number of partitions that copy to new replicas at a time, because a broker is removed or for an even
/// distribution. Moves that are requested by name have no limit.
const MAX_PARALLEL_MOVES: usize = 50;

/// The error of an unclean election that must be repeated, because a running replica has not voted.
const AWAITS_VOTE: ResponseError = ResponseError::ReplicaNotAvailable;

/// A partition by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionName {
    /// The topic.
    pub topic: String,
    /// The index.
    pub index: i32,
}

/// The rule of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Election {
    /// The first replica, if it is in sync, and no other member of the ISR has a better rank.
    Preferred,
    /// The running replica with the [most complete log](dlog_replication::unclean), if there is no leader. Acknowledged records may
    /// be lost.
    Unclean,
    /// As `Unclean`, where the topic's settings allow it and no ISR member serves.
    UncleanWhereAllowed,
}

/// The result for each partition that was named, in the same order.
pub type Each = Vec<Result<(), (i16, String)>>;

/// Changes of partitions, which become a record for each topic.
#[derive(Default)]
pub struct Changes(BTreeMap<uuid::Uuid, Vec<PartitionChange>>);

impl Changes {
    /// Adds the new state of a partition. Returns whether it differs from `now`.
    pub fn add(
        &mut self,
        topic: &TopicImage,
        index: i32,
        now: &PartitionState,
        state: PartitionState,
    ) -> bool {
        let is_new = state != *now;
        if is_new {
            let from = now.partition_epoch;
            let change = PartitionChange { index, from, state };
            self.0.entry(topic.id).or_default().push(change);
        }
        is_new
    }

    /// One record for each topic with changes.
    pub fn into_records(self) -> Vec<MetadataRecord> {
        let records = self.0.into_iter();
        let record = |(topic_id, partitions)| MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        };
        records.map(record).collect()
    }
}

fn find<'a>(
    image: &'a MetadataImage,
    name: &PartitionName,
) -> Result<(&'a TopicImage, &'a PartitionState), TopicError> {
    let unknown = |message| TopicError::new(ResponseError::UnknownTopicOrPartition, message);
    let topic = image.topic(&name.topic);
    let topic = topic.ok_or_else(|| unknown(format!("No such topic as {}", name.topic)))?;
    let partition = topic.partition(name.index);
    let partition = partition.ok_or_else(|| {
        unknown(format!(
            "No such partition as {}-{}",
            name.topic, name.index
        ))
    })?;
    Ok((topic, partition))
}

fn client_result(result: Result<(), TopicError>) -> Result<(), (i16, String)> {
    result.map_err(|error| (error.code.code(), error.message))
}

impl Planner<'_> {
    /// Moves partitions to these replicas; `None` ends a move and leaves a partition where it was.
    pub(crate) fn reassign(
        &self,
        wanted: &[(PartitionName, Option<Vec<i32>>)],
        may_change_factor: bool,
    ) -> (Vec<MetadataRecord>, Each) {
        let mut changes = Changes::default();
        let mut budget = Budget::new(self, FillLimit::Plan);
        let each = wanted.iter().map(|(name, target)| {
            let (topic, now) = find(self.image, name)?;
            let state = self.reassigned(topic, now, target.as_deref(), may_change_factor)?;
            self.check_verified_member_stays((topic.id, name.index), now, &state)?;
            budget.admit((topic.id, name.index), &now.replicas, &state.replicas)?;
            changes.add(topic, name.index, now, state);
            Ok(())
        });
        let each = each.map(client_result).collect();
        (changes.into_records(), each)
    }

    fn check_verified_member_stays(
        &self,
        key: PartitionKey,
        now: &PartitionState,
        next: &PartitionState,
    ) -> Result<(), TopicError> {
        let is_verified = |node| !ReplicaFlags::of(self.image).has(Flag::Unverified, node, key);
        if election::leaves_only_unverified(now, next, is_verified) {
            return Err(TopicError::new(
                ResponseError::InvalidReplicaAssignment,
                "These replicas may lack records after a crash. Try again when one of them has caught up with a leader.",
            ));
        }
        Ok(())
    }

    fn reassigned(
        &self,
        topic: &TopicImage,
        now: &PartitionState,
        target: Option<&[i32]>,
        may_change_factor: bool,
    ) -> Result<PartitionState, TopicError> {
        if now.is_restoring {
            return self.restorer_changed(now, target);
        }
        let is_moving = now.is_moving();
        let settled = now.replicas.iter().copied();
        let settled: Vec<_> = settled.filter(|node| !now.adding.contains(node)).collect();
        let target = match target {
            Some(target) => {
                self.assigned(target)?;
                if !may_change_factor && target.len() != settled.len() {
                    let message = format!(
                        "The replication factor is {}, and changing it to {} was not allowed in the request.",
                        settled.len(),
                        target.len()
                    );
                    return Err(TopicError::new(
                        ResponseError::InvalidReplicationFactor,
                        message,
                    ));
                }
                target
            }
            None if is_moving => &settled,
            None => {
                let message = "No partition reassignment is in progress.";
                return Err(TopicError::new(
                    ResponseError::NoReassignmentInProgress,
                    message,
                ));
            }
        };
        if !is_moving && target == now.replicas {
            return Ok(now.clone());
        }
        let can_lead = |node| self.image.is_active(node);
        let next = now.reassign(target, self.min_insync(topic, now), can_lead);
        next.ok_or_else(|| {
            let message =
                "None of these replicas contains all records of the partition's current replicas.";
            TopicError::new(ResponseError::InvalidReplicaAssignment, message)
        })
    }

    /// Gives the restore of a partition to another node, for example because the disk of its own is full.
    fn restorer_changed(
        &self,
        now: &PartitionState,
        target: Option<&[i32]>,
    ) -> Result<PartitionState, TopicError> {
        match target {
            Some(target) if target == now.replicas => Ok(now.clone()),
            Some(&[node]) => self.assigned(&[node]).map(|_| now.restored_by(node)),
            _ => Err(TopicError::new(
                ResponseError::InvalidReplicaAssignment,
                "The partition is being restored: it can only move to a single broker, which begins the restore again.",
            )),
        }
    }

    /// Elects other leaders. Without names, in all partitions where that changes something.
    pub(crate) fn elect(
        &self,
        election: Election,
        wanted: Option<&[PartitionName]>,
    ) -> (Vec<MetadataRecord>, Vec<PartitionName>, Each) {
        let mut changes = Changes::default();
        let (mut names, mut each) = (Vec::new(), Vec::new());
        let all = || {
            let topics = self.image.topics();
            topics.flat_map(|topic| {
                (0..topic.partitions.len()).map(|index| PartitionName {
                    topic: topic.name.to_string(),
                    index: i32::try_from(index).unwrap_or(i32::MAX),
                })
            })
        };
        let only_changes = wanted.is_none();
        for name in wanted.map_or_else(|| all().collect(), <[_]>::to_vec) {
            let elected = find(self.image, &name).and_then(|(topic, now)| {
                Ok((topic, now, self.elected(election, topic, name.index, now)?))
            });
            let result = elected.map(|(topic, now, state)| {
                changes.add(topic, name.index, now, state);
            });
            let is_postponed = |error: &TopicError| error.code == AWAITS_VOTE;
            if !only_changes || result.as_ref().err().is_none_or(is_postponed) {
                names.push(name);
                each.push(client_result(result));
            }
        }
        (changes.into_records(), names, each)
    }

    fn elected(
        &self,
        election: Election,
        topic: &TopicImage,
        index: i32,
        now: &PartitionState,
    ) -> Result<PartitionState, TopicError> {
        let not_needed = || {
            let message = "Leader election not needed for topic partition.";
            TopicError::new(ResponseError::ElectionNotNeeded, message)
        };
        if election == Election::Preferred {
            let rank = |node| verdicts::rank(self.image, node);
            let flags = ReplicaFlags::of(self.image);
            let is_verified = |node| !flags.has(Flag::Unverified, node, (topic.id, index));
            let next = now.elect_preferred(|node| is_verified(node) && now.ranks_first(node, rank));
            return if next.leader != now.leader {
                Ok(next)
            } else if now.leader == now.replicas.first().copied() {
                Err(not_needed())
            } else {
                Err(TopicError::new(
                    ResponseError::PreferredLeaderNotAvailable,
                    "The preferred leader was not available.",
                ))
            };
        }
        if !self.is_unclean_due(election, topic, now) {
            return Err(not_needed());
        }
        let partition = PartitionEpoch(topic.id, index, now.leader_epoch);
        match self.poll.winner(self.image, partition, now) {
            Ok(winner) => Ok(now.elect_unclean(|node| node == winner)),
            Err(NoWinner::NoLog) => Err(TopicError::new(
                ResponseError::EligibleLeadersNotAvailable,
                "Eligible topic partition leaders are not available.",
            )),
            Err(NoWinner::AwaitsVote(node)) => Err(TopicError::new(
                AWAITS_VOTE,
                format!(
                    "Node {node} is running and may have the most complete log, but has not reported it. Try again when the node has started, or stop it."
                ),
            )),
        }
    }

    /// Whether this kind of election is an unclean one for a partition.
    pub(crate) fn is_unclean_due(
        &self,
        election: Election,
        topic: &TopicImage,
        now: &PartitionState,
    ) -> bool {
        match election {
            Election::Preferred => false,
            // The only replica stays the leader when its node is down. Only an operator may give up its records.
            Election::Unclean => now.leader.is_none_or(|leader| {
                let broker = self.image.broker(leader);
                broker.is_none_or(|it| it.life == BrokerLife::Fenced)
            }),
            // Members that serve elect a leader by their votes.
            Election::UncleanWhereAllowed => {
                now.leader.is_none()
                    && !now.isr.iter().any(|it| self.image.is_active(*it))
                    && self.may_elect_unclean(topic)
            }
        }
    }

    pub(super) fn may_elect_unclean(&self, topic: &TopicImage) -> bool {
        let (own, given) = (Some(&topic.configs), &self.settings.given);
        TopicValues::resolve(own, self.image, self.node_id, given).unclean_leader_election_enable
    }

    /// The next moves away from brokers that are being removed. `None` when no move runs or can begin.
    pub(crate) fn empty_leaving(&self) -> Option<Vec<MetadataRecord>> {
        let concerned = |now: &PartitionState| {
            now.replicas
                .iter()
                .any(|node| self.is_leaving(*node) && !now.removing.contains(node))
        };
        let moves = self.next_moves(self.partitions(), FillLimit::Plan, &|now, load| {
            let leaving = now
                .replicas
                .iter()
                .copied()
                .find(|node| self.is_leaving(*node))?;
            let next = self.successor_of_leaving(now, leaving, load)?;
            concerned(now).then(|| replaced(now, leaving, next))
        });
        (moves.are_more || moves.are_under_way).then_some(moves.records)
    }

    /// Checks that the staying nodes have room for all replicas of `node`, and of the nodes that are leaving already.
    pub(crate) fn check_room_without(&self, node: i32) -> Result<(), TopicError> {
        let leaves = |other: &i32| *other == node || self.is_leaving(*other);
        let mut load = Load::new(self, FillLimit::Plan);
        load.counts.remove(&node);
        for (topic, index, now) in self.partitions() {
            load.partition = (topic.id, index);
            let mut replicas = target_of(now);
            while let Some(old) = replicas.iter().copied().find(leaves) {
                let before = PartitionState::new(replicas);
                let Some(new) = self.successor_of_leaving(&before, old, &load) else {
                    break;
                };
                replicas = replaced(&before, old, new);
                load.moved(&before.replicas, &replicas);
            }
        }
        let Some(figures) = load.budget.shortage() else {
            return Ok(());
        };
        let fact = format!("the other nodes lack disk space for the replicas of node {node}");
        Err(lack_of_space(&fact, &figures))
    }

    /// The records that cancel the moves away from a node that stays after all. It gets its place among the replicas back.
    pub(crate) fn cancel_moves_from(&self, node: i32) -> Vec<MetadataRecord> {
        let mut changes = Changes::default();
        for (topic, index, now) in self.partitions() {
            // A new replica that is in sync needs no more room, and the partition may need it.
            if let [new] = now.adding[..]
                && now.removing == [node]
                && !now.isr.contains(&new)
            {
                let target = replaced(&PartitionState::new(target_of(now)), new, node);
                let can_lead = |other| self.image.is_active(other);
                if let Some(next) = now.reassign(&target, self.min_insync(topic, now), can_lead) {
                    changes.add(topic, index, now, next);
                }
            }
        }
        changes.into_records()
    }

    /// The next moves to an even distribution. `None` when it is even.
    pub(crate) fn rebalance(&self) -> Option<Vec<MetadataRecord>> {
        // Each topic gives the same part of its partitions. Otherwise a new node would get only the first topics.
        let mut partitions = self.partitions();
        let part =
            |(topic, index, _): &Located<'_>| f64::from(*index) / topic.partitions.len() as f64;
        partitions.sort_by(|one, other| part(one).total_cmp(&part(other)));
        let moves = self.next_moves(partitions, FillLimit::Rebalance, &|now, load| {
            let moves = now.replicas.iter().filter_map(|&old| {
                let new = self.successor(now, old, load)?;
                let fits = load.budget.fits(load.partition, new);
                (fits && load.of(old) > load.of(new) + 1).then_some((old, new))
            });
            let (old, new) = moves.max_by_key(|(old, _)| load.of(*old))?;
            Some(replaced(now, old, new))
        });
        (moves.are_more || moves.are_under_way).then_some(moves.records)
    }

    /// The node with the fewest replicas that can take the place of `old`, so that the partition stays in as many racks.
    fn successor(&self, now: &PartitionState, old: i32, load: &Load) -> Option<i32> {
        load.least(|new| self.can_replace(&now.replicas, old, new))
    }

    /// As [`Self::successor`], in any rack if there is no such node.
    fn successor_of_leaving(&self, now: &PartitionState, old: i32, load: &Load) -> Option<i32> {
        let next = self.successor(now, old, load);
        next.or_else(|| load.least(|node| !now.replicas.contains(&node)))
    }

    /// The next moves of replicas from unregistered nodes to others. `None` when no such move can begin.
    pub(crate) fn replace_unregistered(&self) -> Option<Vec<MetadataRecord>> {
        let moves = self.next_moves(self.partitions(), FillLimit::Plan, &|_, _| None);
        moves.are_more.then_some(moves.records)
    }

    /// The replicas that a partition is to have in place of those on unregistered nodes; `None` when it has none there,
    /// or no other node can take one. A silent node is still registered, and keeps its replicas.
    fn without_unregistered(&self, now: &PartitionState, load: &Load) -> Option<Vec<i32>> {
        let is_registered = |node: &i32| self.image.broker(*node).is_some();
        let stays = |node: &&i32| !now.removing.contains(node);
        if now.isr.is_empty() || now.replicas.iter().filter(stays).all(is_registered) {
            return None;
        }
        let before: Vec<_> = now.replicas.iter().filter(stays).copied().collect();
        let mut target = before.clone();
        for at in 0..target.len() {
            if !is_registered(&target[at]) {
                let is_free = |node| !target.contains(&node);
                let mut racks = BTreeSet::new();
                racks.extend(target.iter().filter_map(|node| self.rack(*node)));
                let is_apart = |node| self.rack(node).is_none_or(|rack| !racks.contains(rack));
                let next = load.least(|node| is_free(node) && is_apart(node));
                target[at] = next.or_else(|| load.least(is_free)).unwrap_or(target[at]);
            }
        }
        // A replica that was to be added there never comes.
        target.retain(|node| is_registered(node) || !now.adding.contains(node));
        (target != before).then_some(target)
    }

    /// The target of a move, with another node in the place of a leaving one that is still copying. That node may never return.
    fn without_leaving_target(&self, now: &PartitionState, load: &Load) -> Option<Vec<i32>> {
        let mut copying = now.adding.iter().filter(|node| !now.isr.contains(node));
        let leaving = *copying.find(|node| self.is_leaving(**node))?;
        let next =
            load.least(|node| !now.replicas.contains(&node) || now.removing.contains(&node))?;
        let staying = now
            .replicas
            .iter()
            .filter(|node| !now.removing.contains(node));
        Some(
            staying
                .map(|node| if *node == leaving { next } else { *node })
                .collect(),
        )
    }

    pub(super) fn is_leaving(&self, node: i32) -> bool {
        self.image.broker(node).is_some_and(|it| it.is_leaving)
    }

    /// Moves partitions in this order as `target` says, a bounded number at a time. Replicas on unregistered nodes are replaced first.
    fn next_moves(
        &self,
        partitions: Vec<Located<'_>>,
        limit: FillLimit,
        target: &dyn Fn(&PartitionState, &Load) -> Option<Vec<i32>>,
    ) -> Moves {
        let mut load = Load::new(self, limit);
        let mut changes = Changes::default();
        // A move to an unregistered node does not end by itself.
        let is_moving = |now: &PartitionState| {
            let mut adding = now.adding.iter();
            !now.adding.is_empty() && adding.all(|node| self.image.broker(*node).is_some())
        };
        let under_way = partitions.iter().filter(|it| is_moving(it.2)).count();
        let mut room = MAX_PARALLEL_MOVES.saturating_sub(under_way);
        let mut are_more = false;
        for (topic, index, now) in partitions {
            load.partition = (topic.id, index);
            let begins = !is_moving(now);
            let target = match begins {
                true if room == 0 && are_more => None,
                true => self
                    .without_unregistered(now, &load)
                    .or_else(|| target(now, &load)),
                false => self.without_leaving_target(now, &load),
            };
            let Some(target) = target else { continue };
            if !load.budget.allows(load.partition, &now.replicas, &target) {
                continue;
            }
            are_more = true;
            if begins && room == 0 {
                continue;
            }
            let can_lead = |node| self.image.is_active(node);
            let min_insync = self.min_insync(topic, now);
            if let Some(next) = now.reassign(&target, min_insync, can_lead) {
                load.moved(&now.replicas, &target);
                changes.add(topic, index, now, next);
                room -= usize::from(begins);
            }
        }
        Moves {
            records: changes.into_records(),
            are_more,
            are_under_way: under_way > 0,
        }
    }
}

/// The next moves of partitions to other replicas.
struct Moves {
    records: Vec<MetadataRecord>,
    /// Whether there were moves to begin, in `records` or later.
    are_more: bool,
    /// Whether earlier moves have not ended yet.
    are_under_way: bool,
}

/// The replicas with one in the place of another.
fn replaced(now: &PartitionState, old: i32, new: i32) -> Vec<i32> {
    let replace = |node: &i32| if *node == old { new } else { *node };
    now.replicas.iter().map(replace).collect()
}

/// The replicas of a partition after its move.
fn target_of(now: &PartitionState) -> Vec<i32> {
    let replicas = now.replicas.iter().copied();
    replicas
        .filter(|node| !now.removing.contains(node))
        .collect()
}

/// The replicas and the room of the brokers during a plan.
struct Load {
    /// Number of replicas on each broker that can get more.
    counts: BTreeMap<i32, usize>,
    budget: Budget,
    /// The partition that is being placed.
    partition: PartitionKey,
}

impl Load {
    fn new(planner: &Planner<'_>, limit: FillLimit) -> Self {
        let mut load = BTreeMap::new();
        load.extend(planner.placeable().into_iter().map(|node| (node, 0)));
        let topics = planner.image.topics();
        let replicas =
            topics.flat_map(|topic| topic.partitions.iter().flat_map(|now| &now.replicas));
        for node in replicas {
            if let Some(count) = load.get_mut(node) {
                *count += 1;
            }
        }
        Self {
            counts: load,
            budget: Budget::new(planner, limit),
            partition: PartitionKey::default(),
        }
    }

    fn of(&self, node: i32) -> usize {
        self.counts.get(&node).copied().unwrap_or(0)
    }

    /// The candidate with the fewest replicas among those that the budget ranks best. It may lack room.
    fn least(&self, can_be: impl Fn(i32) -> bool) -> Option<i32> {
        let candidates = self.counts.iter().filter(|(node, _)| can_be(**node));
        candidates
            .min_by_key(|(node, count)| (self.budget.rank(self.partition, **node), **count))
            .map(|(node, _)| *node)
    }

    fn moved(&mut self, from: &[i32], to: &[i32]) {
        self.budget.charge(self.partition, from, to);
        for node in from.iter().filter(|node| !to.contains(node)) {
            if let Some(count) = self.counts.get_mut(node) {
                *count -= 1;
            }
        }
        for node in to.iter().filter(|node| !from.contains(node)) {
            if let Some(count) = self.counts.get_mut(node) {
                *count += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dlog_broker_node::settings::Settings;
    use dlog_broker_testing::{apply, registered, serves, topic_records};
    use uuid::Uuid;

    use super::*;
    use crate::plan::NewTopic;

    /// These brokers serve, each in a rack of its own but for the last ones, which have none. The topic has these partitions.
    fn image(serving: &[(i32, Option<&str>)], partitions: Vec<PartitionState>) -> MetadataImage {
        let mut image = MetadataImage::default();
        apply(&mut image, topic_records("t", partitions));
        for (node, rack) in serving {
            apply(&mut image, [registered(*node, *rack), serves(*node)]);
        }
        image
    }

    type Plan = Option<Vec<MetadataRecord>>;

    fn plan(image: &MetadataImage, plan: impl FnOnce(&Planner<'_>) -> Plan) -> Plan {
        let settings = Settings::new(image, 1, Default::default(), []);
        plan(&Planner {
            image,
            node_id: 1,
            settings: settings.now(),
            silent: BTreeSet::new(),
            disks: Default::default(),
            poll: Default::default(),
        })
    }

    /// Number of replicas that a new topic gets while the first `serving` of so many registered nodes serve.
    #[test]
    fn a_topic_that_is_created_while_a_node_is_down_gets_the_other_nodes() {
        let replicas = |registered: i32, serving: i32| {
            let nodes: Vec<_> = (1..=registered).map(|node| (node, None)).collect();
            let mut image = image(&nodes, vec![PartitionState::new(vec![1])]);
            for node_id in serving + 1..=registered {
                let life = BrokerLife::Fenced;
                let epoch = i64::from(node_id);
                image
                    .apply(&MetadataRecord::BrokerLifeChanged {
                        node_id,
                        epoch,
                        life,
                    })
                    .unwrap();
            }
            let new = NewTopic {
                name: "new".to_owned(),
                partitions: 1,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: Vec::new(),
            };
            let mut count = 0;
            plan(&image, |planner| {
                let records = planner.create(&new, Uuid::from_u128(1)).unwrap();
                count = records
                    .iter()
                    .find_map(|record| match record {
                        MetadataRecord::PartitionsAdded { partitions, .. } => {
                            Some(partitions[0].replicas.len())
                        }
                        _ => None,
                    })
                    .unwrap();
                None
            });
            count
        };
        assert_eq!(replicas(3, 3), 3);
        assert_eq!(replicas(3, 2), 2);
        assert_eq!(replicas(3, 1), 1);
        assert_eq!(replicas(5, 4), 3);
        assert_eq!(replicas(2, 2), 1, "a write would need both");
    }

    #[test]
    fn a_reassignment_to_an_unverified_replica_is_refused() {
        let partitions = vec![PartitionState::new(vec![1, 2])];
        let mut image = image(&[(1, None), (2, None)], partitions);
        let mut flags = ReplicaFlags::default();
        flags.set(Flag::Unverified, 2, (image.topic("t").unwrap().id, 0));
        let records = flags.records(&image);
        apply(&mut image, records);
        let changes = |target| {
            let name = PartitionName {
                topic: "t".to_owned(),
                index: 0,
            };
            let wanted = [(name, Some(vec![target]))];
            plan(&image, |planner| Some(planner.reassign(&wanted, true).0)).unwrap()
        };
        assert_eq!((changes(1).len(), changes(2).len()), (1, 0));
    }

    #[test]
    fn no_topic_is_created_while_no_broker_serves() {
        let mut image = image(&[], vec![PartitionState::new(vec![1])]);
        apply(&mut image, [registered(1, None)]);
        let new = NewTopic {
            name: "new".to_owned(),
            partitions: 1,
            replication_factor: -1,
            ..NewTopic::default()
        };
        plan(&image, |planner| {
            let error = planner.create(&new, Uuid::from_u128(1)).unwrap_err();
            assert_eq!(error.code, ResponseError::InvalidReplicationFactor);
            None
        });
    }

    #[test]
    fn a_partition_that_was_created_without_replicas_gets_them() {
        let unplaced = PartitionState::new(Vec::new());
        let restoring = PartitionState {
            is_restoring: true,
            ..unplaced.clone()
        };
        let [_, added] = topic_records("t", vec![unplaced, restoring.clone()]);
        let created = MetadataRecord::TopicCreated {
            topic_id: Uuid::nil(),
            name: "t".to_owned(),
            has_given_replicas: false,
        };
        let mut image = MetadataImage::default();
        apply(&mut image, [created, added]);
        let grow = |image: &MetadataImage| plan(image, |planner| planner.grow_replicas());
        assert!(grow(&image).is_none());
        for node in 1..=3 {
            apply(&mut image, [registered(node, None), serves(node)]);
        }
        let records = grow(&image).unwrap();
        apply(&mut image, records);
        let partition = &image.topic("t").unwrap().partitions[0];
        assert_eq!((partition.replicas.len(), partition.isr.len()), (3, 3));
        assert!(partition.leader.is_some() && grow(&image).is_none());
        assert_eq!(image.topic("t").unwrap().partitions[1], restoring);
    }

    #[test]
    fn growth_waits_for_a_partition_that_can_still_elect_a_leader() {
        for (replicas, expected) in [(vec![1, 2], Some(Vec::new())), (vec![8, 9], None)] {
            let leaderless = PartitionState {
                leader: None,
                ..PartitionState::new(replicas)
            };
            let mut records = topic_records("t", vec![leaderless]);
            if let MetadataRecord::TopicCreated {
                has_given_replicas, ..
            } = &mut records[0]
            {
                *has_given_replicas = false;
            }
            let mut image = MetadataImage::default();
            apply(&mut image, records);
            for node in 1..=3 {
                apply(&mut image, [registered(node, None), serves(node)]);
            }
            assert_eq!(plan(&image, |planner| planner.grow_replicas()), expected);
        }
    }

    fn rebalance(image: &MetadataImage) -> Plan {
        plan(image, |planner| planner.rebalance())
    }

    fn replace_unregistered(image: &MetadataImage) -> Plan {
        plan(image, |planner| planner.replace_unregistered())
    }

    fn partition(image: &MetadataImage, index: i32) -> PartitionState {
        image.topic("t").unwrap().partition(index).unwrap().clone()
    }

    /// Replicas of which one node is gone for good.
    fn without(replicas: &[i32], gone: i32) -> PartitionState {
        PartitionState::new(replicas.to_vec())
            .registered(gone, true, |_| true)
            .0
    }

    #[test]
    fn another_node_replaces_an_unregistered_one() {
        let nodes = [(1, None), (2, None), (4, None)];
        let partitions = vec![without(&[1, 2, 3], 3), without(&[3, 1, 2], 3)];
        let mut image = image(&nodes, partitions);
        let records = replace_unregistered(&image).unwrap();
        apply(&mut image, records);
        for (index, replicas) in [(0, [1, 2, 4, 3]), (1, [4, 1, 2, 3])] {
            let now = partition(&image, index);
            assert_eq!(
                (&now.replicas[..], &now.removing[..]),
                (&replicas[..], &[3][..])
            );
            let mut in_sync = now;
            in_sync.isr.insert(4);
            let done = in_sync.finish_reassignment(2, |_| true);
            assert_eq!(done.replicas, replicas[..3]);
        }
        assert_eq!(replace_unregistered(&image), None);
        assert_eq!(rebalance(&image), Some(Vec::new()), "it copies");
    }

    #[test]
    fn a_silent_node_keeps_its_replicas_and_so_does_an_unregistered_one_without_a_substitute() {
        let nodes = [(1, None), (2, None), (3, None), (4, None)];
        let mut silent = image(&nodes, vec![without(&[1, 2, 3], 3)]);
        let fenced = MetadataRecord::BrokerLifeChanged {
            node_id: 3,
            epoch: 3,
            life: BrokerLife::Fenced,
        };
        apply(&mut silent, [fenced]);
        assert_eq!(replace_unregistered(&silent), None);
        let alone = image(&nodes[..2], vec![without(&[1, 2, 3], 3)]);
        assert_eq!(replace_unregistered(&alone), None);
        assert_eq!(rebalance(&alone), None);
    }

    #[test]
    fn the_new_replica_is_in_another_rack_than_the_others_if_it_can() {
        let nodes = [
            (1, Some("a")),
            (2, Some("b")),
            (4, Some("a")),
            (5, Some("c")),
        ];
        let partitions = vec![without(&[1, 2, 3], 3), PartitionState::new(vec![5])];
        let mut image = image(&nodes, partitions);
        let records = replace_unregistered(&image).unwrap();
        apply(&mut image, records);
        assert_eq!(partition(&image, 0).adding, [5]);
    }

    #[test]
    fn a_rebalance_and_a_removal_keep_partitions_in_their_racks() {
        let racks = ["a", "b", "c", "a", "b"];
        let nodes: Vec<_> = (1..).zip(racks.map(Some)).collect();
        let partitions = vec![PartitionState::new(vec![1, 2, 3]); 6];
        let moves = |image: &MetadataImage| -> BTreeSet<_> {
            let partitions = image.topic("t").unwrap().partitions.iter();
            let moving = partitions.filter(|now| now.is_moving());
            moving.map(|now| (now.removing[0], now.adding[0])).collect()
        };
        let mut grown = image(&nodes, partitions.clone());
        let records = rebalance(&grown).unwrap();
        apply(&mut grown, records);
        assert_eq!(moves(&grown), [(1, 4), (2, 5)].into());

        let mut shrinking = image(&nodes, partitions);
        let leaving = MetadataRecord::BrokerLeaving {
            node_id: 2,
            is_leaving: true,
        };
        apply(&mut shrinking, [leaving]);
        let records = plan(&shrinking, |planner| planner.empty_leaving()).unwrap();
        apply(&mut shrinking, records);
        assert_eq!(moves(&shrinking), [(2, 5)].into());
    }

    #[test]
    fn a_move_to_an_unregistered_node_is_redirected_or_ends() {
        let moving = |target: &[i32]| {
            let before = PartitionState::new(vec![1, 2]);
            before.reassign(target, 2, |_| true).unwrap()
        };
        let nodes = [(1, None), (2, None), (4, None)];
        let mut elsewhere = image(&nodes[..2], vec![moving(&[1, 2, 3])]);
        let records = rebalance(&elsewhere).unwrap();
        apply(&mut elsewhere, records);
        let now = partition(&elsewhere, 0);
        assert_eq!((&now.replicas[..], now.is_moving()), (&[1, 2][..], false));
        assert_eq!(rebalance(&elsewhere), None, "it ends");
        let mut grows = image(&nodes, vec![moving(&[1, 2, 3])]);
        let records = rebalance(&grows).unwrap();
        apply(&mut grows, records);
        assert_eq!(partition(&grows, 0).adding, [4]);
    }

    #[test]
    fn a_move_to_a_leaving_node_is_redirected_also_when_all_places_are_taken() {
        let moving = PartitionState::new(vec![1, 2]).reassign(&[3, 2], 2, |_| true);
        let nodes = [(1, None), (2, None), (3, None), (4, None)];
        let mut image = image(&nodes, vec![moving.unwrap(); MAX_PARALLEL_MOVES]);
        let leaving = |node_id| MetadataRecord::BrokerLeaving {
            node_id,
            is_leaving: true,
        };
        apply(&mut image, [leaving(1), leaving(3)]);
        let records = plan(&image, |planner| planner.empty_leaving()).unwrap();
        apply(&mut image, records);
        for now in image.topic("t").unwrap().partitions.iter() {
            assert_eq!(
                (&now.replicas[..], &now.removing[..]),
                (&[4, 2, 1][..], &[1][..])
            );
        }
    }

    #[test]
    fn a_partition_without_any_in_sync_replica_does_not_block_moves() {
        let emptied = PartitionState::new(vec![3]).emptied(3);
        let image = image(&[(1, None), (2, None)], vec![emptied]);
        assert_eq!(rebalance(&image), None);
    }
}
