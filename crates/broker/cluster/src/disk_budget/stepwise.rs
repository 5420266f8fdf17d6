//! The commands that begin their moves in steps, and the refusal of a step for which the disks lack space.

use dlog_broker_node::disk_space::FillLimit;
use dlog_metadata::MetadataRecord;

use crate::Command;
use crate::plan::budget::{Budget, lack_of_space};
use crate::plan::{Planner, TopicError};

/// Work that begins some moves with each repetition of its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stepwise {
    Removal,
    Rebalance,
    Growth,
}

impl Stepwise {
    pub(super) fn of(command: &Command) -> Option<Self> {
        match command {
            Command::EmptyLeaving => Some(Self::Removal),
            Command::Rebalance => Some(Self::Rebalance),
            Command::GrowReplicas => Some(Self::Growth),
            _ => None,
        }
    }
}

impl Planner<'_> {
    /// The refusal of a step. `wanted` has the moves that would begin on disks without limits.
    pub(super) fn step_refusal(&self, work: Stepwise, wanted: &[MetadataRecord]) -> TopicError {
        let (limit, fact) = match work {
            Stepwise::Removal => (FillLimit::Plan, "the removal is waiting for disk space"),
            Stepwise::Growth => (
                FillLimit::Plan,
                "missing replicas are waiting for disk space",
            ),
            Stepwise::Rebalance => (FillLimit::Rebalance, "the replicas stay uneven"),
        };
        let mut budget = Budget::new(self, limit);
        for record in wanted {
            if let MetadataRecord::PartitionsChanged {
                topic_id,
                partitions,
            } = record
            {
                for change in partitions {
                    budget.charge((*topic_id, change.index), &[], &change.state.adding);
                }
            }
        }
        let figures = budget.shortage();
        lack_of_space(
            fact,
            figures.as_deref().unwrap_or("the targets are nearly full"),
        )
    }
}
