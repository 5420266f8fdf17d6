//! Applies the rules for [unverified replicas](dlog_replication::election) to the metadata: pure functions.
//!
//! The plan of each command passes [`adjust`] last, so no other code can appoint an unverified leader.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_node::partitions::{PartitionKey, state_in};
use dlog_broker_node::tiering;
use dlog_controller::elections::LostData;
use dlog_metadata::commit_rules::{self, CommitRule};
use dlog_metadata::record::{PartitionState, VOTES_VERSION};
use dlog_metadata::replica_flags::{self, Flag, ReplicaFlags};
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage, verdicts};
use dlog_replication::Rank;
use dlog_replication::election::{self, Ballot, ElectionRules, ReplicaStatus};
use dlog_replication::quorum::{self, TallyRules, VoterStatus};
use dlog_storage::planted::{Fault, is_planted};

use super::commit_rules::end_switches;
use super::epochs::RequiredEpochs;
use super::quorum::Deferral;
use super::{Command, Registration, is_relaxed};
use crate::message::votes::{Ballots, PartitionEpoch, Verification, VotingRound};
use crate::moves::{Changes, Election};
use crate::plan::Planner;

/// The topic and state of a partition, unless it has left the epoch.
fn in_epoch(
    image: &MetadataImage,
    partition: PartitionEpoch,
) -> Option<(&TopicImage, &PartitionState)> {
    state_in(image, partition.key()).filter(|(_, now)| now.leader_epoch == partition.epoch())
}

fn is_registered(image: &MetadataImage, node: i32, epoch: i64) -> bool {
    image.broker(node).is_some_and(|it| it.epoch == epoch)
}

/// The records that make followers verified. Outdated verifications are ignored.
pub(super) fn verify(image: &MetadataImage, verifications: &[Verification]) -> Vec<MetadataRecord> {
    let mut flags = ReplicaFlags::of(image).clone();
    for it in verifications {
        if is_registered(image, it.follower, it.registered)
            && in_epoch(image, it.partition).is_some()
        {
            flags.clear(Flag::Unverified, it.follower, it.partition.key());
        }
    }
    flags.records(image)
}

/// The records of the elections that the votes decide. Outdated votes are ignored.
pub(super) fn elect(planner: &Planner<'_>, round: &VotingRound) -> Vec<MetadataRecord> {
    let image = planner.image;
    let ballots = Ballots::of(&round.responses);
    let (mut flags, mut changes) = (ReplicaFlags::of(image).clone(), Changes::default());
    let mut topic_rules = BTreeMap::new();
    for &(partition, has_timed_out) in &round.partitions {
        let Some((topic, now)) = in_epoch(image, partition).filter(|(_, it)| it.leader.is_none())
        else {
            continue;
        };
        let mut rules = *topic_rules.entry(topic.id).or_insert_with(|| TallyRules {
            is_flushed: !is_relaxed(planner, topic, planner.node_id),
            has_timed_out: is_planted(Fault::SingleVote),
            is_unclean_allowed: planner.may_elect_unclean(topic)
                || is_planted(Fault::SingleQuorumVote),
        });
        rules.has_timed_out |= has_timed_out;
        let key = partition.key();
        let is_verified = |node: i32| !flags.has(Flag::Unverified, node, key);
        let is_lost = |node: i32| round.long_down.contains(&node) || image.broker(node).is_none();
        let ballot = |node: i32| match ballots.get(image, partition, node) {
            _ if is_planted(Fault::OnlyMembersVote) && !now.isr.contains(&node) => {
                Ballot::Abstained
            }
            Some(ballot) => ballot,
            None if is_lost(node) && !now.isr.contains(&node) => Ballot::Abstained,
            None => Ballot::Missing,
        };
        let elected = if commit_rules::of(image, key).needs_votes(now) {
            let status = |node: i32| VoterStatus {
                rank: verdicts::rank(image, node),
                is_verified: is_verified(node) || is_planted(Fault::CrashedVoterTrusted),
                has_lost_log: flags.has(Flag::LostLog, node, key),
                is_evicted: flags.has(Flag::Evicted, node, key),
            };
            quorum::tally(now, rules, status, ballot)
        } else {
            let rules = ElectionRules {
                is_flushed: rules.is_flushed,
                has_timed_out: rules.has_timed_out || planner.may_elect_unclean(topic),
            };
            election::tally(now, rules, is_verified, ballot)
        };
        let Some(elected) = elected else {
            continue;
        };
        for node in elected.missing {
            flags.set(Flag::MissedElection, node, key);
            flags.set(Flag::Unverified, node, key);
        }
        changes.add(topic, key.1, now, elected.state);
    }
    let mut records = changes.into_records();
    tiering::mark_after_votes(image, &mut records, |topic| {
        topic_rules.get(&topic.id).is_some_and(|it| !it.is_flushed)
    });
    records.extend(flags.records(image));
    records
}

