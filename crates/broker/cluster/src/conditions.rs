//! The conditions of the nodes, from the findings of the watchdog and the stored verdicts.
//!
//! *Nothing here waits for the disk, a worker or another node.*

use std::collections::BTreeMap;

use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{self, Verdict};
use dlog_view::condition::{Condition, Evidence};

use super::Cluster;

impl Cluster {
    /// The nodes that are sick, degraded, recovering or demoted.
    pub fn conditions(&self, image: &MetadataImage) -> BTreeMap<i32, Condition> {
        let evidence = Evidence {
            image,
            findings: &self.watchdog.findings(),
            verdict: &|node| self.newest_verdict(image, node),
            is_automatic: self.settings.now().upkeep.dlog_degraded_auto,
        };
        evidence.conditions()
    }

    /// The verdict in force on a node. With a stalled disk this node applies no metadata, and learns its own verdict from its peers.
    pub fn newest_verdict(&self, image: &MetadataImage, node: i32) -> Option<Verdict> {
        let controller = self.controller.leader().map(|leader| leader.node);
        if !verdicts::are_in_force(image, controller) {
            None
        } else if node == self.identity.node_id {
            self.watchdog.own_verdict()
        } else {
            verdicts::verdict(image, node)
        }
    }
}
