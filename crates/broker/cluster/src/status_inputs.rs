//! Collects the metadata and the state of the quorum for the pure functions of `status`.

use super::status::{self, Quorum, Status};
use crate::Cluster;
use crate::plan::Planner;

impl Cluster {
    /// Calls `look` with the newest metadata, or with the last known ones if no majority of the controllers answers.
    async fn look<T>(&self, look: impl FnOnce(&Planner<'_>, Quorum<'_>) -> T) -> T {
        self.look_now(self.has_majority().await, look)
    }

    /// Calls `look` with the metadata that this node has.
    pub fn look_now<T>(
        &self,
        has_majority: bool,
        look: impl FnOnce(&Planner<'_>, Quorum<'_>) -> T,
    ) -> T {
        let image = self.image();
        let voters = self.controller.voters();
        let quorum = Quorum {
            voters: &voters.into_iter().map(|voter| voter.node).collect(),
            controller: self.controller.leader().map(|leader| leader.node),
            has_majority,
            is_there: &|node| self.is_there(&image, node),
            reported_isr: &|topic, index, now| self.reported_isr(&image, (topic.id, index), now),
        };
        look(&self.planner(&image), quorum)
    }

    /// The state of the cluster.
    pub async fn status(&self) -> Status {
        let status = |planner: &Planner<'_>, quorum: Quorum<'_>| {
            let min_insync = |topic: &_, now: &_| planner.min_insync(topic, now);
            status::status(planner.image, quorum, &min_insync)
        };
        self.look(status).await
    }

    /// Reasons why a node must not be stopped now; empty if it may be.
    pub async fn reasons_to_keep(&self, node: i32) -> Vec<String> {
        let reasons = |planner: &Planner<'_>, quorum: Quorum<'_>| {
            let min_insync = |topic: &_, now: &_| planner.min_insync(topic, now);
            status::reasons_to_keep(planner.image, quorum, node, &min_insync)
        };
        self.look(reasons).await
    }
}