/// Restricts the planned changes of partitions, and adds the records that keep the flags of replicas up to date.
pub(super) fn adjust(
    planner: &Planner<'_>,
    command: &Command,
    epochs: &RequiredEpochs,
    records: &mut Vec<MetadataRecord>,
) {
    let before = planner.image;
    let concerns_replicas = |record: &MetadataRecord| {
        matches!(
            record,
            MetadataRecord::PartitionsChanged { .. } | MetadataRecord::TopicDeleted { .. }
        )
    };
    let may_change_flags = matches!(
        command,
        Command::Register(_) | Command::Unregister { .. } | Command::Verify(_)
    );
    if records.is_empty() || !(may_change_flags || records.iter().any(concerns_replicas)) {
        return;
    }
    let mut after = before.clone();
    if records.iter().any(|record| after.apply(record).is_err()) {
        // The controller refuses these records for the same reason.
        return;
    }
    // A controller of an earlier release does not maintain the stored flags.
    let mut flags = ReplicaFlags::default();
    if replica_flags::are_in_force(&after) {
        if replica_flags::are_in_force(before) {
            flags.clone_from(ReplicaFlags::of(&after));
        }
        let plan = Plan {
            planner,
            command,
            epochs,
            after: &after,
        };
        let Restricted { states, switched } =
            plan.restrict(changed_partitions(records), &mut flags);
        let state = |key| states.get(&key).or_else(|| Some(state_in(&after, key)?.1));
        drop_obsolete(&mut flags, state);
        drop_obsolete_of_quorum(&mut flags, |key| {
            let rule = commit_rules::of(before, key);
            state(key).filter(|now| rule.needs_votes(now) && !switched.contains(&key))
        });
        replace_changes(before, records, states);
        records.extend(end_switches(before, &switched));
    }
    records.extend(flags.records(&after));
}

fn changed_partitions(records: &[MetadataRecord]) -> BTreeSet<PartitionKey> {
    let mut keys = BTreeSet::new();
    for record in records {
        if let MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        } = record
        {
            keys.extend(partitions.iter().map(|change| (*topic_id, change.index)));
        }
    }
    keys
}

/// Replaces the planned changes of some partitions with changes to these states.
fn replace_changes(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    states: BTreeMap<PartitionKey, PartitionState>,
) {
    records.retain_mut(|record| {
        let MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        } = record
        else {
            return true;
        };
        partitions.retain(|change| !states.contains_key(&(*topic_id, change.index)));
        !partitions.is_empty()
    });
    let mut changes = Changes::default();
    for (key, state) in states {
        if let Some((topic, now)) = state_in(image, key) {
            changes.add(topic, key.1, now, state);
        }
    }
    records.extend(changes.into_records());
}

/// Clears the flags that no longer matter. A replica outside the ISR needs no verification, because joining verifies it.
fn drop_obsolete<'a>(
    flags: &mut ReplicaFlags,
    state: impl Fn(PartitionKey) -> Option<&'a PartitionState>,
) {
    let listed = flags.clone();
    for (node, key) in listed.replicas(Flag::Unverified) {
        if state(key).is_none_or(|now| !now.isr.contains(&node) || now.leader == Some(node)) {
            flags.clear(Flag::Unverified, node, key);
        }
    }
    for (node, key) in listed.replicas(Flag::MissedElection) {
        let is_in_sync = |now: &PartitionState| {
            now.isr.contains(&node) && !flags.has(Flag::Unverified, node, key)
        };
        if state(key).is_none_or(|now| is_in_sync(now) || !now.replicas.contains(&node)) {
            flags.clear(Flag::MissedElection, node, key);
        }
    }
}

/// As [`drop_obsolete`], for the flags of commits by quorum. `state` returns only partitions that need votes.
fn drop_obsolete_of_quorum<'a>(
    flags: &mut ReplicaFlags,
    state: impl Fn(PartitionKey) -> Option<&'a PartitionState>,
) {
    let listed = flags.clone();
    for flag in [Flag::LostLog, Flag::Evicted, Flag::Successor] {
        for (node, key) in listed.replicas(flag) {
            let has_caught_up = flag == Flag::LostLog && !listed.has(Flag::Unverified, node, key);
            if has_caught_up || state(key).is_none_or(|now| !now.isr.contains(&node)) {
                flags.clear(flag, node, key);
            }
        }
    }
}

