//! Applies the rules for [commits by quorum](dlog_replication::quorum) to the planned change of a partition: pure functions.
//!
//! Commands plan elections and ISR changes as if every member had all committed records. [`Deferral`] turns those plans into
//! elections by votes and into requests to the leader.

use std::collections::BTreeMap;

use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::commit_rules::{self, CommitRule};
use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{BrokerLife, MetadataImage, TopicImage, verdicts};
use dlog_replication::Rank;
use dlog_replication::quorum::{self, LeaderCondition, MemberStatus, Requests};
use dlog_storage::planted::{Fault, is_planted};

use super::Command;
use crate::isr::{self, IsrProposal};
use crate::plan::Planner;

/// A command with its planned result.
pub(super) struct Deferral<'a> {
    planner: &'a Planner<'a>,
    command: &'a Command,
    after: &'a MetadataImage,
    proposals: BTreeMap<PartitionKey, &'a IsrProposal>,
}

/// The part of a planned change that a leader or an election has shown to be safe, and the plan that continues from there.
pub(super) struct Proven {
    pub(super) state: PartitionState,
    pub(super) planned: PartitionState,
    /// Whether all members now have all committed records.
    pub(super) ends_switch: bool,
}

impl<'a> Deferral<'a> {
    pub(super) fn new(
        planner: &'a Planner<'a>,
        command: &'a Command,
        after: &'a MetadataImage,
    ) -> Self {
        let mut proposals = BTreeMap::new();
        if let Command::ChangeIsr { changes, .. } = command {
            let current = changes.iter().filter(|it| it.is_current(planner.image));
            proposals.extend(current.map(|it| (it.key(), it)));
        }
        Self {
            planner,
            command,
            after,
            proposals,
        }
    }

    /// Finds what is proven about the change of a partition whose rule is not [`CommitRule::All`]. The requests in `flags` are
    /// replaced by the returned plan.
    pub(super) fn proven(
        &self,
        (topic, key): (&TopicImage, PartitionKey),
        (before, planned): (&PartitionState, &PartitionState),
        flags: &mut ReplicaFlags,
    ) -> Option<Proven> {
        let rule = commit_rules::of(self.planner.image, key);
        let mut pending = flags.requests(key, before);
        let (state, ends_switch) = match self.command {
            Command::ChangeIsr { node, .. } => {
                let proposal = self.proposals.get(&key)?;
                let (state, is_accepted) =
                    isr::decide_by_quorum(self.planner, topic, before, *node, proposal)?;
                let is_unchanged = (&state.isr, state.leader) == (&before.isr, before.leader);
                (state, is_accepted && is_unchanged)
            }
            Command::ElectByVotes(_) => {
                pending.evicted.retain(|it| planned.leader != Some(*it));
                (planned.clone(), false)
            }
            _ => return None,
        };
        if let Some(leader) = state.leader {
            flags.clear(Flag::Unverified, leader, key);
        }
        flags.set_requests(key, before, &Requests::default());
        let min_insync = self.planner.min_insync(topic, &state);
        let is_active = |node| self.after.is_active(node);
        Some(Proven {
            planned: quorum::resume(planned, &pending, min_insync, is_active),
            state,
            ends_switch: ends_switch && rule == CommitRule::Switching,
        })
    }

    /// The state that replaces `planned` in a partition that needs votes. Updates the requests and lost logs in `flags`.
    pub(super) fn restrict(
        &self,
        key: PartitionKey,
        (before, planned): (&PartitionState, &PartitionState),
        without_log: Option<i32>,
        flags: &mut ReplicaFlags,
    ) -> PartitionState {
        if let Some(next) = self.unclean_election(key, (before, planned), flags) {
            return next;
        }
        if let Some(node) = without_log.filter(|it| before.isr.contains(it)) {
            flags.set(Flag::Unverified, node, key);
            if !is_planted(Fault::LostLogVotes) {
                flags.set(Flag::LostLog, node, key);
            }
        }
        let condition = before
            .leader
            .map_or(LeaderCondition::Down, |it| self.condition_of(it));
        let status = |node| MemberStatus {
            can_lead: verdicts::rank(self.after, node).is_some_and(|it| it != Rank::Stuck)
                && !self.planner.silent.contains(&node),
            is_verified: !flags.has(Flag::Unverified, node, key),
        };
        let pending = flags.requests(key, before);
        let (mut next, requests) = quorum::defer(before, planned, &pending, condition, status);
        flags.set_requests(key, before, &requests);
        if is_planted(Fault::ControllerShrinksQuorum) && next.leader.is_some() {
            next.isr
                .retain(|it| planned.isr.contains(it) || next.leader == Some(*it));
        }
        if is_planted(Fault::QuorumLeaderAppointed) && planned.leader != before.leader {
            (next.leader, next.leader_epoch) = (planned.leader, planned.leader_epoch);
        }
        next
    }

    /// The result of an election that may lose records, if the command is one. The other members may have committed records at the
    /// offsets that the new leader reuses, so they leave the ISR and save what they truncate.
    fn unclean_election(
        &self,
        key: PartitionKey,
        (before, planned): (&PartitionState, &PartitionState),
        flags: &mut ReplicaFlags,
    ) -> Option<PartitionState> {
        let leader = planned
            .leader
            .filter(|_| self.command.is_unclean_election())?;
        for node in before.replicas.iter().filter(|it| **it != leader) {
            flags.set(Flag::MissedElection, *node, key);
        }
        Some(PartitionState {
            isr: [leader].into(),
            ..planned.clone()
        })
    }

    fn condition_of(&self, leader: i32) -> LeaderCondition {
        let life = self.after.broker(leader).map(|it| it.life);
        let is_degraded = verdicts::degraded_for(self.after, leader).is_some();
        match *self.command {
            _ if !matches!(life, Some(BrokerLife::Active | BrokerLife::Stopping)) => {
                LeaderCondition::Down
            }
            Command::GiveUp {
                node,
                are_offline: true,
                ..
            } if node == leader => LeaderCondition::Down,
            Command::GiveUp { node, .. } | Command::ReplaceReplica { node, .. }
                if node == leader =>
            {
                LeaderCondition::Failing
            }
            _ if is_degraded => LeaderCondition::Failing,
            _ => LeaderCondition::Working,
        }
    }
}
