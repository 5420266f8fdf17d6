//! Prevents partition reassignments from filling the disks of their target nodes.
//!
//! The planner checks the free space in `plan::budget`. This module supplies it with the sizes of all replicas and disks.
//!
//! * `surveyor`: asks the nodes for these sizes.
//! * `state`: keeps the latest survey, and plans commands with it.
//! * `stepwise`: the commands that begin their moves in steps.
//! * `pauses`: tells operators why moves wait.
//!
//! *An unknown size or disk refuses nothing. The supervisor never waits for a survey, so a frozen node cannot delay a fencing.*
//!
//! Plans stop two percentage points below `dlog.disk.throttle.percent`, and rebalances two below `dlog.disk.alert.percent`.
//! Running moves pause one point below the throttle. Moves also leave twice the disk guard's reserve free. A node's logs may
//! always grow to a sixteenth of the remaining free space, so that a small cluster works on a nearly full disk. Rack diversity
//! takes precedence over free space.

mod pauses;
mod state;
mod stepwise;
mod surveyor;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use super::plan::Planner;
use super::plan::budget::Disks;
use super::{Cluster, Command};
pub(super) use state::RoomState;
pub(super) use surveyor::run;

/// The reason why a planner refuses to remove a node, if it does.
fn removal_refusal(planner: &Planner<'_>, node: i32) -> Option<String> {
    let leave = Command::Leave {
        node,
        is_leaving: true,
        directory_id: None,
    };
    leave.plan(planner).err().map(|error| error.message)
}

impl Cluster {
    /// The reason why the removal of a node would be refused now, apart from a lack of room: see [`Cluster::check_removal`].
    pub fn removal_refusal(&self, node: i32) -> Option<String> {
        removal_refusal(&self.planner(&self.image()), node)
    }

    /// As [`Cluster::removal_refusal`], and also asks the other nodes whether they have room for the replicas.
    pub async fn check_removal(&self, node: i32) -> Option<String> {
        let disks = self.disks(true).await;
        let image = self.image();
        let mut planner = self.planner(&image);
        planner.disks = disks;
        removal_refusal(&planner, node)
    }

    /// The disks for the plan of a command. Only commands that the supervisor never sends wait for a survey.
    pub(super) async fn disks_for(&self, command: &Command) -> Disks {
        let begins_moves = match command {
            Command::Leave {
                node, is_leaving, ..
            } => *is_leaving && self.image().broker(*node).is_some_and(|it| !it.is_leaving),
            Command::Reassign { partitions, .. } => partitions.iter().any(|it| it.1.is_some()),
            _ => false,
        };
        self.disks(begins_moves && self.controller.leads()).await
    }

    async fn disks(&self, with_survey: bool) -> Disks {
        let mut disks = Disks::default();
        if with_survey {
            disks.survey = Some(Arc::new(surveyor::gather(self).await));
        }
        let rooms = self.watchdog.rooms().into_iter();
        let nearly_full = rooms.filter(|(_, room)| room.is_nearly_full());
        disks.nearly_full = nearly_full.map(|(node, _)| node).collect();
        disks
    }
}
