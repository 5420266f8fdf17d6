//! The commands of the controller. Each one plans a change as if all members had all committed records, and then restricts it.

use std::rc::Rc;

use dlog_replication::election::{self, ReplicaStatus};
use dlog_replication::quorum::{self, CommitRule, LeaderCondition, MemberStatus};
use dlog_replication::{NodeId, PartitionState};

use super::faults::Damage;
use super::metadata::Metadata;
use super::replica::Proposal;
use super::scenario::spend;
use super::{Defect, Milestone, World, require};

/// The cause of a change, as far as its restriction depends on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Command {
    ChangeIsr { is_accepted: bool },
    ElectByVotes,
    RegisterWithoutLog(NodeId),
    GiveUp(NodeId),
    Other,
}

impl World {
    pub(super) fn register(&mut self, node: NodeId) -> Option<()> {
        require(!self.replica(node).is_up)?;
        let (before, mut next) = (self.metadata.clone(), Metadata::clone(&self.metadata));
        let broker = next.broker_mut(node);
        broker.registration += 1;
        (broker.is_active, broker.is_verified) = (false, false);
        let damage = &mut self.replica_mut(node).damage;
        if damage.take_if(|it| *it == Damage::Lost).is_some() {
            let (planned, _) = (before.state).registered(node, true, |it| next.is_active(it));
            self.execute(Command::RegisterWithoutLog(node), next, planned);
        } else {
            let planned = next.plan_without(node);
            self.execute(Command::Other, next, planned);
        }
        let metadata = self.metadata.clone();
        let replica = self.replica_mut(node);
        (replica.is_up, replica.metadata) = (true, metadata);
        (replica.registered_in, replica.vote) = (Some(before.state.leader_epoch), None);
        self.assume_role(node);
        Some(())
    }

    pub(super) fn admit(&mut self, node: NodeId) -> Option<()> {
        require(self.replica(node).is_up && !self.metadata.is_active(node))?;
        let mut next = Metadata::clone(&self.metadata);
        next.broker_mut(node).is_active = true;
        let planned = match next.state.leader {
            Some(_) => next.state.clone(),
            None => next.state.elect(|it| next.is_active(it)),
        };
        self.execute(Command::Other, next, planned);
        Some(())
    }

    pub(super) fn fence(&mut self, node: NodeId) -> Option<()> {
        require(self.metadata.is_active(node))?;
        spend(&mut self.budget.fences)?;
        let mut next = Metadata::clone(&self.metadata);
        next.broker_mut(node).is_active = false;
        let planned = next.plan_without(node);
        self.execute(Command::Other, next, planned);
        Some(())
    }

    /// The plan that removes a running member, unless no other member could lead.
    fn plan_removal(&mut self, node: NodeId) -> Option<PartitionState> {
        spend(&mut self.budget.removals)?;
        require(self.metadata.is_active(node) && self.metadata.state.isr.contains(&node))?;
        Some(self.metadata.plan_without(node)).filter(|it| it.leader.is_some())
    }

    pub(super) fn evict(&mut self, node: NodeId) -> Option<()> {
        let planned = self.plan_removal(node)?;
        self.execute(Command::Other, Metadata::clone(&self.metadata), planned);
        Some(())
    }

    pub(super) fn give_up(&mut self, node: NodeId) -> Option<()> {
        let planned = self.plan_removal(node)?;
        let planned = planned.with_epoch_above(self.metadata.state.leader_epoch);
        let next = Metadata::clone(&self.metadata);
        self.execute(Command::GiveUp(node), next, planned);
        Some(())
    }

    pub(super) fn prefer(&mut self, node: NodeId) -> Option<()> {
        spend(&mut self.budget.hand_overs)?;
        require(self.metadata.is_active(node) && self.metadata.state.isr.contains(&node))?;
        let planned = self.metadata.state.elect(|it| it == node);
        self.execute(Command::Other, Metadata::clone(&self.metadata), planned);
        Some(())
    }

