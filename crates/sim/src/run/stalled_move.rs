//! A partition moves to another node while its uploads fail.
//!
//! The store must not claim to be complete until it has the records from before the move. The regular audits check that.

use anyhow::{Context as _, Result};

use super::{MOVED, World};
use crate::clients::tiered;
use crate::copies::Bucket;
use crate::faults::Fault;

/// One in this many seeds has the phase.
pub(super) const ONE_IN: u64 = 5;

/// Time after which a node no longer expects a moved partition to be copied soon, in ms.
const STALL_MS: u64 = 3 * Bucket::CATCH_UP_MS;

impl World {
    /// See the module's documentation.
    pub(super) fn move_uncopied_partition(&mut self) -> Result<()> {
        self.note(Fault::Accident("a move while uploads fail"));
        self.bucket()?.refuse_manifests(true);
        let owner = self.shared.fork(self.shared.config.clone(), 1);
        self.call("creating a topic", async move {
            owner.create_topic(MOVED, 1, &[]).await;
        })?;
        self.call("writing", tiered::write(self.shared.clone(), MOVED, 0..5))??;
        self.wait(Bucket::CATCH_UP_MS)?;

        let old = self.replicas_of(MOVED, 0)?.pop().context("no replica")?;
        let (new, shared) = (self.draw_node(Some(old))?, self.shared.clone());
        self.call("moving a partition", async move {
            shared.move_partition(MOVED, 0, vec![new.id]).await;
        })?;
        self.wait_for("the move", |world| {
            let is_moving = world.replicas_of(MOVED, 0)?.len() > 1;
            Ok(is_moving.then(|| "the old replica is still listed".to_owned()))
        })?;
        self.wait(STALL_MS)?;

        // The old node forgets that it had the partition.
        self.kill(&[old]);
        self.cure()?;
        self.wait(2 * STALL_MS)?;

        self.bucket()?.refuse_manifests(false);
        self.wait_for_copies()?;
        self.wait_for_advancing_claim()
    }
}
