//! The properties that must hold after each step, and after the faults end.

use dlog_replication::quorum::CommitRule;
use dlog_replication::{Leadership, NodeId};

use super::log::Record;
use super::{Budget, Step, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A leader lacks a record that was committed in its epoch or an earlier one, or has another record at that offset.
    LostRecord,
    /// Two leaders have committed different records at one offset.
    ConflictingCommits,
    /// The partition does not recover after the faults end.
    NoRecovery,
    /// An assertion has failed.
    Panic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Commit {
    record: Record,
    /// The lowest leader epoch in which the record was committed.
    epoch: i32,
}

impl World {
    /// Records the new commits of all leaders, including deposed ones, and compares the leaders' logs with all commits.
    pub(super) fn check(&mut self) -> Result<(), Violation> {
        for node in self.nodes() {
            self.record_commits(node)?;
        }
        for replica in &self.replicas {
            let Some(epoch) = replica.leadership.as_ref().map(Leadership::epoch) else {
                continue;
            };
            let retained = (0..).zip(&self.commits).skip(replica.log.start as usize);
            let mut required = retained.filter(|(_, commit)| commit.epoch <= epoch);
            if required.any(|(offset, commit)| replica.log.get(offset) != Some(commit.record)) {
                return Err(Violation::LostRecord);
            }
        }
        Ok(())
    }

    fn record_commits(&mut self, node: NodeId) -> Result<(), Violation> {
        let replica = self.replica(node);
        let Some(leadership) = &replica.leadership else {
            return Ok(());
        };
        let (epoch, high_watermark) = (leadership.epoch(), leadership.high_watermark());
        for offset in replica.log.start..high_watermark {
            let record = self.replica(node).log.get(offset);
            let record = record.ok_or(Violation::LostRecord)?;
            match self.commits.get_mut(offset as usize) {
                Some(commit) if commit.record != record => {
                    return Err(Violation::ConflictingCommits);
                }
                Some(commit) => commit.epoch = commit.epoch.min(epoch),
                None => {
                    assert_eq!(
                        offset as usize,
                        self.commits.len(),
                        "an uncommitted deletion"
                    );
                    self.commits.push(Commit { record, epoch });
                    self.record_commit(node, offset);
                }
            }
        }
        if self.replica(node).log.high_watermark < high_watermark {
            self.replica_mut(node).log.high_watermark = high_watermark;
        }
        Ok(())
    }

    /// Ends the faults, and runs all nodes until the partition has finished its changes and committed another record.
    pub fn recover(mut self) -> Result<(), Violation> {
        const MAX_ROUNDS: usize = 40;
        (self.budget, self.slow_node) = (Budget::NONE, None);
        let appended = self.appended;
        for _ in 0..MAX_ROUNDS {
            let is_new = |commit: &Commit| commit.record.id > appended;
            if self.is_stable() && self.commits.last().is_some_and(is_new) {
                return Ok(());
            }
            // Only the last change needs a new record, so that a change that depends on writes is detected.
            self.budget.records = u8::from(self.is_stable());
            for step in self.recovery_round() {
                if let Some(outcome) = self.after(step) {
                    outcome.violation.map_or(Ok(()), Err)?;
                    self = outcome.world;
                }
            }
        }
        Err(Violation::NoRecovery)
    }

    fn recovery_round(&self) -> Vec<Step> {
        use Step::*;
        let kinds = [
            Register, Admit, Learn, Vote, Write, Flush, Replicate, Decide, Verify,
        ];
        let steps = kinds.into_iter().flat_map(|kind| self.nodes().map(kind));
        steps.chain([Tally]).collect()
    }

    fn is_stable(&self) -> bool {
        let (metadata, state) = (&self.metadata, &self.metadata.state);
        metadata.rule != CommitRule::Switching
            && metadata.requests.successor.is_none()
            && state.leader.is_some()
            && !state.is_moving()
            && state.isr.len() == state.replicas.len()
            && self.nodes().all(|node| metadata.broker(node).is_verified)
    }
}
