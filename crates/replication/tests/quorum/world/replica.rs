//! The steps of leaders and followers.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use dlog_replication::election::Vote;
use dlog_replication::quorum::CommitRule;
use dlog_replication::{IsrChange, Leadership, NodeId, ReplicaRole};

use super::election::Origin;
use super::faults::Damage;
use super::log::{Log, Record};
use super::metadata::Metadata;
use super::scenario::spend;
use super::{Defect, Milestone, World, require};

/// A node, and the messages that concern it and have not arrived yet. Those messages survive a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub is_up: bool,
    pub log: Log,
    pub backup: Log,
    pub damage: Option<Damage>,
    /// The metadata that the node has applied.
    pub metadata: Rc<Metadata>,
    pub received_metadata: Option<Rc<Metadata>>,
    /// The leader epoch at the time of the last registration.
    pub registered_in: Option<i32>,
    pub leadership: Option<Leadership>,
    /// Whether the leader of the current epoch has found no divergence in this log.
    pub agrees_with_leader: bool,
    pub report: Option<Report>,
    /// The report of a crashed process. It used another connection, so it can arrive after newer reports.
    pub old_report: Option<Report>,
    pub proposal: Option<Proposal>,
    pub verification: Option<Origin>,
    pub vote: Option<(Origin, Vote)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Report {
    leader: NodeId,
    origin: Origin,
    durable_end: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    pub change: IsrChange,
    pub successor: Option<NodeId>,
}

impl Replica {
    pub fn new(metadata: Rc<Metadata>) -> Self {
        Self {
            is_up: true,
            log: Log::default(),
            backup: Log::default(),
            damage: None,
            metadata,
            received_metadata: None,
            registered_in: None,
            leadership: None,
            agrees_with_leader: false,
            report: None,
            old_report: None,
            proposal: None,
            verification: None,
            vote: None,
        }
    }

    fn leads_in(&self, epoch: i32) -> bool {
        self.leadership.as_ref().map(Leadership::epoch) == Some(epoch)
    }
}

/// Omits the metadata that only a leader reads, so that a search merges equivalent states.
impl Hash for Replica {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self {
            is_up,
            log,
            backup,
            damage,
            metadata,
            received_metadata,
            registered_in,
            leadership,
            agrees_with_leader,
            report,
            old_report,
            proposal,
            verification,
            vote,
        } = self;
        (
            is_up,
            log,
            backup,
            damage,
            registered_in,
            leadership,
            agrees_with_leader,
        )
            .hash(hasher);
        (
            received_metadata,
            report,
            old_report,
            proposal,
            verification,
            vote,
        )
            .hash(hasher);
        if leadership.is_some() {
            metadata.hash(hasher);
        } else {
            let state = &metadata.state;
            (state.leader, state.leader_epoch, &state.replicas).hash(hasher);
        }
    }
}

impl World {
    pub(super) fn receive_metadata(&mut self, node: NodeId) -> Option<()> {
        let replica = self.replica(node);
        require(replica.is_up && replica.metadata != self.metadata)?;
        self.replica_mut(node).received_metadata = Some(self.metadata.clone());
        Some(())
    }

    pub(super) fn apply_metadata(&mut self, node: NodeId) -> Option<()> {
        let metadata = self.replica(node).received_metadata.clone()?;
        let replica = self.replica_mut(node);
        if replica.metadata.state.leader_epoch != metadata.state.leader_epoch {
            (replica.leadership, replica.agrees_with_leader) = (None, false);
        }
        (replica.metadata, replica.received_metadata) = (metadata, None);
        self.assume_role(node);
        Some(())
    }

    pub(super) fn learn(&mut self, node: NodeId) -> Option<()> {
        self.receive_metadata(node)?;
        self.apply_metadata(node)
    }

    /// Begins or updates the leadership of a node according to its metadata, or deletes a replica that was reassigned.
    pub(super) fn assume_role(&mut self, node: NodeId) {
        let commits_earlier_epoch = self.has(Defect::MajorityCommitsEarlierEpoch);
        let replica = self.replica_mut(node);
        let known = replica.metadata.clone();
        if !known.state.replicas.contains(&node) {
            replica.log = Log::default();
        }
        if ReplicaRole::of(node, &known.state, replica.registered_in) != ReplicaRole::Lead {
            return;
        }
        let configure = |it: &mut Leadership| {
            it.configure(known.rule, known.min_insync, known.requests.clone());
        };
        if let Some(leadership) = &mut replica.leadership {
            leadership.learned(known.state.clone());
            configure(leadership);
            return self.propose(node, i64::MIN);
        }
        let log = &replica.log;
        let mut leadership = Leadership::new(
            node,
            known.broker(node).registration,
            known.state.clone(),
            log.end() - i64::from(commits_earlier_epoch && known.rule == CommitRule::Quorum),
            log.high_watermark,
        );
        configure(&mut leadership);
        leadership.flushed(log.durable_end);
        replica.leadership = Some(leadership);
    }

