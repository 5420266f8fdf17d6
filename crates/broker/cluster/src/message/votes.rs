//! The messages of elections after a crash.

use std::collections::BTreeMap;

use dlog_metadata::MetadataImage;
use dlog_replication::election::{Ballot, Vote};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A partition in one leader epoch: topic id, partition index and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionEpoch(pub Uuid, pub i32, pub i32);

impl PartitionEpoch {
    pub fn key(self) -> (Uuid, i32) {
        (self.0, self.1)
    }

    pub fn epoch(self) -> i32 {
        self.2
    }
}

/// The votes of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeVotes {
    pub(crate) node: i32,
    /// The epoch of its registration.
    pub(crate) registered: i64,
    /// `None` for a replica that is offline. Replicas that have not entered the requested epoch are omitted.
    pub(crate) votes: Vec<(PartitionEpoch, Option<Vote>)>,
}

/// The votes of several nodes by partition and node, each with the registration in which it was cast.
#[derive(Default)]
pub(crate) struct Ballots(BTreeMap<(PartitionEpoch, i32), (i64, Option<Vote>)>);

impl Ballots {
    pub(crate) fn of(responses: &[NodeVotes]) -> Self {
        let mut ballots = BTreeMap::new();
        for it in responses {
            for (partition, vote) in &it.votes {
                ballots.insert((*partition, it.node), (it.registered, vote.clone()));
            }
        }
        Self(ballots)
    }

    /// The ballot of a replica, if its node has responded and still serves in the same registration.
    pub(crate) fn get(
        &self,
        image: &MetadataImage,
        partition: PartitionEpoch,
        node: i32,
    ) -> Option<Ballot<'_>> {
        let (registered, vote) = self.0.get(&(partition, node))?;
        let is_current = image.broker(node)?.epoch == *registered && image.is_active(node);
        is_current.then(|| vote.as_ref().map_or(Ballot::Abstained, Ballot::Cast))
    }
}

/// One round of elections.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VotingRound {
    /// The partitions without a leader, and whether the time limit of each has passed.
    pub(crate) partitions: Vec<(PartitionEpoch, bool)>,
    pub(crate) responses: Vec<NodeVotes>,
    /// The nodes that elections wait for only where they are in the ISR.
    pub(crate) long_down: Vec<i32>,
}

/// A leader's confirmation that a follower has all committed records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Verification {
    pub partition: PartitionEpoch,
    pub follower: i32,
    /// The epoch of the follower's registration.
    pub registered: i64,
}
