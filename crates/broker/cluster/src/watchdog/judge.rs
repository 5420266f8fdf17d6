//! The controller's task that stores the watchdog's verdicts, and keeps the partitions in line with them.
//!
//! It runs beside the supervisor, whose tasks may wait for the sick node.

use std::sync::Arc;

use dlog_env::task::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::{Cluster, Command, PeerAnswer};

/// The pause after the first correction of partitions. It doubles with each further one, until the next verdict.
const FIRST_PAUSE_MS: u64 = 200;
const MAX_PAUSE_MS: u64 = 60_000;

/// Limits the rate of corrections, because a leader may undo each one. For example, its own configuration file may have a higher
/// `min.insync.replicas` than the controller knows.
#[derive(Default)]
struct Corrections {
    /// The entry of the metadata whose partitions were last checked.
    checked: Option<u64>,
    pause_ms: u64,
    paused_until_ms: u64,
}

impl Corrections {
    fn is_due(&self, entry: u64, now_ms: u64) -> bool {
        self.checked != Some(entry) && now_ms >= self.paused_until_ms
    }

    /// Records a check that began with the entry `before`, and ended with the entry `after`.
    fn note_check(&mut self, before: u64, after: u64, now_ms: u64) {
        self.checked = Some(before);
        if after > before {
            self.pause_ms = (2 * self.pause_ms).clamp(FIRST_PAUSE_MS, MAX_PAUSE_MS);
            self.paused_until_ms = now_ms + self.pause_ms;
        }
    }
}

/// Runs until `stop`. It sleeps while all nodes are healthy.
pub fn run(cluster: Arc<Cluster>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        stop.run_until_cancelled(store_verdicts(&cluster)).await;
    })
}

async fn store_verdicts(cluster: &Cluster) {
    let mut corrections = Corrections::default();
    loop {
        cluster.watchdog.has_work.notified().await;
        if !cluster.controller.leads() {
            corrections = Corrections::default();
            continue;
        }
        // One verdict for each tick: the others may be outdated when this one is committed.
        let due = cluster.watchdog.results.lock().due.first().copied();
        let entry = cluster.applied_index();
        if let Some((node, verdict)) = due {
            let answer = cluster.decide(&Command::Judge { node, verdict }).await;
            tracing::debug!(node, ?verdict, ?answer, "a verdict was proposed");
            cluster.watchdog.results.lock().due.clear();
            corrections = Corrections::default();
        } else if corrections.is_due(entry, cluster.watchdog.now_ms())
            && let PeerAnswer::Done { index, .. } = cluster.decide(&Command::ApplyVerdicts).await
        {
            corrections.note_check(entry, index, cluster.watchdog.now_ms());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_checks_that_change_the_metadata_become_rare() {
        for (appended, expected) in [(0, 600), (1, 9)] {
            let (mut corrections, mut checks) = (Corrections::default(), 0);
            for tick in 0..600 {
                let (entry, now_ms) = (2 * tick, 100 * tick);
                if corrections.is_due(entry, now_ms) {
                    corrections.note_check(entry, entry + appended, now_ms);
                    checks += 1;
                }
            }
            assert_eq!(checks, expected);
        }
    }
}
