//! Checks the partitions again in which a change of the ISR or the leader waits for this node's own flush.
//!
//! Leaders plan changes when followers report. In a quiet partition, the last report can arrive before that flush.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::partitions::PartitionKey;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Replication;

/// Time between two checks of a waiting partition.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The partitions that wait.
#[derive(Debug, Default)]
pub(super) struct AwaitingFlush {
    keys: Mutex<BTreeSet<PartitionKey>>,
    added: Notify,
}

impl AwaitingFlush {
    pub(super) fn add(&self, key: PartitionKey) {
        self.keys.lock().insert(key);
        self.added.notify_one();
    }
}

/// Never returns. It needs no timer while no partition waits.
pub(super) async fn run(replication: Arc<Replication>) {
    let awaiting = &replication.awaiting_flush;
    loop {
        awaiting.added.notified().await;
        tokio::time::sleep(CHECK_INTERVAL).await;
        let keys = std::mem::take(&mut *awaiting.keys.lock());
        for key in keys {
            if let Some(partition) = replication.partitions.by_key(key) {
                let next = partition.check_followers(&*replication.cluster);
                replication.carry_out(&partition, next);
            }
        }
    }
}