    pub(super) fn reassign(&mut self, target: &[NodeId]) -> Option<()> {
        spend(&mut self.budget.reassignments)?;
        let next = Metadata::clone(&self.metadata);
        require(next.state.replicas != target)?;
        let planned = (next.state).reassign(target, next.min_insync, |it| next.is_active(it))?;
        let is_verified = |it| next.broker(it).is_verified;
        let is_refused = election::leaves_only_unverified(&next.state, &planned, is_verified);
        require(!is_refused)?;
        self.execute(Command::Other, next, planned);
        Some(())
    }

    pub(super) fn set_min_insync(&mut self, value: usize) -> Option<()> {
        spend(&mut self.budget.min_insync_changes)?;
        Rc::make_mut(&mut self.metadata).min_insync = value;
        self.milestones.insert(Milestone::MinInsyncChanged);
        Some(())
    }

    pub(super) fn switch_rule(&mut self) -> Option<()> {
        spend(&mut self.budget.switches)?;
        let waits = self.metadata.needs_votes() && !self.has(Defect::ImmediateSwitch);
        let next = Rc::make_mut(&mut self.metadata);
        next.rule = match next.rule {
            CommitRule::Quorum if waits => CommitRule::Switching,
            CommitRule::Quorum => CommitRule::All,
            CommitRule::All | CommitRule::Switching => CommitRule::Quorum,
        };
        if next.state.leader.is_some() {
            next.state = next.state.with_epoch_above(next.state.leader_epoch);
        }
        next.drop_obsolete_flags();
        Some(())
    }

    pub(super) fn decide_without_response(&mut self, leader: NodeId) -> Option<()> {
        spend(&mut self.budget.lost_responses)?;
        let proposal = self.replica(leader).proposal.clone()?;
        self.decide(leader, &proposal)
    }

    pub(super) fn decide_and_respond(&mut self, leader: NodeId) -> Option<()> {
        let proposal = self.replica(leader).proposal.clone()?;
        self.replica_mut(leader).proposal = None;
        if self.decide(leader, &proposal).is_some() {
            // The leader learns the decision from the metadata.
            return Some(());
        }
        self.milestones.insert(Milestone::OutdatedProposal);
        let now = self.metadata.clone();
        if let Some(leadership) = &mut self.replica_mut(leader).leadership {
            leadership.refused_in(&now.state, &proposal.change);
            self.propose(leader, i64::MIN);
        }
        Some(())
    }

    /// `None` if the proposal is outdated, which changes nothing.
    fn decide(&mut self, leader: NodeId, proposal: &Proposal) -> Option<()> {
        let (next, change) = (Metadata::clone(&self.metadata), &proposal.change);
        let registration = |node| match change.isr.iter().find(|(it, _)| *it == node) {
            Some((_, named)) if self.has(Defect::RegistrationIgnored) && next.needs_votes() => {
                Some(*named)
            }
            _ => next.registration(node),
        };
        let (now, min_insync) = (&next.state, next.min_insync);
        let (planned, is_accepted) = if next.rule == CommitRule::All {
            let planned = now.after_proposal(leader, change, min_insync, registration)?;
            (planned, true)
        } else {
            let proposed = (leader, change, proposal.successor);
            quorum::accept(now, proposed, min_insync, registration)?
        };
        self.record_decision(&planned, is_accepted);
        self.execute(Command::ChangeIsr { is_accepted }, next, planned);
        Some(())
    }

