//! A group's epoch and target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Assignment;
use crate::api::Time;
use crate::codec::{TargetEpochValue, TargetMemberValue};
use crate::error::CodecError;

type MemberId = Arc<str>;

/// The group epoch is raised by each change that needs a new assignment. The assignment epoch is the group
/// epoch for which the target was computed.
#[derive(Debug, Default)]
pub(crate) struct Target<A = Assignment> {
    pub(crate) group_epoch: i32,
    pub(crate) metadata_hash: i64,
    pub(crate) assignment_epoch: i32,
    /// When the target was computed, Unix ms, for the record; 0 if never.
    timestamp_ms: i64,
    /// The same by the monotonic clock; `None` if it was before the last restart.
    computed_ms: Option<i64>,
    members: BTreeMap<MemberId, A>,
}

impl<A: PartialEq> Target<A> {
    /// Raises the group epoch, so that a new target is computed.
    pub(crate) fn bump(&mut self) {
        self.group_epoch = self.group_epoch.saturating_add(1);
    }

    /// Whether the target is older than the group epoch.
    pub(crate) fn is_behind(&self) -> bool {
        self.assignment_epoch < self.group_epoch
    }

    /// Whether the next target has to wait: targets are at least `interval_ms` apart (KIP-1263), so that
    /// many members that come at the same time cost one computation.
    pub(crate) fn is_younger_than(&self, interval_ms: i64, time: Time) -> bool {
        self.computed_ms
            .is_some_and(|computed_ms| time.monotonic_ms < computed_ms.saturating_add(interval_ms))
    }

    pub(crate) fn get(&self, member: &str) -> Option<&A> {
        self.members.get(member)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (&MemberId, &A)> {
        self.members.iter()
    }

    pub(crate) fn set(&mut self, member: MemberId, assignment: A) {
        self.members.insert(member, assignment);
    }

    /// Removes the assignments of other members.
    pub(crate) fn retain(&mut self, is_member: impl Fn(&MemberId) -> bool) {
        self.members.retain(|member, _| is_member(member));
    }

    pub(crate) fn remove(&mut self, member: &str) -> Option<A> {
        self.members.remove(member)
    }

    /// Sets a new target for the present group epoch. Returns the members whose assignment changed.
    pub(crate) fn install(
        &mut self,
        assigned: impl IntoIterator<Item = (MemberId, A)>,
        time: Time,
    ) -> Vec<MemberId> {
        let mut changed = Vec::new();
        for (member, assignment) in assigned {
            let differs = self.members.get(&member) != Some(&assignment);
            if differs {
                self.members.insert(member.clone(), assignment);
                changed.push(member);
            }
        }
        self.assignment_epoch = self.group_epoch;
        self.timestamp_ms = time.wall_ms;
        self.computed_ms = Some(time.monotonic_ms);
        changed
    }

    /// The record of the assignment epoch.
    pub(crate) fn epoch_record(&self) -> Bytes {
        let value = TargetEpochValue {
            assignment_epoch: self.assignment_epoch,
            timestamp_ms: self.timestamp_ms,
        };
        value.encode()
    }

    /// Applies a record of the assignment epoch, or its tombstone.
    pub(crate) fn restore_epoch(&mut self, value: Option<&[u8]>) -> Result<(), CodecError> {
        let value = value.map(TargetEpochValue::decode).transpose()?;
        self.assignment_epoch = value.map_or(0, |value| value.assignment_epoch);
        self.timestamp_ms = value.map_or(0, |value| value.timestamp_ms);
        Ok(())
    }
}

impl Target {
    /// The target assignment of a member; empty if the member is newer than the target.
    pub(crate) fn of(&self, member: &str) -> &Assignment {
        const NOTHING: &Assignment = &Assignment::new();
        self.members.get(member).unwrap_or(NOTHING)
    }

    /// The record of a member's target assignment; `None` if it has none.
    pub(crate) fn member_record(&self, member: &str) -> Option<Result<Bytes, CodecError>> {
        let topics = self.members.get(member)?.by_topic();
        Some(TargetMemberValue { topics }.encode())
    }

    /// Applies a record of a member's target assignment.
    pub(crate) fn restore_member(
        &mut self,
        member: &str,
        value: Option<&[u8]>,
    ) -> Result<(), CodecError> {
        match value {
            Some(value) => {
                let value = TargetMemberValue::decode(value)?;
                let topics = value.topics.iter().map(|(id, parts)| (*id, &**parts));
                self.set(member.into(), Assignment::from_topics(topics));
            }
            None => drop(self.remove(member)),
        }
        Ok(())
    }
}
