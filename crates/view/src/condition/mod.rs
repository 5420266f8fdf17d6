//! The condition of a node that works badly, recovers or is demoted. Status, console and log use the same `sentences` for it.
//!
//! A *finding* is a sign that the watchdog sees now. A *verdict* is the stored decision of the controller. A node can have either
//! one without the other.

mod sentences;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use dlog_metadata::verdicts::{self, Sign, Stage, Verdict};
use dlog_metadata::{BrokerLife, MetadataImage};
use serde::{Deserialize, Deserializer, Serialize};

pub use sentences::{cause, headline, partitions, runbook};

/// The knowledge of one node about all nodes.
#[derive(Clone, Copy)]
pub struct Evidence<'a> {
    /// The metadata.
    pub image: &'a MetadataImage,
    /// The findings, by node.
    pub findings: &'a BTreeMap<i32, Sign>,
    /// The verdict on a node. It may be newer than the metadata.
    pub verdict: &'a dyn Fn(i32) -> Option<Verdict>,
    /// The value of `dlog.degraded.auto`.
    pub is_automatic: bool,
}

/// The reason why a finding has no verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoVerdict {
    /// The cluster has one node.
    Alone,
    /// `dlog.degraded.auto` is false.
    SwitchedOff,
    /// All other active nodes have findings too.
    Shared,
    /// The controller has not decided yet, or a limit on verdicts applies.
    Undecided,
}

/// The state of a node that has a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node has a finding, and is not degraded.
    Sick(Sign, NoVerdict),
    /// The node is degraded. The sign is that of its finding, or else that of its verdict.
    Degraded(Sign),
    /// The node works well again, and does not lead yet.
    Recovering,
    /// The node works well, and an operator has demoted it.
    Demoted,
}

impl State {
    /// The name in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sick(..) => "sick",
            Self::Degraded(_) => "degraded",
            Self::Recovering => "recovering",
            Self::Demoted => "demoted",
        }
    }

    /// The sign of a node that works badly.
    pub fn sign(self) -> Option<Sign> {
        match self {
            Self::Sick(sign, _) | Self::Degraded(sign) => Some(sign),
            Self::Recovering | Self::Demoted => None,
        }
    }
}

/// The condition of a node. A healthy node has none, unless it is demoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The node.
    pub node: i32,
    /// Its state.
    pub state: State,
    /// Whether the controller has fenced it.
    pub is_fenced: bool,
    /// Whether an operator has demoted it. This is possible in each state.
    pub is_demoted: bool,
}

impl Evidence<'_> {
    /// The conditions, by node. This reads no partitions.
    pub fn conditions(&self) -> BTreeMap<i32, Condition> {
        let conditions = self.image.brokers().filter_map(|broker| {
            let node = broker.node_id;
            let is_demoted = verdicts::is_demoted(self.image, node);
            let condition = Condition {
                node,
                state: self.state(node, is_demoted)?,
                is_fenced: broker.life == BrokerLife::Fenced,
                is_demoted,
            };
            Some((node, condition))
        });
        let mut by_node = BTreeMap::new();
        by_node.extend(conditions);
        by_node
    }

    fn state(&self, node: i32, is_demoted: bool) -> Option<State> {
        let verdict = (self.verdict)(node).map(|it| (it.stage, it.sign));
        match (verdict, self.findings.get(&node).copied()) {
            (Some((Stage::Degraded, stored)), found) => {
                Some(State::Degraded(found.unwrap_or(stored)))
            }
            (_, Some(sign)) => Some(State::Sick(sign, self.no_verdict(node))),
            (Some((Stage::Recovering, _)), None) => Some(State::Recovering),
            _ => is_demoted.then_some(State::Demoted),
        }
    }

    fn no_verdict(&self, node: i32) -> NoVerdict {
        let others = || {
            self.image
                .brokers()
                .map(|it| it.node_id)
                .filter(|id| *id != node)
        };
        let is_healthy = |id: i32| self.image.is_active(id) && !self.findings.contains_key(&id);
        if others().next().is_none() {
            NoVerdict::Alone
        } else if !self.is_automatic {
            NoVerdict::SwitchedOff
        } else if others().any(is_healthy) {
            NoVerdict::Undecided
        } else {
            NoVerdict::Shared
        }
    }
}

/// A condition in the status of the cluster. *Programs of different releases exchange this type.*
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConditionReport {
    /// The node.
    pub node: i32,
    /// See [`State::name`].
    pub state: String,
    /// The sign with its figures, if the node works badly.
    #[serde(default, deserialize_with = "known_sign")]
    pub sign: Option<Sign>,
    /// Whether an operator has demoted the node.
    pub is_demoted: bool,
    /// See [`Condition::message`].
    pub message: String,
}

impl Condition {
    /// The report on a node that leads this number of partitions.
    pub fn report(&self, leads: usize) -> ConditionReport {
        ConditionReport {
            node: self.node,
            state: self.state.name().to_owned(),
            sign: self.state.sign(),
            is_demoted: self.is_demoted,
            message: self.message(leads),
        }
    }
}

/// Reads a sign. A sign of a newer release becomes `None`, so that the message around it stays readable.
fn known_sign<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Sign>, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(json)?).ok())
}