/// Marks the in-sync replicas of a node that registers as unverified, unless this release has shut it down cleanly.
fn flag_restarted(image: &MetadataImage, new: &Registration, flags: &mut ReplicaFlags) {
    let node = new.node_id;
    let ran_this_release = image
        .broker(node)
        .is_some_and(|it| it.reads >= VOTES_VERSION || is_planted(Fault::EarlierReleaseTrusted));
    let is_intact = new.stopped_cleanly && ran_this_release && new.loss(image) == LostData::Nothing;
    if is_intact && is_planted(Fault::CleanRestartVerifies) {
        for (_, key) in ReplicaFlags::of(image).replicas(Flag::Unverified) {
            flags.clear(Flag::Unverified, node, key);
        }
    }
    if is_intact || is_planted(Fault::CrashedReplicaTrusted) {
        return;
    }
    for topic in image.topics() {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            if now.replicas.len() > 1 && now.isr.contains(&node) {
                flags.set(Flag::Unverified, node, (topic.id, index));
            }
        }
    }
}

/// A command with its planned result.
struct Plan<'a> {
    planner: &'a Planner<'a>,
    command: &'a Command,
    epochs: &'a RequiredEpochs,
    after: &'a MetadataImage,
}

/// The corrections of a plan.
#[derive(Default)]
struct Restricted {
    /// The states that must replace the planned ones.
    states: BTreeMap<PartitionKey, PartitionState>,
    /// The partitions that have finished their switch to [`CommitRule::All`].
    switched: BTreeSet<PartitionKey>,
}

impl Plan<'_> {
    /// Sets the flags that the command causes, and corrects the planned states.
    fn restrict(&self, changed: BTreeSet<PartitionKey>, flags: &mut ReplicaFlags) -> Restricted {
        let image = self.planner.image;
        if let Command::Register(new) = self.command {
            flag_restarted(image, new, flags);
        }
        let is_forced = matches!(
            self.command,
            Command::Elect {
                election: Election::Unclean,
                ..
            }
        );
        let is_leader_chosen = is_forced
            || matches!(self.command, Command::ElectByVotes(_))
            || is_planted(Fault::UnverifiedAppointed);
        let (without_log, mut restricted) = (self.node_without_log(), Restricted::default());
        let deferral = Deferral::new(self.planner, self.command, self.after);
        for key in changed {
            let (Some((topic, before)), Some((_, planned))) =
                (state_in(image, key), state_in(self.after, key))
            else {
                continue;
            };
            let (mut rule, recorded) = (commit_rules::of(image, key), planned);
            let proven = (rule != CommitRule::All)
                .then(|| deferral.proven((topic, key), (before, planned), flags))
                .flatten();
            if proven.as_ref().is_some_and(|it| it.ends_switch) {
                restricted.switched.insert(key);
                rule = CommitRule::All;
            }
            let (before, planned) = proven
                .as_ref()
                .map_or((before, planned), |it| (&it.state, &it.planned));
            let status = |node: i32| ReplicaStatus {
                is_verified: !flags.has(Flag::Unverified, node, key)
                    || (is_leader_chosen && planned.leader == Some(node)),
                is_active: self.after.is_active(node),
                has_stopped: self.planner.silent.contains(&node),
                can_lead: self.can_lead(node),
                has_lost_log: without_log == Some(node) || is_planted(Fault::ShrinkToUnverified),
            };
            let min_insync = || self.planner.min_insync(topic, planned);
            let needs_votes = rule.needs_votes(before);
            let mut next = if needs_votes {
                deferral.restrict(key, (before, planned), without_log, flags)
            } else {
                election::restrict(before, planned, min_insync, status)
            };
            // In a quorum, a proven change has its own epochs, and an unfinished reassignment needs none yet.
            if !needs_votes || (proven.is_none() && next.replicas == planned.replicas) {
                self.epochs.apply(key, &mut next);
            }
            if next != *recorded {
                restricted.states.insert(key, next);
            }
            let may_lack_records =
                |it: i32| !before.isr.contains(&it) || flags.has(Flag::Unverified, it, key);
            if is_forced && planned.leader.is_some_and(may_lack_records) {
                // The replicas that are down may have more records, so they must save what they truncate.
                for node in planned.replicas.iter().copied() {
                    flags.set(Flag::MissedElection, node, key);
                    flags.set(Flag::Unverified, node, key);
                }
            }
            if let Command::GiveUp { node, .. } = self.command {
                // If it has to stay in the ISR, it must not lead before it reports progress again.
                flags.set(Flag::Unverified, *node, key);
            }
        }
        restricted
    }

    /// The node whose logs the command declares lost.
    fn node_without_log(&self) -> Option<i32> {
        match self.command {
            Command::Unregister { node, .. } => Some(*node),
            Command::Register(new) => match new.loss(self.planner.image) {
                LostData::Everything | LostData::RolledBack => Some(new.node_id),
                LostData::Nothing | LostData::Unflushed => None,
            },
            _ => None,
        }
    }

    fn can_lead(&self, candidate: i32) -> bool {
        let is_offline = matches!(self.command, Command::GiveUp { node, are_offline: true, .. } if *node == candidate);
        !is_offline && verdicts::rank(self.after, candidate) != Some(Rank::Stuck)
    }
}
