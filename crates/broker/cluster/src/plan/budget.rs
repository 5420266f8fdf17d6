//! Adds up the bytes that will arrive on each node: those of a plan, and those of copies in progress.
//!
//! A replica that leaves a node frees nothing here, because its folder stays until its move has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_broker_node::disk_space::FillLimit;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::verdicts;
use kafka_protocol::ResponseError;

use super::survey::Survey;
use super::{Planner, TopicError};
use crate::text::shown;

/// Largest number of nodes that a refusal names.
const MAX_NAMED: usize = 5;

/// The error code of a plan that does not fit. Clients do not repeat their request after it.
pub(crate) const NO_ROOM: ResponseError = ResponseError::InvalidReplicaAssignment;

/// The knowledge of disks on which a plan is based.
#[derive(Default)]
pub(crate) struct Disks {
    /// The nodes that have reported a nearly full disk.
    pub(crate) nearly_full: BTreeSet<i32>,
    /// Without a survey, plans of moves consider neither disks nor verdicts.
    pub(crate) survey: Option<Arc<Survey>>,
}

/// The room of one node.
struct Account {
    free_bytes: u64,
    kept_bytes: u64,
    spare_bytes: u64,
    arriving_bytes: u64,
}

/// The room that one plan may use.
#[derive(Default)]
pub(crate) struct Budget {
    survey: Option<Arc<Survey>>,
    /// The nodes whose disks are known.
    accounts: BTreeMap<i32, Account>,
    /// Nodes that get a replica only if no other node can.
    avoided: BTreeSet<i32>,
    /// Nodes that get no replica, because they are degraded and the moves are optional.
    barred: BTreeSet<i32>,
    /// Nodes that were charged for a replica that does not fit.
    overdrawn: BTreeSet<i32>,
}

impl Budget {
    /// The room that remains after the copies in progress. It has no limits if the planner has no survey.
    pub(crate) fn new(planner: &Planner<'_>, limit: FillLimit) -> Self {
        let Some(survey) = &planner.disks.survey else {
            return Self::default();
        };
        let mut budget = Self {
            survey: Some(survey.clone()),
            avoided: planner.avoided(),
            ..Self::default()
        };
        for node in planner.image.brokers().map(|broker| broker.node_id) {
            if limit == FillLimit::Rebalance
                && verdicts::degraded_for(planner.image, node).is_some()
            {
                budget.barred.insert(node);
            }
            if let Some((room, log_bytes)) = survey.disk(node) {
                let account = Account {
                    free_bytes: room.free_bytes,
                    kept_bytes: room.kept_bytes(limit),
                    spare_bytes: room.spare_bytes(limit, log_bytes),
                    arriving_bytes: 0,
                };
                budget.accounts.insert(node, account);
            }
        }
        // This includes moves that have ended since the survey, whose bytes it still counts as free.
        for (topic, index, now) in planner.partitions() {
            for &node in &now.replicas {
                budget.add((topic.id, index), node);
            }
        }
        budget
    }

    /// Whether a node can take a replica of a partition.
    pub(crate) fn fits(&self, key: PartitionKey, node: i32) -> bool {
        let has_room = |account: &Account| {
            self.missing_bytes(key, node)
                <= account.spare_bytes.saturating_sub(account.arriving_bytes)
        };
        !self.barred.contains(&node) && self.accounts.get(&node).is_none_or(has_room)
    }

    /// Whether all new replicas of a move fit.
    pub(crate) fn allows(&self, key: PartitionKey, from: &[i32], to: &[i32]) -> bool {
        to.iter()
            .all(|node| from.contains(node) || self.fits(key, *node))
    }

    /// Orders the candidates for a replica: lower is better.
    pub(crate) fn rank(&self, key: PartitionKey, node: i32) -> u8 {
        2 * u8::from(!self.fits(key, node)) + u8::from(self.avoided.contains(&node))
    }

    /// Counts the new replicas of a move, also if they do not fit.
    pub(crate) fn charge(&mut self, key: PartitionKey, from: &[i32], to: &[i32]) {
        for &node in to.iter().filter(|node| !from.contains(node)) {
            if !self.fits(key, node) {
                self.overdrawn.insert(node);
            }
            self.add(key, node);
        }
    }

    /// Charges a move that an operator has named, or refuses it.
    pub(crate) fn admit(
        &mut self,
        key: PartitionKey,
        from: &[i32],
        to: &[i32],
    ) -> Result<(), TopicError> {
        if let Some(figures) = self.shortage_for(key, from, to) {
            return Err(lack_of_space("The new replicas lack disk space", &figures));
        }
        self.charge(key, from, to);
        Ok(())
    }

    /// The figures of the nodes that lack room for their charges, if there are any.
    pub(crate) fn shortage(&self) -> Option<String> {
        joined(self.overdrawn.iter().map(|node| self.figures(*node, 0)))
    }

    /// The figures of the nodes that lack room for one more move, if there are any.
    fn shortage_for(&self, key: PartitionKey, from: &[i32], to: &[i32]) -> Option<String> {
        let short = to
            .iter()
            .filter(|node| !from.contains(node) && !self.fits(key, **node));
        joined(short.map(|node| self.figures(*node, self.missing_bytes(key, *node))))
    }

    fn figures(&self, node: i32, more_bytes: u64) -> String {
        match self.accounts.get(&node) {
            Some(account) if !self.barred.contains(&node) => format!(
                "node {node} would get {}, and has space for {} ({} are free, and {} must stay free)",
                shown(account.arriving_bytes.saturating_add(more_bytes)),
                shown(account.spare_bytes),
                shown(account.free_bytes),
                shown(account.kept_bytes)
            ),
            _ => format!("node {node} is degraded"),
        }
    }

    fn add(&mut self, key: PartitionKey, node: i32) {
        let bytes = self.missing_bytes(key, node);
        if let Some(account) = self.accounts.get_mut(&node) {
            account.arriving_bytes = account.arriving_bytes.saturating_add(bytes);
        }
    }

    fn missing_bytes(&self, key: PartitionKey, node: i32) -> u64 {
        self.survey
            .as_ref()
            .map_or(0, |survey| survey.missing_bytes(key, node))
    }
}

fn joined(figures: impl Iterator<Item = String>) -> Option<String> {
    let named: Vec<_> = figures.take(MAX_NAMED).collect();
    (!named.is_empty()).then(|| named.join("; "))
}

/// The error of a plan that does not fit.
pub(crate) fn lack_of_space(fact: &str, figures: &str) -> TopicError {
    let message = format!("{fact}: {figures}; free up space, enlarge the disks or add a node");
    TopicError::new(NO_ROOM, message)
}
