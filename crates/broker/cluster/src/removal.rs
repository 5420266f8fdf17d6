//! Notices that a node gets no more metadata, and has to stop serving: it was removed, or cannot write the metadata.

use std::time::Duration;

use super::message::{PeerAnswer, PeerRequest};
use super::{Cluster, members};

/// Interval at which a node asks whether it was removed.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Returns when this node gets no more metadata, because its disk refused to write them, and others can go on without
/// it. A single node continues, since no other node changes the metadata.
pub async fn until_metadata_lost(cluster: &Cluster) {
    let reason = cluster.controller.until_stopped().await;
    if cluster.controller.members().len() < 2 {
        return std::future::pending().await;
    }
    tracing::error!(
        event = "metadata_not_followed",
        reason,
        "this node no longer receives metadata or serves clients: restart its process"
    );
}

/// Returns when this node no longer belongs to its cluster. The other nodes stop sending to it then, so it asks them.
pub async fn until_removed(cluster: &Cluster) {
    let own = cluster.controller.voter();
    loop {
        tokio::time::sleep(ASK_INTERVAL).await;
        let here = match members::is_member(cluster, own).await {
            // The controller that this node knows may be gone since the removal.
            PeerAnswer::NotController(_) => PeerAnswer::NotController(None),
            answer => answer,
        };
        let question = PeerRequest::IsMember(own);
        if let PeerAnswer::Refused { message, .. } = cluster.ask_controller(&question, here).await {
            tracing::warn!(
                event = "node_removed",
                reason = message,
                "this node was removed and no longer serves clients: its process can be stopped"
            );
            return;
        }
    }
}
