//! The situations that an exploration must reach for its result to be meaningful.

use dlog_replication::election::{Ballot, Elected};
use dlog_replication::quorum::CommitRule;
use dlog_replication::{NodeId, PartitionState};

use super::World;
use super::faults::Damage;
use super::metadata::Metadata;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// A record is committed while an ISR member lacks it.
    CommitByQuorum,
    CommitWithoutLeaderFlush,
    /// A leader commits after its epoch has ended.
    CommitByStaleLeader,
    Truncation,
    /// A voter lacks a committed record.
    TrailingVoter,
    /// A voter has a longer log than the winner.
    LongerLogLoses,
    EmptiedVoter,
    ShortenedVoter,
    UnreadableVoter,
    ElectionWithLostLog,
    ElectionWhileSwitching,
    TimedElection,
    LostLogRestored,
    MemberLeft,
    MemberJoined,
    HandOver,
    /// The controller refuses a current proposal.
    RefusedProposal,
    OutdatedProposal,
    SwitchEnded,
    MinInsyncChanged,
    ReplicaRemoved,
}

impl Milestone {
    pub const ALL: [Self; 21] = [
        Self::CommitByQuorum,
        Self::CommitWithoutLeaderFlush,
        Self::CommitByStaleLeader,
        Self::Truncation,
        Self::TrailingVoter,
        Self::LongerLogLoses,
        Self::EmptiedVoter,
        Self::ShortenedVoter,
        Self::UnreadableVoter,
        Self::ElectionWithLostLog,
        Self::ElectionWhileSwitching,
        Self::TimedElection,
        Self::LostLogRestored,
        Self::MemberLeft,
        Self::MemberJoined,
        Self::HandOver,
        Self::RefusedProposal,
        Self::OutdatedProposal,
        Self::SwitchEnded,
        Self::MinInsyncChanged,
        Self::ReplicaRemoved,
    ];
}

/// A set of milestones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Milestones(u32);

impl Milestones {
    pub(super) fn insert(&mut self, milestone: Milestone) {
        self.insert_if(milestone, true);
    }

    fn insert_if(&mut self, milestone: Milestone, is_reached: bool) {
        self.0 |= u32::from(is_reached) << milestone as u32;
    }

    pub fn extend(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub fn contains(self, milestone: Milestone) -> bool {
        self.0 >> milestone as u32 & 1 == 1
    }
}

/// These functions run before the controller's metadata changes.
impl World {
    pub(super) fn record_commit(&mut self, leader: NodeId, offset: i64) {
        use Milestone::*;
        let known = &self.replica(leader).metadata;
        let lacks_record = |node| self.replica(node).log.durable_end <= offset;
        let mut reached = self.milestones;
        if known.needs_votes() {
            let is_stale = known.state.leader_epoch < self.metadata.state.leader_epoch;
            let mut members = known.state.isr.iter().copied();
            reached.insert_if(CommitByQuorum, members.any(lacks_record));
            reached.insert_if(CommitWithoutLeaderFlush, lacks_record(leader));
            reached.insert_if(CommitByStaleLeader, is_stale);
        }
        self.milestones = reached;
    }

    pub(super) fn record_election(&mut self, elected: &Elected, has_timed_out: bool) {
        use Milestone::*;
        let (metadata, mut reached) = (&self.metadata, self.milestones);
        if !metadata.needs_votes() {
            return;
        }
        let winner = self.replica(elected.state.leader.unwrap());
        for node in metadata.state.isr.iter().copied() {
            reached.insert_if(ElectionWithLostLog, metadata.broker(node).has_lost_log);
            if let Ballot::Cast(vote) = self.ballot(node) {
                let damage = self.replica(node).damage;
                reached.insert_if(TrailingVoter, vote.end < self.commits.len() as i64);
                reached.insert_if(LongerLogLoses, vote.end > winner.log.end());
                reached.insert_if(EmptiedVoter, vote.end > 0 && vote.epochs.is_empty());
                reached.insert_if(ShortenedVoter, damage == Some(Damage::Shortened));
                reached.insert_if(UnreadableVoter, damage == Some(Damage::Unreadable));
            }
        }
        reached.insert_if(TimedElection, has_timed_out);
        reached.insert_if(
            ElectionWhileSwitching,
            metadata.rule == CommitRule::Switching,
        );
        self.milestones = reached;
    }

    pub(super) fn record_decision(&mut self, decided: &PartitionState, is_accepted: bool) {
        use Milestone::*;
        let (before, reached) = (&self.metadata.state, &mut self.milestones);
        if self.metadata.rule != CommitRule::All {
            reached.insert_if(MemberLeft, decided.isr.len() < before.isr.len());
            reached.insert_if(MemberJoined, decided.isr.len() > before.isr.len());
            reached.insert_if(HandOver, decided.leader != before.leader);
            reached.insert_if(RefusedProposal, !is_accepted);
        }
    }

    pub(super) fn record_change(&mut self, next: &Metadata) {
        use Milestone::*;
        let (before, reached) = (&self.metadata, &mut self.milestones);
        let mut removing = before.state.removing.iter();
        let is_removed = removing.any(|it| !next.state.replicas.contains(it));
        reached.insert_if(ReplicaRemoved, is_removed && next.needs_votes());
        reached.insert_if(SwitchEnded, before.rule != next.rule);
    }
}
