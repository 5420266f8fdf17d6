//! Chooses nodes with room, and refuses plans that do not fit: pure functions of the metadata and a survey.
//!
//! *A partition never gives up a rack for a node with more room.*

use std::collections::BTreeSet;

use dlog_broker_node::disk_space::FillLimit;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataRecord, verdicts};
use kafka_protocol::ResponseError;

use super::Budget;
use crate::Command;
use crate::moves::{Changes, Load, replaced};
use crate::plan::{Planner, TopicError};

/// The error code of a plan that does not fit. Clients do not repeat their request after it.
pub(crate) const NO_ROOM: ResponseError = ResponseError::InvalidReplicaAssignment;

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

fn refusal(fact: &str, figures: &str) -> TopicError {
    let message = format!("{fact}: {figures}; free up space, enlarge the disks or add a node");
    TopicError::new(NO_ROOM, message)
}

impl Budget {
    /// Charges a move that an operator has named, or refuses it.
    pub(crate) fn admit(
        &mut self,
        key: PartitionKey,
        from: &[i32],
        to: &[i32],
    ) -> Result<(), TopicError> {
        if let Some(figures) = self.shortage_for(key, from, to) {
            return Err(refusal("The new replicas lack disk space", &figures));
        }
        self.charge(key, from, to);
        Ok(())
    }
}

impl Planner<'_> {
    /// The nodes that are nearly full or degraded.
    pub(crate) fn avoided(&self) -> BTreeSet<i32> {
        let nodes = self.image.brokers().map(|broker| broker.node_id);
        let degraded = nodes.filter(|node| verdicts::degraded_for(self.image, *node).is_some());
        degraded
            .chain(self.disks.nearly_full.iter().copied())
            .collect()
    }

    /// Extends `existing` to `count` replicas with the first `candidates` in the least used racks. A later candidate replaces one
    /// with a higher `rank`.
    pub(crate) fn choose_replicas(
        &self,
        existing: &[i32],
        candidates: &[i32],
        count: usize,
        rank: &dyn Fn(i32) -> u8,
    ) -> Vec<i32> {
        let mut chosen: Vec<_> = existing.iter().copied().take(count).collect();
        while chosen.len() < count {
            let in_rack_of = |node: &i32| {
                let rack = self.rack(*node);
                chosen
                    .iter()
                    .filter(|it| rack.is_some() && self.rack(**it) == rack)
                    .count()
            };
            let others = candidates
                .iter()
                .copied()
                .filter(|node| !chosen.contains(node));
            let Some(next) = others.min_by_key(in_rack_of) else {
                break;
            };
            chosen.push(next);
        }
        for at in existing.len()..chosen.len() {
            let old = chosen[at];
            let old_rank = rank(old);
            if old_rank == 0 {
                continue;
            }
            let better = candidates
                .iter()
                .copied()
                .filter(|new| rank(*new) < old_rank && self.can_replace(&chosen, old, *new));
            let best = better.min_by_key(|new| rank(*new));
            chosen[at] = best.unwrap_or(old);
        }
        chosen
    }

    /// Checks that the staying nodes have room for all replicas of `node`, and of the nodes that are leaving already.
    pub(crate) fn check_room_without(&self, node: i32) -> Result<(), TopicError> {
        let leaves = |other: &i32| *other == node || self.is_leaving(*other);
        let mut load = Load::new(self, FillLimit::Plan);
        load.counts.remove(&node);
        for (topic, index, now) in self.partitions() {
            load.partition = (topic.id, index);
            let mut replicas = target_of(now);
            while let Some(old) = replicas.iter().copied().find(leaves) {
                let before = PartitionState::new(replicas);
                let Some(new) = self.successor_of_leaving(&before, old, &load) else {
                    break;
                };
                replicas = replaced(&before, old, new);
                load.moved(&before.replicas, &replicas);
            }
        }
        let Some(figures) = load.budget.shortage() else {
            return Ok(());
        };
        let fact = format!("the other nodes lack disk space for the replicas of node {node}");
        Err(refusal(&fact, &figures))
    }

    /// The records that cancel the moves away from a node that stays after all. It gets its place among the replicas back.
    pub(crate) fn cancel_moves_from(&self, node: i32) -> Vec<MetadataRecord> {
        let mut changes = Changes::default();
        for (topic, index, now) in self.partitions() {
            // A new replica that is in sync needs no more room, and the partition may need it.
            if let [new] = now.adding[..]
                && now.removing == [node]
                && !now.isr.contains(&new)
            {
                let target = replaced(&PartitionState::new(target_of(now)), new, node);
                let can_lead = |other| self.image.is_active(other);
                if let Some(next) = now.reassign(&target, self.min_insync(topic, now), can_lead) {
                    changes.add(topic, index, now, next);
                }
            }
        }
        changes.into_records()
    }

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
        refusal(
            fact,
            figures.as_deref().unwrap_or("the targets are nearly full"),
        )
    }
}

/// The replicas of a partition after its move.
fn target_of(now: &PartitionState) -> Vec<i32> {
    let replicas = now.replicas.iter().copied();
    replicas
        .filter(|node| !now.removing.contains(node))
        .collect()
}
