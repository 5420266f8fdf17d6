//! Schedules the [pacing](dlog_replication::Leadership::pace_late_members) of commits for ISR members that keep falling behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::NodeState;
use dlog_broker_node::partitions::{Partition, Uncommitted};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

/// A member is late if it trails by `replica.lag.time.max.ms` divided by this.
const LATE_DIVISOR: u32 = 10;

/// Time between two checks of a late member. One that stops holds commits back for less than twice this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Checks each partition from `appended` for late members, and then passes it on to `expiring`.
pub(super) async fn run(
    node: Arc<NodeState>,
    mut appended: UnboundedReceiver<Uncommitted>,
    expiring: UnboundedSender<Uncommitted>,
) {
    let (late, to_check) = mpsc::unbounded_channel();
    let finding = async {
        while let Some(next) = appended.recv().await {
            let max_lag = Duration::from_millis(node.settings().server.replica_lag_time_max_ms);
            tokio::time::sleep_until(next.since + max_lag / LATE_DIVISOR).await;
            // The receivers end with the server.
            if next.partition.pace_late_members(next.end) {
                let _ = late.send(next.partition.clone());
            }
            let _ = expiring.send(next);
        }
    };
    tokio::select! {
        biased;
        () = node.stopping.cancelled() => {}
        () = finding => {}
        () = check(to_check) => {}
    }
}

/// Checks these partitions until their members have caught up. It needs no timer while there are none.
async fn check(mut late: UnboundedReceiver<Arc<Partition>>) {
    while let Some(first) = late.recv().await {
        let mut paced = BTreeMap::new();
        paced.insert(first.key(), first);
        while !paced.is_empty() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            while let Ok(next) = late.try_recv() {
                paced.insert(next.key(), next);
            }
            paced.retain(|_, partition| partition.check_pace());
        }
    }
}
