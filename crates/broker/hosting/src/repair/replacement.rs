//! Replaces a whole replica: it is deleted, and copied from its leader like a new one.
//!
//! *Nothing is deleted before another in-sync replica has been read completely, and the controller has taken this one out of the
//! ISR in a new leader epoch, so that the progress that it had reported no longer counts. Until then it reports no new progress.*

use std::sync::Arc;

use dlog_broker_cluster::{Command, state_without_replica};
use dlog_broker_node::partitions::{Partition, state_in};
use dlog_storage::planted::{Fault, is_planted};

use super::peer_check;
use crate::reconcile;
use crate::state::HostState;

const TOO_FEW_IN_SYNC: &str = "too few other replicas are in sync";

/// Replaces a damaged replica, if that is safe now.
pub(super) async fn replace(state: &Arc<HostState>, partition: &Arc<Partition>) {
    let (own, topic, index) = (state.node_id(), &partition.topic, partition.index);
    let postpone = |reason: &str| {
        tracing::warn!(event = "replica_damaged", %topic, partition = index, "a damaged replica is not replaced yet: {reason}");
    };
    // The controller decides this later. Checking it here avoids reading a peer's whole log for a refusal.
    let min_insync = partition.standing().min_insync;
    if state_without_replica(&state.image(), partition.key(), own, min_insync).is_none() {
        return postpone(TOO_FEW_IN_SYNC);
    }
    if !has_sound_peer(state, partition).await {
        return postpone("no other in-sync replica can be read completely");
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
        return postpone(TOO_FEW_IN_SYNC);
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
        if is_planted(Fault::UncheckedPeer)
            || peer_check::is_sound(&state.cluster, peer, partition.key()).await
        {
            return true;
        }
    }
    false
}
