//! Replaces damaged or lost replicas while enough others are in sync: they are deleted, and copied from their leader
//! like new ones.
//!
//! *Nothing is deleted before the controller has taken the replica out of the ISR, in a new leader epoch, so that the
//! progress that it had reported no longer counts. Until then it reports no new progress.*

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;

use crate::cluster::Command;
use crate::host::HostState;
use crate::partitions::Partition;
use crate::reconcile;

/// Pause between two attempts while too few other replicas are in sync.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Replaces damaged replicas as soon as that is possible.
pub(crate) async fn run(state: Arc<HostState>, mut damaged: UnboundedReceiver<Arc<Partition>>) {
    let renewing = async {
        let mut waiting = Vec::new();
        loop {
            tokio::select! {
                biased;
                next = damaged.recv() => match next {
                    Some(partition) => waiting.push(partition),
                    None => return,
                },
                () = tokio::time::sleep(RETRY_INTERVAL), if !waiting.is_empty() => {}
            }
            for partition in std::mem::take(&mut waiting) {
                if !replace(&state, &partition).await {
                    waiting.push(partition);
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = state.stopping.cancelled() => {}
        () = renewing => {}
    }
}

/// Replaces a damaged replica. Returns `false` if this has to be tried again.
async fn replace(state: &Arc<HostState>, partition: &Arc<Partition>) -> bool {
    let (id, index) = partition.key();
    let hosted = state.partitions.topic_by_id(id);
    let hosted = hosted.as_ref().and_then(|topic| topic.partition(index));
    if !hosted.is_some_and(|hosted| Arc::ptr_eq(hosted, partition)) {
        // It has moved to another node, or was deleted.
        return true;
    }
    let own = state.node_id();
    partition.set_reports_paused(true);
    let command = Command::ReplaceReplica {
        node: own,
        partition: (id, index),
    };
    let decided = state.cluster.submit(command).await;
    let image = state.image();
    let now = image
        .topic_by_id(id)
        .and_then(|topic| topic.partition(index));
    if decided.is_err() || !now.is_some_and(|now| now.is_dispensable(own)) {
        partition.set_reports_paused(false);
        tracing::warn!(event = "replica_damaged", topic = %partition.topic, partition = index, "a damaged replica is not replaced yet: too few other replicas are in sync");
        return false;
    }
    tracing::warn!(event = "replica_damaged", topic = %partition.topic, partition = index, reason = partition.offline_reason(), "a damaged replica is deleted, and copied again from its leader");
    let (renewing, old) = (state.clone(), partition.clone());
    let begun = state.run_blocking(move || reconcile::replace_replica(&renewing, &old));
    // Only a runtime that shuts down drops blocking work.
    let has_begun = begun.await.unwrap_or(true);
    if !has_begun {
        partition.set_reports_paused(false);
        // When the replica is opened again, it is reported as damaged again. Without a pause, each time would begin a
        // new leader epoch.
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    has_begun
}
