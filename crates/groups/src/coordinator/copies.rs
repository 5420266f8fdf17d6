//! Offsets that a mirror copies from another cluster, the *source*.
//!
//! A group follows its source until it has *moved*: a client has committed one of its offsets in a mirrored topic. *A copy changes
//! and deletes no offset of such a group.* It only adds those that the group lacks.

use std::sync::Arc;

use uuid::Uuid;

use super::GroupCoordinator;
use super::offsets::{results_of, tombstones, write_offsets};
use crate::api::{
    CommitPartition, CommitTopic, Effect, OffsetCommit, Reply, Time, Token, TopicResult,
};
use crate::codec::Origin;
use crate::error::GroupError;
use crate::group::{Group, GroupState};
use crate::offsets::CommittedOffset;
use crate::step::{OffsetChange, OffsetsThen};

/// An unchanged offset is written again this many times in its retention time. So it does not expire while the source has it.
const REFRESHES_PER_RETENTION: i64 = 100;

/// The offsets of a group at the source.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct OffsetCopy {
    /// The group.
    pub group_id: String,
    /// Its offsets.
    pub topics: Vec<CommitTopic>,
    /// The partitions whose offsets the source has deleted.
    pub deleted: Vec<(Arc<str>, i32)>,
    /// Whether a newer copy may have arrived before this one. It then lowers no offset.
    pub may_be_stale: bool,
}

/// How the offsets of a group compare with those of its source after a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum CopyOutcome {
    /// They are equal.
    Equal,
    /// The group keeps a lower offset.
    Behind,
    /// The group keeps a higher offset.
    Ahead,
}

/// The changes of one copy.
struct Plan {
    commit: OffsetCommit,
    deletions: Vec<OffsetChange>,
    outcome: CopyOutcome,
}

impl GroupCoordinator {
    /// Calls `visit` with the group, the topic and the partition of each offset that a mirror has written.
    pub fn each_copied_offset(&self, mut visit: impl FnMut(&Arc<str>, &str, i32)) {
        for group in self.groups.values() {
            for (topic, partition, offset) in group.offsets.iter() {
                if offset.origin == Origin::Mirror {
                    visit(&group.id, topic, partition);
                }
            }
        }
    }

    /// Returns the outcome that [`GroupCoordinator::copy_offsets`] would have, or its error.
    pub fn compare_copy(&self, time: Time, copy: &OffsetCopy) -> Result<CopyOutcome, GroupError> {
        self.plan_copy(time, copy).map(|plan| plan.outcome)
    }

    /// Gives a group without members the offsets of its source. Answered with [`Reply::OffsetCommit`], or with
    /// [`Reply::DeleteGroup`] if the group loses its last offset. After an error, the reply is empty.
    pub fn copy_offsets(
        &mut self,
        time: Time,
        copy: &OffsetCopy,
        token: Token,
        out: &mut Vec<Effect>,
    ) -> Result<CopyOutcome, GroupError> {
        let plan = self.plan_copy(time, copy).and_then(|plan| {
            if !plan.commit.topics.is_empty() {
                self.admit_commit(&plan.commit, false, time)?;
            }
            Ok(plan)
        });
        let outcome = plan.as_ref().map(|it| it.outcome).map_err(|error| *error);
        match plan {
            Ok(plan) if !plan.commit.topics.is_empty() || !plan.deletions.is_empty() => {
                self.write_copy(time, plan, token, out);
            }
            _ => self
                .step(time, out)
                .reply(token, Reply::OffsetCommit(Vec::new())),
        }
        outcome
    }

    fn write_copy(&mut self, time: Time, plan: Plan, token: Token, out: &mut Vec<Effect>) {
        let Plan {
            commit, deletions, ..
        } = plan;
        let group_id = commit.group_id.as_str();
        let loses_all = |group: &Group| {
            let is_idle = group.offset_writes == 0 && group.transactional.is_empty();
            is_idle && group.is_deserted() && group.offsets.iter().count() == deletions.len()
        };
        if commit.topics.is_empty() && self.groups.get(group_id).is_some_and(loses_all) {
            return self.begin_delete(time, group_id, Some(token), out);
        }
        let mut results = results_of(&commit, |_| None);
        let (mut changes, mut records) =
            self.commit_records(&commit, &results, Origin::Mirror, time);
        records.extend(tombstones(group_id, &deletions));
        results.extend(deletions.iter().map(|it| TopicResult {
            topic: it.topic.to_string(),
            topic_id: Uuid::nil(),
            partitions: vec![(it.partition, None)],
        }));
        changes.extend(deletions);
        self.with_group(group_id, time, out, |group, step| {
            let mut replaced = changes
                .iter()
                .filter_map(|it| group.offsets.get(&it.topic, it.partition));
            debug_assert!(
                replaced.all(|it| it.origin != Origin::Client),
                "a copy replaces a commit"
            );
            let then = OffsetsThen::Commit { token, results };
            write_offsets(group, records, changes, then, step);
        });
    }

