//! A voter loses power just after it has truncated uncommitted metadata. It must not mistake the shorter log for damage.

use anyhow::Result;
use dlog_broker_cluster::Command;

use super::World;
use super::faulty_disk::LATE_START_MS;
use super::progress::{FOREVER_MS, Node};
use crate::faults::{Cut, Fault};

/// Longest wait for the truncation, in ms.
const MAX_WAIT_MS: u64 = 5_000;

impl World {
    /// Isolates the controller before an append, and cuts its power when its successor replaces that entry.
    pub(super) fn lose_power_after_metadata_truncation(&mut self) -> Result<()> {
        let Some(controller) = self.nodes().into_iter().find(|it| self.is_controller(*it)) else {
            return Ok(());
        };
        self.impose(Fault::Cut(Cut::Nodes, FOREVER_MS), controller);
        self.machines[controller.at].submit(Command::AllocateProducerIds);
        self.wait(LATE_START_MS)?;
        self.cure()?;
        self.wait_for_new_metadata_end(controller)?;
        self.impose(Fault::PowerLoss(FOREVER_MS), controller);
        self.cure()?;
        self.heal()?;
        self.expect_no_damage_report()
    }

    fn wait_for_new_metadata_end(&mut self, node: Node) -> Result<()> {
        let end = |world: &Self| {
            Some(
                world.machines[node.at]
                    .server()?
                    .cluster
                    .controller
                    .end_offset(),
            )
        };
        let (before, until_ms) = (end(self), self.now_ms() + MAX_WAIT_MS);
        while end(self) == before && self.now_ms() < until_ms {
            self.step()?;
        }
        Ok(())
    }
}
