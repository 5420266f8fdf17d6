//! Checks whether the registered process of a broker still runs.
//!
//! After a crash of all nodes, the metadata lists each of them as serving. A new process responds to Raft before it registers,
//! although its logs are closed and may lack records.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_metadata::BrokerLife;
use futures_util::future::join_all;

use super::{Cluster, Command, PeerAnswer, PeerRequest, Purpose};

/// Time limit for a node to say whether it serves. The controller checks no other node meanwhile.
const HELLO_TIMEOUT: Duration = Duration::from_millis(200);

impl Cluster {
    /// Whether the process of a node is registered and serves. `None` if it does not respond in time.
    pub(super) async fn is_serving(&self, node: i32) -> Option<bool> {
        if node == self.identity.node_id {
            return Some(self.serves.load(Ordering::Acquire));
        }
        match self
            .ask_node(node, Purpose::Search, &PeerRequest::Hello, HELLO_TIMEOUT)
            .await
        {
            // Earlier releases do not say whether they serve.
            Ok(PeerAnswer::Hello(hello)) => Some(hello.serves != Some(false)),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => None,
            _ => Some(false),
        }
    }

    /// The brokers that count as active although they have stopped, if the command removes another broker from ISRs.
    ///
    /// An ordinary failover sends no request to the nodes that respond to Raft.
    pub(super) async fn stopped_brokers(&self, command: &Command) -> BTreeSet<i32> {
        let (leaving, asks_all) = match command {
            _ if self.controller.leader() != Some(self.controller.voter()) => {
                return BTreeSet::new();
            }
            Command::Register(registration) => (registration.node_id, true),
            Command::GiveUp { node, .. } => (*node, true),
            Command::ChangeLife {
                node,
                life: BrokerLife::Fenced | BrokerLife::Stopping,
                ..
            } => (*node, !self.serves.load(Ordering::Acquire)),
            _ => return BTreeSet::new(),
        };
        let (image, responded) = (self.image(), self.controller.answered());
        let has_stopped = async |node: i32| {
            let responds = responded.keys().any(|member| member.node == node);
            let serves = if asks_all || !responds {
                self.is_serving(node).await
            } else {
                None
            };
            (!serves.unwrap_or(responds)).then_some(node)
        };
        let nodes = image.brokers().map(|broker| broker.node_id);
        let others: Vec<_> = nodes
            .filter(|node| *node != leaving && image.is_active(*node))
            .collect();
        join_all(others.into_iter().map(has_stopped))
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}
