//! Decides whether a follower has enough free disk space for the records of its leader.
//!
//! *No copy uses the reserve of the disk. A move pauses earlier, before the guard throttles the producers of this node.*

use dlog_broker_node::disk_space::{FillLimit, Refused, Room};
use dlog_broker_node::partitions::{Partition, Partitions};

use super::Replication;

/// The reason why records are not appended for now.
#[derive(Clone, Copy, Debug)]
pub(super) enum NoRoom {
    /// The guard refuses them.
    Full(Refused),
    /// They belong to a move, and the disk has reached the limit for moves.
    MovePaused,
}

impl Replication {
    /// Admits so many copied bytes of a partition.
    pub(super) fn admit(&self, partition: &Partition, bytes: usize) -> Result<(), NoRoom> {
        let own = self.node.node_id();
        let is_arriving = {
            let standing = partition.standing();
            standing.state.adding.contains(&own) && !standing.state.isr.contains(&own)
        };
        if is_arriving
            && let Some(room) = self.node.guard.room()
            && !move_fits(&room, &self.partitions, bytes as u64)
        {
            self.cluster.room.pauses.note_copy(own, &room, bytes as u64);
            return Err(NoRoom::MovePaused);
        }
        let admitted = self.node.guard.admit(&self.node, bytes);
        admitted.map(drop).map_err(NoRoom::Full)
    }
}

fn move_fits(room: &Room, partitions: &Partitions, bytes: u64) -> bool {
    // The usual case needs no visit to all logs.
    if bytes <= room.bytes_below(FillLimit::Copy) {
        return true;
    }
    let topics = partitions.topics();
    let hosted = topics.iter().flat_map(|topic| topic.partitions());
    let sizes = hosted.filter_map(|partition| Some(partition.log().ok()?.size_bytes()));
    bytes <= room.spare_bytes(FillLimit::Copy, sizes.sum())
}
