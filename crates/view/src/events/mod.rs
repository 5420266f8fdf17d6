//! The changes of the metadata, as events for people.
//!
//! * `derive`: the events of one metadata entry. `log`: the last events of a node, with similar ones merged.
//! * `merge`: fills the gaps of one node from the others. `failover`: the steps of the last failover.
//!
//! *Nodes of different releases exchange these types.* Each event has the indexes of its metadata entries, which are the same on all
//! nodes.

mod derive;
mod failover;
mod log;
mod merge;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use derive::of_records;
pub use failover::Failover;
pub use log::EventLog;
pub use merge::merge;

/// Limit of events on a node, and in the merged list.
const MAX_EVENTS: usize = 2_000;

/// The kind of an event. Events of one entry have this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The controller saw the process of the node end.
    NodeEnded,
    /// The controller got the last answer of the node.
    NodeSilent,
    /// The node has registered after its start.
    NodeStarted,
    /// The same, for a node that still counted as serving.
    NodeRestarted,
    /// The node serves clients.
    NodeServes,
    /// The node hands over its partitions before it stops.
    NodeStopping,
    /// The controller has fenced the node.
    NodeFenced,
    /// The removal of the node has begun. The topics have its replicas at that time.
    NodeLeaving,
    /// The removal of the node was cancelled.
    NodeStays,
    /// The node has left the cluster.
    NodeRemoved,
    /// A new controller has begun.
    ControllerElected,
    /// Other nodes lead partitions of the node, which does not serve.
    LeadersLeft,
    /// Partitions of the node have no leader.
    LeadersLost,
    /// The node leads further partitions.
    LeadersCame,
    /// Replicas of the node have left the ISR.
    IsrShrank,
    /// Replicas of the node have joined the ISR.
    IsrGrew,
    /// Partitions have begun to move.
    MoveBegan,
    /// Partitions have other replicas, or their move was cancelled.
    MoveEnded,
    /// Topics were created.
    TopicCreated,
    /// Topics got more partitions.
    PartitionsAdded,
    /// A setting of topics has changed.
    TopicConfigured,
    /// Topics were deleted.
    TopicDeleted,
    /// A setting of the node, or of all nodes, has changed.
    NodeConfigured,
    /// Passwords were set or removed.
    UsersChanged,
    /// ACLs were added or removed.
    AclsChanged,
    /// The access mode has changed.
    AccessModeChanged,
    /// Quotas were set or removed.
    QuotasChanged,
    /// A gap: the node did not run.
    GapStart,
    /// A gap: the node has loaded a snapshot of the metadata.
    GapSnapshot,
    /// A gap: the node was fenced, so it may have got these entries late.
    GapFenced,
    /// A gap: the node has dropped its oldest events.
    GapDropped,
    /// A kind of a newer release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// Whether it stands for missing events.
    pub fn is_gap(self) -> bool {
        (Self::GapStart..=Self::GapDropped).contains(&self)
    }

    /// Whether it is a step in the life of a node.
    pub fn is_of_node(self) -> bool {
        self <= Self::NodeRemoved
    }

    /// Whether it is about nothing but its topics.
    pub fn is_of_topics(self) -> bool {
        (Self::LeadersLeft..=Self::TopicDeleted).contains(&self)
    }

    /// Whether it is about the settings or the security of the cluster.
    pub fn is_of_cluster(self) -> bool {
        (Self::NodeConfigured..=Self::QuotasChanged).contains(&self)
    }
}

/// One change, or similar changes that followed each other closely.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its kind.
    pub kind: Kind,
    /// The node that the kind speaks of.
    pub node: Option<i32>,
    /// The controller that has observed it, if that is known.
    pub controller: Option<i32>,
    /// The name of the changed setting. Values are left out, because some are secret.
    pub setting: Option<String>,
    /// The number of changes by topic. Most kinds count partitions.
    pub topics: BTreeMap<Arc<str>, u32>,
    /// The indexes of its first and its last metadata entry.
    pub entries: (u64, u64),
    /// The times of its first and its last change. The owner of the event chooses the clock.
    pub times_ms: (i64, i64),
}

impl Event {
    /// An event without topics, entries and times.
    pub fn new(kind: Kind, node: Option<i32>) -> Self {
        Self {
            kind,
            node,
            ..Self::default()
        }
    }

    /// The sum over its topics.
    pub fn count(&self) -> usize {
        self.topics.values().map(|count| *count as usize).sum()
    }

    fn shift(&mut self, by_ms: i64) {
        let (first, last) = self.times_ms;
        self.times_ms = (first.saturating_add(by_ms), last.saturating_add(by_ms));
    }

    /// Whether it belongs into a range of entries: a gap that overlaps it, or another event that begins in it.
    fn is_in(&self, (first, last): (u64, u64)) -> bool {
        let reach = if self.kind.is_gap() {
            self.entries.1
        } else {
            self.entries.0
        };
        first <= reach && self.entries.0 <= last
    }
}

/// The observation of a controller that made it fence a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    /// The fenced node.
    pub node: i32,
    /// The entry that fenced it, or one shortly after.
    pub entry: u64,
    /// Whether its process had ended. Otherwise it was silent.
    pub has_ended: bool,
    /// The time of that end, or of its last answer.
    pub since_ms: i64,
}

/// The answer of a node. Its times count from the moment of the answer, so none is above 0.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeEvents {
    /// The events, the oldest first.
    pub events: Vec<Event>,
    /// The last entry that the node has applied.
    pub applied: u64,
    /// The nodes that it has fenced as the controller.
    pub fencings: Vec<Fencing>,
}

impl NodeEvents {
    /// The ranges of entries that its gaps stand for.
    pub fn gaps(&self) -> Vec<(u64, u64)> {
        let gaps = self.events.iter().filter(|it| it.kind.is_gap());
        gaps.map(|it| it.entries).collect()
    }

    /// Converts the times to a clock that showed `now_ms` when the answer came.
    #[must_use]
    pub fn at(mut self, now_ms: i64) -> Self {
        self.events.iter_mut().for_each(|it| it.shift(now_ms));
        for fencing in &mut self.fencings {
            fencing.since_ms = fencing.since_ms.saturating_add(now_ms);
        }
        self
    }
}