    /// Sends the proposal of a leader, if one is due. The followers that lack records before `overdue` lag.
    pub(super) fn propose(&mut self, node: NodeId, overdue: i64) {
        let (slow_node, forgets) = (self.slow_node, self.has(Defect::ProposalForgotten));
        let replica = self.replica_mut(node);
        let (known, leadership) = (&replica.metadata, replica.leadership.as_mut().unwrap());
        let can_join = |other, registered| known.registration(other) == Some(registered);
        let rank = |other| known.rank(other, slow_node);
        if let Some(change) = leadership.propose_ranked(overdue, known.min_insync, can_join, rank) {
            let successor = leadership.proposed_successor();
            if forgets && known.needs_votes() {
                leadership.refused(&change);
            }
            replica.proposal = Some(Proposal { change, successor });
        }
    }

    pub(super) fn expire_followers(&mut self, node: NodeId) -> Option<()> {
        self.replica(node).leadership.as_ref()?;
        spend(&mut self.budget.removals)?;
        self.propose(node, self.replica(node).log.end());
        Some(())
    }

    pub(super) fn append(&mut self, node: NodeId) -> Option<()> {
        let epoch = self.replica(node).leadership.as_ref()?.epoch();
        spend(&mut self.budget.records)?;
        self.appended += 1;
        let id = self.appended;
        self.replica_mut(node).log.append(Record { epoch, id });
        Some(())
    }

    pub(super) fn flush(&mut self, node: NodeId) -> Option<()> {
        let replica = self.replica(node);
        require(replica.is_up && replica.log.durable_end < replica.log.end())?;
        let replica = self.replica_mut(node);
        replica.log.durable_end = replica.log.end();
        if let Some(leadership) = &mut replica.leadership {
            leadership.flushed(replica.log.durable_end);
        }
        Some(())
    }

    pub(super) fn delete_records(&mut self, node: NodeId) -> Option<()> {
        let replica = self.replica(node);
        let start = replica.log.high_watermark.min(replica.log.durable_end);
        let may_delete = replica.leadership.as_ref()?.may_delete_records();
        require(start > replica.log.start && (may_delete || self.has(Defect::UngatedDeletion)))?;
        spend(&mut self.budget.deletions)?;
        self.replica_mut(node).log.delete_before(start);
        Some(())
    }

    /// The leader that a running replica follows, if that node leads in the same epoch.
    pub(super) fn upstream_of(&self, node: NodeId) -> Option<NodeId> {
        let replica = self.replica(node);
        let state = &replica.metadata.state;
        require(replica.is_up && state.replicas.contains(&node))?;
        let leader = state.leader.filter(|it| *it != node)?;
        require(self.replica(leader).leads_in(state.leader_epoch))?;
        Some(leader)
    }

    pub(super) fn fetch(&mut self, node: NodeId) -> Option<()> {
        let leader = self.replicas[self.upstream_of(node)? as usize].clone();
        let (source, replica) = (&leader.log, self.replica_mut(node));
        let log = &mut replica.log;
        if let Some(end) = log.divergence_from(source) {
            assert!(end < log.end(), "{log:?} cannot follow {source:?}");
            log.truncate(end);
            self.milestones.insert(Milestone::Truncation);
        } else if !(source.start..=source.end()).contains(&log.end()) {
            *log = Log::starting_at(source.start);
        } else {
            replica.agrees_with_leader = true;
            if let Some(record) = source.get(log.end()) {
                log.append(record);
            }
            log.high_watermark = log.high_watermark.max(source.high_watermark.min(log.end()));
            if (log.start..=log.high_watermark).contains(&source.start) {
                log.delete_before(source.start);
            }
        }
        Some(())
    }

    /// A report replaces an undelivered one, so the reports of one process arrive in order.
    pub(super) fn send_report(&mut self, node: NodeId) -> Option<()> {
        let replica = self.replica(node);
        require(replica.agrees_with_leader)?;
        let report = Report {
            leader: replica.metadata.state.leader?,
            origin: Origin::of(node, &replica.metadata),
            durable_end: replica.log.durable_end,
        };
        self.replica_mut(node).report = Some(report);
        Some(())
    }

    pub(super) fn deliver_report(&mut self, node: NodeId) -> Option<()> {
        let report = self.replica(node).report?;
        self.replica_mut(node).report = None;
        self.handle_report(node, report)
    }

    pub(super) fn deliver_old_report(&mut self, node: NodeId) -> Option<()> {
        let report = self.replica(node).old_report?;
        self.replica_mut(node).old_report = None;
        self.handle_report(node, report)
    }

    fn handle_report(&mut self, node: NodeId, report: Report) -> Option<()> {
        if self.replica(report.leader).leads_in(report.origin.epoch) {
            let leadership = self.replica_mut(report.leader).leadership.as_mut()?;
            leadership.reported(node, report.origin.registration, report.durable_end);
            self.propose(report.leader, i64::MIN);
        }
        Some(())
    }

    /// Follows the leader in the node's metadata. If that leader does not respond, the node first learns the newest metadata.
    pub(super) fn replicate(&mut self, node: NodeId) -> Option<()> {
        if self.upstream_of(node).is_none() {
            self.learn(node)?;
        }
        self.fetch(node)?;
        while !self.replica(node).agrees_with_leader {
            self.fetch(node)?;
        }
        self.flush(node);
        self.send_report(node)?;
        self.deliver_report(node)
    }
}
