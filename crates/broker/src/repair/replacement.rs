//! Replaces a whole replica: it is deleted, and copied from its leader like a new one.
//!
//! *Nothing is deleted before another in-sync replica has been read completely, and the controller has taken this one out of the
//! ISR in a new leader epoch, so that the progress that it had reported no longer counts. Until then it reports no new progress.*

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::message::{Read, RecordRange};
use crate::cluster::{Command, PeerAnswer, PeerRequest, Purpose};
use crate::host::HostState;
use crate::partitions::{Partition, state_in};
use crate::reconcile;

/// Time limit for another replica to read one range.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces a damaged replica, if that is safe now.
pub(super) async fn replace(state: &Arc<HostState>, partition: &Arc<Partition>) {
    let (own, topic, index) = (state.node_id(), &partition.topic, partition.index);
    if !has_sound_peer(state, partition).await {
        tracing::warn!(event = "replica_damaged", %topic, partition = index, "a damaged replica is not replaced yet: no other in-sync replica can be read completely");
        return;
    }
    partition.set_reports_paused(true);
    let command = Command::ReplaceReplica {
        node: own,
        partition: partition.key(),
    };
    let decided = state.cluster.submit(command).await;
    let is_dispensable =
        state_in(&state.image(), partition.key()).is_some_and(|(_, now)| now.is_dispensable(own));
    if decided.is_err() || !is_dispensable {
        partition.set_reports_paused(false);
        tracing::warn!(event = "replica_damaged", %topic, partition = index, "a damaged replica is not replaced yet: too few other replicas are in sync");
        return;
    }
    tracing::warn!(event = "replica_damaged", %topic, partition = index, reason = partition.offline_reason(), "a damaged replica is deleted, and copied again from its leader");
    let (host, old) = (state.clone(), partition.clone());
    let begun = state.run_blocking(move || reconcile::replace_replica(&host, &old));
    // Only a runtime that shuts down drops blocking work.
    if !begun.await.unwrap_or(true) {
        partition.set_reports_paused(false);
    }
}

async fn has_sound_peer(state: &HostState, partition: &Partition) -> bool {
    let (image, now) = (state.image(), partition.standing().state.clone());
    let mut peers = now.replicas;
    peers.retain(|node| {
        *node != state.node_id()
            && image.is_active(*node)
            && partition.is_verified_in(&image, *node)
    });
    peers.sort_by_key(|node| Some(*node) != now.leader);
    for peer in peers {
        if is_sound(state, peer, partition).await {
            return true;
        }
    }
    false
}

/// Has another node verify the checksums of its whole replica.
async fn is_sound(state: &HostState, peer: i32, partition: &Partition) -> bool {
    let (topic, partition) = partition.key();
    let mut from = 0;
    loop {
        // This includes uncommitted records: after a restart, the high watermark may be waiting for the damaged replica.
        let request = PeerRequest::Read(RecordRange {
            topic,
            partition,
            from,
            to: Some(RecordRange::LOG_END),
        });
        match state
            .cluster
            .ask_node(peer, Purpose::Checks, &request, READ_TIMEOUT)
            .await
        {
            Ok(PeerAnswer::Read(Read::Sum(sum))) if sum.bytes < RecordRange::MAX_BYTES => {
                return true;
            }
            Ok(PeerAnswer::Read(Read::Sum(sum))) => from = sum.to,
            _ => return false,
        }
    }
}
