//! The numbers of groups for metrics.

use std::sync::Arc;

use dlog_coordination::Phase;

use super::GroupCoordinator;
use crate::api::GroupType;
use crate::group::{Group, GroupState};

/// A group in numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupFigures {
    /// The group.
    pub group_id: Arc<str>,
    /// Its type.
    pub group_type: GroupType,
    /// Its state.
    pub state: GroupState,
    /// How many members it has.
    pub members: usize,
    /// The generation, or the group epoch: it rises with each rebalance.
    pub epoch: i32,
}

impl GroupFigures {
    pub(super) fn of(group: &Group) -> Self {
        Self {
            group_id: group.id.clone(),
            group_type: group.group_type(),
            state: group.state(),
            members: group.member_count(),
            epoch: group.epoch(),
        }
    }
}

impl GroupCoordinator {
    /// All groups, in the order of their ids; none while they are still being read.
    pub fn figures(&self) -> Vec<GroupFigures> {
        if self.phase != Phase::Active {
            return Vec::new();
        }
        self.groups.values().map(GroupFigures::of).collect()
    }

    /// Rebalances since this coordinator began: new generations of classic groups, new epochs of the others.
    pub fn rebalances(&self) -> u64 {
        self.rebalances
    }

    /// The committed offsets of a group, limited to a number of partitions: topic, partition, offset of the next record.
    pub fn committed(&self, group_id: &str, most: usize) -> Vec<(Arc<str>, i32, i64)> {
        let group = self.groups.get(group_id).into_iter();
        let offsets = group.flat_map(|group| group.offsets.iter());
        let offsets = offsets.map(|(topic, partition, of)| (topic.clone(), partition, of.offset));
        offsets.take(most).collect()
    }
}
