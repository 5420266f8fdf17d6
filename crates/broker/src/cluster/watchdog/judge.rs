//! The controller's task that stores the watchdog's verdicts, and keeps the partitions in line with them.
//!
//! It runs beside the supervisor, whose tasks may wait for the sick node.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Command, PeerAnswer};

/// Runs until `stop`. It sleeps while all nodes are healthy.
pub(crate) async fn run(cluster: Arc<Cluster>, stop: CancellationToken) {
    stop.run_until_cancelled(store_verdicts(&cluster)).await;
}

async fn store_verdicts(cluster: &Cluster) {
    // The entry of the metadata whose partitions were last checked.
    let mut checked = None;
    loop {
        cluster.watchdog.has_work.notified().await;
        if !cluster.controller.leads() {
            continue;
        }
        // One verdict for each tick: the others may be outdated when this one is committed.
        let due = cluster.watchdog.results.lock().due.first().copied();
        let entry = cluster.applied_index();
        if let Some((node, verdict)) = due {
            let answer = cluster.decide(&Command::Judge { node, verdict }).await;
            tracing::debug!(node, ?verdict, ?answer, "a verdict was proposed");
            cluster.watchdog.results.lock().due.clear();
        } else if checked != Some(entry)
            && let PeerAnswer::Done { .. } = cluster.decide(&Command::ApplyVerdicts).await
        {
            checked = Some(entry);
        }
    }
}
