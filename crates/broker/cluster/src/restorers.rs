//! The controller's task that assigns restoring partitions to nodes, and reassigns those of a node that stays fenced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_metadata::{BrokerLife, MetadataImage};
use tokio::time::Instant;

use super::restore::{RestoreStep, place};
use super::{Cluster, Command};

/// Time for which the restores of a fenced node wait for it. Another node has to begin them again.
const RESTORER_TIMEOUT: Duration = Duration::from_secs(60);

/// The controller's view of the nodes that restore partitions.
#[derive(Default)]
pub(super) struct Restorers {
    fenced_since: BTreeMap<i32, Instant>,
    /// The metadata and the lost nodes for which nothing was left to place.
    placed_for: Option<(Arc<MetadataImage>, Vec<i32>)>,
}

impl Restorers {
    /// Places the partitions that wait for a node.
    pub(super) async fn place(&mut self, cluster: &Cluster, image: &Arc<MetadataImage>) {
        if image.restores().next().is_none() {
            *self = Self::default();
            return;
        }
        let fenced = image
            .brokers()
            .filter(|broker| broker.life == BrokerLife::Fenced);
        let since = |node| {
            self.fenced_since
                .get(&node)
                .copied()
                .unwrap_or_else(Instant::now)
        };
        let mut fenced_since = BTreeMap::new();
        fenced_since.extend(fenced.map(|broker| (broker.node_id, since(broker.node_id))));
        self.fenced_since = fenced_since;
        let lost = self
            .fenced_since
            .iter()
            .filter(|(_, since)| since.elapsed() >= RESTORER_TIMEOUT);
        let lost: Vec<_> = lost.map(|(node, _)| *node).collect();
        if self
            .placed_for
            .as_ref()
            .is_some_and(|(known, of)| Arc::ptr_eq(known, image) && *of == lost)
        {
            return;
        }
        if place(&cluster.planner(image), &lost).is_empty() {
            self.placed_for = Some((image.clone(), lost));
        } else {
            cluster
                .decide(&Command::Restore(RestoreStep::Place { lost }))
                .await;
        }
    }
}
