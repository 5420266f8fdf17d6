//! Waits for the changes that the controller has left to the leaders of partitions that commit by quorum.

use std::time::Duration;

use dlog_broker_node::partitions::state_in;
use dlog_metadata::MetadataImage;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};

use super::{Cluster, Command};

/// Longest wait. A follower that is paused or far behind takes over later, after the command has returned.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// The requests to leaders that the sender of a command expects to be carried out when the command returns.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Awaited {
    /// The successors of all partitions take over.
    Successors,
    /// Successors take over the partitions that this node leads.
    HandOverBy(i32),
    /// A replica leaves the ISR.
    Eviction(i32, (uuid::Uuid, i32)),
}

impl Awaited {
    pub(crate) fn of(command: &Command) -> Option<Self> {
        match *command {
            Command::Elect { .. } => Some(Self::Successors),
            Command::Demote { node, .. } | Command::ChangeLife { node, .. } => {
                Some(Self::HandOverBy(node))
            }
            Command::ReplaceReplica { node, partition } => Some(Self::Eviction(node, partition)),
            _ => None,
        }
    }

    fn is_done(self, image: &MetadataImage) -> bool {
        let flags = ReplicaFlags::of(image);
        let mut successors = flags.replicas(Flag::Successor);
        match self {
            Self::Successors => successors.next().is_none(),
            Self::HandOverBy(node) => !successors.any(|(_, key)| {
                state_in(image, key).is_some_and(|(_, now)| now.leader == Some(node))
            }),
            Self::Eviction(node, key) => !flags.has(Flag::Evicted, node, key),
        }
    }

    /// Waits until the requests are carried out, or the time limit has passed.
    pub(crate) async fn wait(self, cluster: &Cluster) {
        let mut metadata = cluster.controller.watch();
        let done = metadata.wait_for(|now| self.is_done(&now.image));
        // The command has succeeded in either case.
        let _ = tokio::time::timeout(TIME_LIMIT, done).await;
    }
}
