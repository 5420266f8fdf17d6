//! Votes, their tally, and the verification of members that have crashed.

use std::rc::Rc;

use dlog_replication::NodeId;
use dlog_replication::election::{self, Ballot, Elected, ElectionRules};
use dlog_replication::quorum::{self, TallyRules, VoterStatus};

use super::controller::Command;
use super::faults::Damage;
use super::metadata::Metadata;
use super::{Defect, Milestone, Voters, World, require};

/// The leader epoch and the registration for which a message is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    pub epoch: i32,
    pub registration: i64,
}

impl Origin {
    pub fn of(node: NodeId, metadata: &Metadata) -> Self {
        Self {
            epoch: metadata.state.leader_epoch,
            registration: metadata.broker(node).registration,
        }
    }
}

impl World {
    pub(super) fn is_current(&self, node: NodeId, origin: Origin) -> bool {
        origin == Origin::of(node, &self.metadata)
    }

    pub(super) fn send_verification(&mut self, node: NodeId) -> Option<()> {
        // Only the verification by the current leader has an effect.
        let leader = self.replica(self.metadata.state.leader?);
        let origin = Origin::of(node, &leader.metadata);
        require(!leader.metadata.broker(node).is_verified && leader.metadata.is_active(node))?;
        require((leader.leadership.as_ref()?).has_verified(node, origin.registration))?;
        self.replica_mut(node).verification = Some(origin);
        Some(())
    }

    pub(super) fn deliver_verification(&mut self, node: NodeId) -> Option<()> {
        let origin = self.replica(node).verification?;
        self.replica_mut(node).verification = None;
        if self.is_current(node, origin) {
            if self.metadata.broker(node).has_lost_log {
                self.milestones.insert(Milestone::LostLogRestored);
            }
            let metadata = Rc::make_mut(&mut self.metadata);
            metadata.broker_mut(node).is_verified = true;
            metadata.drop_obsolete_flags();
        }
        Some(())
    }

    pub(super) fn vote(&mut self, node: NodeId) -> Option<()> {
        let (replica, now) = (self.replica(node), &self.metadata.state);
        let is_fenced = replica.metadata.state.leader_epoch == now.leader_epoch;
        require(now.leader.is_none() && now.replicas.contains(&node) && replica.is_up)?;
        require(is_fenced || self.has(Defect::UnfencedVote))?;
        let mut vote = replica.log.vote();
        if self.has(Defect::LongestLogWins) {
            vote.epochs = vec![(0, 0)];
        }
        if replica.damage == Some(Damage::Unreadable) {
            vote.failing_high_watermark = Some(replica.log.high_watermark);
        }
        self.replica_mut(node).vote = Some((Origin::of(node, &self.metadata), vote));
        Some(())
    }

    pub(super) fn elect(&mut self, voters: Voters) -> Option<()> {
        require(self.metadata.state.leader.is_none())?;
        let voters = self.nodes().filter(|node| voters >> node & 1 == 1);
        require(voters.clone().all(|node| self.metadata.is_active(node)))?;
        for node in voters {
            if !self.has(Defect::UnfencedVote) {
                self.learn(node);
            }
            self.vote(node)?;
        }
        self.tally(false).or_else(|| self.tally(true))
    }

    pub(super) fn tally(&mut self, has_timed_out: bool) -> Option<()> {
        require(self.metadata.state.leader.is_none())?;
        // The fault model requires that the other replicas respond in time while a shortened log is unverified.
        let is_suspect = |node| {
            self.replica(node).damage == Some(Damage::Shortened)
                && !self.metadata.broker(node).is_verified
        };
        require(!has_timed_out || !self.nodes().any(is_suspect))?;
        let elected = self.count_votes(has_timed_out)?;
        self.record_election(&elected, has_timed_out);
        let mut next = Metadata::clone(&self.metadata);
        for node in elected.missing {
            next.broker_mut(node).is_verified = false;
        }
        self.execute(Command::ElectByVotes, next, elected.state);
        Some(())
    }

    pub(super) fn ballot(&self, node: NodeId) -> Ballot<'_> {
        match &self.replica(node).vote {
            Some((_, vote)) if self.metadata.is_active(node) => Ballot::Cast(vote),
            _ => Ballot::Missing,
        }
    }

    fn count_votes(&self, has_timed_out: bool) -> Option<Elected> {
        let (metadata, ballot) = (&self.metadata, |node| self.ballot(node));
        if !metadata.needs_votes() {
            let rules = ElectionRules {
                is_flushed: true,
                has_timed_out,
            };
            let is_verified = |node| metadata.broker(node).is_verified;
            return election::tally(&metadata.state, rules, is_verified, ballot);
        }
        let rules = TallyRules {
            is_flushed: true,
            has_timed_out,
            is_unclean_allowed: false,
        };
        let status = |node| VoterStatus {
            rank: metadata.rank(node, self.slow_node),
            is_verified: metadata.broker(node).is_verified || self.has(Defect::CrashedVoterTrusted),
            has_lost_log: metadata.broker(node).has_lost_log,
            is_evicted: metadata.requests.evicted.contains(&node),
        };
        if !self.has(Defect::OneVoteSuffices) {
            return quorum::tally(&metadata.state, rules, status, ballot);
        }
        let mut voters = metadata.state.clone();
        (voters.isr).retain(|node| matches!(ballot(*node), Ballot::Cast(_)));
        let mut elected = quorum::tally(&voters, rules, status, ballot)?;
        elected.state.isr.clone_from(&metadata.state.isr);
        Some(elected)
    }
}
