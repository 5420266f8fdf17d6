//! Flags on single replicas, for [elections after a crash](dlog_replication::election) and for commits by quorum.
//!
//! They are stored beside the [verdicts], as one setting for each flag and node. Its value is JSON that maps topic
//! ids to partition indexes. Earlier releases keep these settings and ignore them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_replication::PartitionState;
use dlog_replication::quorum::Requests;
use uuid::Uuid;

use crate::image::MetadataImage;
use crate::record::{MetadataRecord, VOTES_VERSION};
use crate::verdicts;

/// A topic id and a partition index.
type PartitionKey = (Uuid, i32);
type PartitionSet = BTreeMap<Uuid, BTreeSet<i32>>;

/// A fact about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Flag {
    /// The replica is in the ISR, but may have lost committed records.
    Unverified,
    /// A timed election took place without the replica, which therefore saves the records that it has to truncate.
    MissedElection,
    /// The replica is in the ISR of a partition that commits by quorum, and is known to have lost its log. It is also unverified.
    #[doc(hidden)]
    LostLog,
    /// The controller has asked the leader to remove the replica from the ISR.
    #[doc(hidden)]
    Evicted,
    /// The controller has asked the leader to hand over the partition to the replica.
    #[doc(hidden)]
    Successor,
}

impl Flag {
    const ALL: [Self; 5] = [
        Self::Unverified,
        Self::MissedElection,
        Self::LostLog,
        Self::Evicted,
        Self::Successor,
    ];

    /// The name of the setting is this text and the node id.
    fn prefix(self) -> &'static str {
        match self {
            Self::Unverified => "unverified.",
            Self::MissedElection => "missed-election.",
            Self::LostLog => "lost-log.",
            Self::Evicted => "evicted.",
            Self::Successor => "successor.",
        }
    }
}

/// The flags of all replicas. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFlags(BTreeMap<(Flag, i32), Arc<PartitionSet>>);

/// Whether flags apply: every registered node runs a release that obeys them.
pub fn are_in_force(image: &MetadataImage) -> bool {
    image.brokers().all(|broker| broker.reads >= VOTES_VERSION)
}

impl ReplicaFlags {
    /// The flags that apply in this metadata.
    pub fn of(image: &MetadataImage) -> &Self {
        static NONE: ReplicaFlags = ReplicaFlags(BTreeMap::new());
        let stored = &image.replica_flags;
        if stored.is_empty() || are_in_force(image) {
            stored
        } else {
            &NONE
        }
    }

    /// Whether no replica has a flag.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the replica on `node` has the flag.
    pub fn has(&self, flag: Flag, node: i32, (topic, index): PartitionKey) -> bool {
        let indexes = self.0.get(&(flag, node)).and_then(|it| it.get(&topic));
        indexes.is_some_and(|it| it.contains(&index))
    }

    /// The node and partition of each replica that has the flag.
    pub fn replicas(&self, flag: Flag) -> impl Iterator<Item = (i32, PartitionKey)> {
        let nodes = self.0.range((flag, i32::MIN)..=(flag, i32::MAX));
        nodes.flat_map(|((_, node), topics)| {
            topics
                .iter()
                .flat_map(|(topic, indexes)| indexes.iter().map(|index| (*node, (*topic, *index))))
        })
    }

    /// Sets a flag.
    pub fn set(&mut self, flag: Flag, node: i32, (topic, index): PartitionKey) {
        let topics = Arc::make_mut(self.0.entry((flag, node)).or_default());
        topics.entry(topic).or_default().insert(index);
    }

    /// Clears a flag.
    pub fn clear(&mut self, flag: Flag, node: i32, (topic, index): PartitionKey) {
        let Some(topics) = self.0.get_mut(&(flag, node)).map(Arc::make_mut) else {
            return;
        };
        if topics
            .get_mut(&topic)
            .is_some_and(|it| it.remove(&index) && it.is_empty())
        {
            topics.remove(&topic);
        }
        if topics.is_empty() {
            self.0.remove(&(flag, node));
        }
    }

    /// The controller's requests to the leader of a partition in this state.
    #[doc(hidden)]
    pub fn requests(&self, key: PartitionKey, state: &PartitionState) -> Requests {
        let flagged = |flag| {
            state
                .isr
                .iter()
                .copied()
                .filter(move |it| self.has(flag, *it, key))
        };
        let mut evicted = BTreeSet::new();
        evicted.extend(flagged(Flag::Evicted));
        Requests {
            evicted,
            successor: flagged(Flag::Successor).next(),
        }
    }

    /// Replaces the requests to the leader of a partition in this state.
    #[doc(hidden)]
    pub fn set_requests(&mut self, key: PartitionKey, state: &PartitionState, requests: &Requests) {
        for node in state.isr.iter().copied() {
            for (flag, is_set) in [
                (Flag::Evicted, requests.evicted.contains(&node)),
                (Flag::Successor, requests.successor == Some(node)),
            ] {
                if is_set {
                    self.set(flag, node, key);
                } else {
                    self.clear(flag, node, key);
                }
            }
        }
    }

    /// The records that replace the flags stored in `image` with these.
    pub fn records(&self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let stored = &image.replica_flags.0;
        let mut changed: BTreeSet<&(Flag, i32)> = BTreeSet::new();
        changed.extend(stored.keys().chain(self.0.keys()));
        changed.retain(|key| stored.get(key) != self.0.get(key));
        let record = |key @ (flag, node): &(Flag, i32)| {
            // Cannot fail: the keys are ids, and the values are numbers.
            let json = self
                .0
                .get(key)
                .and_then(|it| serde_json::to_string(it).ok());
            verdicts::record(flag.prefix(), *node, json)
        };
        changed.into_iter().map(record).collect()
    }

    /// Applies a changed setting.
    pub(crate) fn apply(&mut self, name: &str, value: Option<&str>) {
        for flag in Flag::ALL {
            if let Some(Ok(node)) = name.strip_prefix(flag.prefix()).map(str::parse) {
                match value.and_then(|json| serde_json::from_str(json).ok()) {
                    Some(partitions) => self.0.insert((flag, node), partitions),
                    None => self.0.remove(&(flag, node)),
                };
            }
        }
    }
}