    /// Publishes `next`, which contains the command's changes to nodes, with the safe part of the `planned` partition.
    pub(super) fn execute(
        &mut self,
        command: Command,
        mut next: Metadata,
        planned: PartitionState,
    ) {
        if planned != next.state {
            let is_proposal = matches!(command, Command::ChangeIsr { .. });
            let required_epochs = required_epochs(&next.state, &planned, is_proposal);
            let is_proven = is_proposal || command == Command::ElectByVotes;
            let planned = if is_proven && next.rule != CommitRule::All {
                adopt_proven(command, &mut next, planned)
            } else {
                planned
            };
            if next.needs_votes() {
                self.defer(command, &mut next, &planned);
            } else {
                next.state = restrict(command, &next, &planned);
                next.state.leader_epoch = next.state.leader_epoch.max(required_epochs.0);
                next.state.partition_epoch = next.state.partition_epoch.max(required_epochs.1);
            }
            if let Command::GiveUp(node) = command {
                next.broker_mut(node).is_verified = false;
            }
        }
        next.drop_obsolete_flags();
        self.record_change(&next);
        self.metadata = Rc::new(next);
    }

    /// Restricts a plan for a partition that needs votes.
    fn defer(&self, command: Command, next: &mut Metadata, planned: &PartitionState) {
        if let Command::RegisterWithoutLog(node) = command {
            next.broker_mut(node).has_lost_log = !self.has(Defect::LostLogVotes);
        }
        let condition = match next.state.leader.filter(|it| next.is_active(*it)) {
            None => LeaderCondition::Down,
            Some(leader) if command == Command::GiveUp(leader) => LeaderCondition::Failing,
            Some(_) => LeaderCondition::Working,
        };
        let status = |node| MemberStatus {
            can_lead: next.is_active(node),
            is_verified: next.broker(node).is_verified,
        };
        let (mut state, requests) =
            quorum::defer(&next.state, planned, &next.requests, condition, status);
        if self.has(Defect::ControllerShrinks) && state.leader.is_some() {
            (state.isr).retain(|it| planned.isr.contains(it) || state.leader == Some(*it));
        }
        if self.has(Defect::ControllerAppoints) && planned.leader != next.state.leader {
            (state.leader, state.leader_epoch) = (planned.leader, planned.leader_epoch);
        }
        (next.state, next.requests) = (state, requests);
    }
}

/// Adopts the state that a leader or an election has shown to be safe. Returns the plan for the remaining requests.
fn adopt_proven(command: Command, next: &mut Metadata, proven: PartitionState) -> PartitionState {
    let mut pending = std::mem::take(&mut next.requests);
    if command == Command::ElectByVotes {
        pending.evicted.retain(|it| proven.leader != Some(*it));
    }
    let is_unchanged = (&proven.isr, proven.leader) == (&next.state.isr, next.state.leader);
    let is_accepted = command == Command::ChangeIsr { is_accepted: true };
    if next.rule == CommitRule::Switching && is_accepted && is_unchanged {
        next.rule = CommitRule::All;
    }
    if let Some(leader) = proven.leader {
        next.broker_mut(leader).is_verified = true;
    }
    next.state = proven;
    let is_active = |node| next.is_active(node);
    quorum::resume(&next.state, &pending, next.min_insync, is_active)
}

/// Restricts a plan for a partition whose members have all committed records.
fn restrict(command: Command, next: &Metadata, planned: &PartitionState) -> PartitionState {
    let status = |node| ReplicaStatus {
        is_verified: next.broker(node).is_verified
            || (command == Command::ElectByVotes && planned.leader == Some(node)),
        is_active: next.is_active(node),
        has_stopped: false,
        can_lead: true,
        has_lost_log: command == Command::RegisterWithoutLog(node),
    };
    election::restrict(&next.state, planned, || next.min_insync, status)
}

/// The leader epoch and the partition epoch that [`restrict`] must not undo.
fn required_epochs(
    before: &PartitionState,
    planned: &PartitionState,
    is_proposal: bool,
) -> (i32, i32) {
    let keeps_leader = before.leader.is_some() && planned.leader == before.leader;
    if keeps_leader && planned.leader_epoch > before.leader_epoch {
        return (planned.leader_epoch, before.partition_epoch + 1);
    }
    let partition_epoch = before.partition_epoch + i32::from(is_proposal);
    (before.leader_epoch, partition_epoch)
}
