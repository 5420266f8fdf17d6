//! Verifies the replica of another node before a full copy, and responds to such requests as the scrubber would.

use std::sync::Arc;

use dlog_broker_cluster::message::{Read, RecordRange, Sum};
use dlog_broker_cluster::{Cluster, disk_check};
use dlog_broker_node::partitions::{Partition, PartitionKey};
use dlog_storage::Result;
use dlog_storage::integrity::{Scrub, Scrubbed};

use super::scrub_step;
use crate::state::HostState;

/// Whether the whole replica of `peer` is sound.
pub(super) async fn is_sound(cluster: &Cluster, peer: i32, partition: PartitionKey) -> bool {
    let mut from = 0;
    while let Some(sum) = disk_check::request(cluster, peer, partition, from).await {
        if sum.bytes < RecordRange::MAX_BYTES {
            return true;
        }
        from = sum.to;
    }
    false
}

/// The response to [`disk_check::request`]. Its sum contains no checksum.
///
/// # Errors
/// If the log is offline, or an I/O error that does not indicate damage.
pub async fn respond(state: &HostState, partition: &Arc<Partition>, from: i64) -> Result<Read> {
    if let Some(damage) = partition.first_damage() {
        return Ok(Read::Damaged(damage.reason));
    }
    let mut scrub = Scrub::new(from..partition.online_log()?.log_end_offset());
    let mut bytes = 0;
    // A verification can resume only at the start of a segment.
    while bytes < RecordRange::MAX_BYTES || scrub.resume_offset() == from {
        match scrub_step(state, partition, &mut scrub).await? {
            Scrubbed::Sound(sound) => bytes += sound as usize,
            Scrubbed::Damaged(damage) => return Ok(Read::Damaged(damage.reason)),
            Scrubbed::Finished => break,
        }
    }
    let to = scrub.resume_offset();
    Ok(Read::Sum(Sum {
        from,
        to,
        bytes,
        crc: 0,
        has_holes: false,
    }))
}