    fn plan_copy(&self, time: Time, copy: &OffsetCopy) -> Result<Plan, GroupError> {
        self.check_request(&copy.group_id)?;
        let group = self.groups.get(copy.group_id.as_str());
        let has_moved = group.map_or(Ok(false), |group| self.has_moved(group))?;
        let mut outcome = CopyOutcome::Equal;
        let mut topics = copy.topics.clone();
        for CommitTopic {
            topic, partitions, ..
        } in &mut topics
        {
            partitions.retain(|new| {
                let Some(now) = group.and_then(|it| it.offsets.get(topic, new.partition)) else {
                    return group.is_none_or(|it| !self.has_offset(it, topic, new.partition));
                };
                let may_lower = now.origin == Origin::Mirror && !copy.may_be_stale;
                let is_own = has_moved || now.origin == Origin::Client;
                if now.offset > new.offset && (is_own || !may_lower) {
                    outcome = CopyOutcome::Ahead;
                    return false;
                }
                if now.offset < new.offset && is_own {
                    outcome = outcome.max(CopyOutcome::Behind);
                }
                !is_own && !self.is_current(now, new, time)
            });
            if !partitions.iter().all(|it| self.metadata_fits(&it.metadata)) {
                return Err(GroupError::OffsetMetadataTooLarge);
            }
        }
        topics.retain(|it| !it.partitions.is_empty());
        let deleted = copy.deleted.iter().filter(|(topic, partition)| {
            let now = group.and_then(|it| it.offsets.get(topic, *partition));
            !has_moved && now.is_some_and(|it| it.origin == Origin::Mirror)
        });
        let deletions =
            deleted.map(|(topic, partition)| OffsetChange::delete(topic.clone(), *partition));
        Ok(Plan {
            commit: commit_without_member(&copy.group_id, topics),
            deletions: deletions.collect(),
            outcome,
        })
    }

    /// Fails if the group takes no copy now.
    fn has_moved(&self, group: &Group) -> Result<bool, GroupError> {
        match group.state() {
            GroupState::Dead => return Err(GroupError::CoordinatorNotAvailable),
            _ if group.share().is_some() => return Err(GroupError::GroupIdNotFound),
            GroupState::Empty => {}
            _ => return Err(GroupError::NonEmptyGroup),
        }
        let is_mirrored = |(topic, _): (&Arc<str>, i32)| self.topics.is_mirrored(topic);
        let own = group
            .offsets
            .iter()
            .filter(|(.., it)| it.origin == Origin::Client);
        let own = own.map(|(topic, partition, _)| (topic, partition));
        if own.chain(group.transactional.partitions()).any(is_mirrored) {
            return Ok(true);
        }
        // An open write may be the first commit of a client.
        if group.offset_writes > 0 && self.writes.open_offsets(&group.id).any(is_mirrored) {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        Ok(false)
    }

    fn is_current(&self, now: &CommittedOffset, new: &CommitPartition, time: Time) -> bool {
        let age_ms = time.wall_ms.saturating_sub(now.commit_timestamp_ms);
        (now.origin, now.offset, now.metadata()) == (Origin::Mirror, new.offset, &new.metadata)
            && age_ms < self.config.offsets_retention_ms / REFRESHES_PER_RETENTION
    }
}

fn commit_without_member(group_id: &str, topics: Vec<CommitTopic>) -> OffsetCommit {
    OffsetCommit {
        group_id: group_id.to_owned(),
        member_id: String::new(),
        group_instance_id: None,
        generation_id: -1,
        retention_ms: None,
        knows_member_epochs: true,
        topics,
    }
}
