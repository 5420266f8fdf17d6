//! The steps of elections after a crash.

use std::collections::BTreeSet;

use dlog_replication::PartitionState;
use dlog_replication::election::{self, Ballot, ElectionRules, ReplicaStatus, Vote};

use super::{NODES, Rule, Step, Suspected, World, node, replica};

/// The leader epoch and the registration in which a message was sent.
type Origin = (i32, i64);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Voting {
    unverified: BTreeSet<usize>,
    votes: [Option<(Origin, Vote)>; NODES],
    /// A verification that is on its way to the controller.
    verification: Option<(usize, Origin)>,
    /// The replica that votes as one whose reads fail.
    failing: Option<usize>,
}

impl World {
    pub(super) fn shorten(&mut self, r: usize) {
        self.bounds.silent_losses = self.bounds.silent_losses.map(|left| left - 1);
        let me = &mut self.replicas[r];
        me.durable -= 1;
        me.log.truncate(me.durable);
    }

    pub(super) fn fail_reads(&mut self, r: usize) {
        self.bounds.silent_losses = self.bounds.silent_losses.map(|left| left - 1);
        self.voting.failing = Some(r);
    }

    pub(super) fn mark_unverified(&mut self, r: usize) {
        if self.bounds.silent_losses.is_some() && self.holds(Rule::Unverified) {
            self.voting.unverified.insert(r);
        }
    }

    pub(super) fn drop_obsolete_flags(&mut self) {
        let now = self.images.last().unwrap();
        self.voting
            .unverified
            .retain(|r| now.isr.contains(&node(*r)));
    }

    pub(super) fn restricted(
        &self,
        planned: PartitionState,
        suspected: Suspected,
    ) -> PartitionState {
        if self.bounds.silent_losses.is_none() {
            return planned;
        }
        let status = |of| ReplicaStatus {
            is_verified: !self.voting.unverified.contains(&replica(of)),
            is_active: self.replicas[replica(of)].up && suspected != Some(replica(of)),
            has_stopped: false,
            can_lead: true,
            has_lost_log: false,
        };
        election::restrict(self.now(), &planned, || self.min_insync(), status)
    }

    fn is_current(&self, r: usize, (epoch, registration): Origin, expiry: Rule) -> bool {
        epoch == self.now().leader_epoch
            && (registration == self.replicas[r].registration || !self.holds(expiry))
    }

    fn vote_of(&self, r: usize) -> Option<&Vote> {
        let (origin, vote) = self.voting.votes[r].as_ref()?;
        self.is_current(r, *origin, Rule::VoteExpiry)
            .then_some(vote)
    }

    pub(super) fn steps_of_voting(&self, steps: &mut Vec<(Step, Self)>) {
        self.verifications(steps);
        let now = self.now();
        if now.leader.is_some() || self.voting.unverified.is_empty() {
            return;
        }
        let awaited: Vec<_> = (0..NODES)
            .filter(|r| self.replicas[*r].up && self.vote_of(*r).is_none())
            .collect();
        for r in awaited.iter().copied() {
            if self.known(r).leader_epoch == now.leader_epoch || !self.holds(Rule::Fencing) {
                steps.push((Step::Vote(r), self.with(|next| next.vote(r))));
            }
        }
        steps.extend(
            self.tally(!self.holds(Rule::SecondVote))
                .map(|next| (Step::Tally, next)),
        );
        // The fault model requires that a sound replica responds within the time limit.
        let has_sound = self
            .replicas
            .iter()
            .any(|it| it.up && it.log.starts_with(&self.seen));
        if awaited.is_empty() && has_sound {
            steps.extend(self.tally(true).map(|next| (Step::TimedTally, next)));
        }
    }

    fn vote(&mut self, r: usize) {
        let me = &self.replicas[r];
        let mut epochs: Vec<_> = me.log[..me.durable]
            .iter()
            .map(|(epoch, _)| *epoch)
            .zip(0..)
            .collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        let end = me.durable as i64;
        self.voting.votes[r] = Some((
            (self.now().leader_epoch, me.registration),
            Vote {
                end,
                epochs,
                // The worst case: a replica that knows of no commit yields to any other.
                failing_high_watermark: (self.voting.failing == Some(r)).then_some(0),
            },
        ));
    }

    fn tally(&self, has_timed_out: bool) -> Option<Self> {
        let rules = ElectionRules {
            is_flushed: true,
            has_timed_out,
        };
        let ballot = |of| match self.vote_of(replica(of)) {
            Some(vote) if self.now().isr.contains(&of) || self.holds(Rule::AllReplicasVote) => {
                Ballot::Cast(vote)
            }
            _ => Ballot::Missing,
        };
        let is_verified = |of| !self.voting.unverified.contains(&replica(of));
        let elected = election::tally(self.now(), rules, is_verified, ballot)?;
        Some(self.with(|next| {
            next.voting.votes = Default::default();
            next.voting
                .unverified
                .remove(&replica(elected.state.leader.unwrap()));
            next.voting
                .unverified
                .extend(elected.missing.into_iter().map(replica));
            let state = next.restricted(elected.state, None);
            next.images.push(state);
        }))
    }

    fn verifications(&self, steps: &mut Vec<(Step, Self)>) {
        if let Some((r, origin)) = self.voting.verification {
            let received = self.with(|next| {
                next.voting.verification = None;
                if self.is_current(r, origin, Rule::VerificationExpiry) {
                    next.voting.unverified.remove(&r);
                }
            });
            return steps.push((Step::Verify, received));
        }
        for leads in self.replicas.iter().filter_map(|it| it.leads.as_ref()) {
            for r in self.voting.unverified.iter().copied() {
                let registration = self.replicas[r].registration;
                if leads.has_verified(node(r), registration) || !self.holds(Rule::Verification) {
                    let sent = Some((r, (leads.epoch(), registration)));
                    steps.push((
                        Step::Confirm(r),
                        self.with(|next| next.voting.verification = sent),
                    ));
                }
            }
        }
    }
}
