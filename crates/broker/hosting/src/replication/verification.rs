//! Leaders tell the controller which unverified followers have caught up.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::votes::{PartitionEpoch, Verification};
use dlog_broker_cluster::{Cluster, Command};
use dlog_broker_node::partitions::{Partitions, state_in};
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};

/// Interval of the checks while a running follower is unverified.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Verifies followers until Raft stops.
pub(super) async fn run(cluster: Arc<Cluster>, partitions: Arc<Partitions>) {
    let mut metadata = cluster.controller.watch();
    loop {
        let image = metadata.borrow_and_update().image.clone();
        let unverified = ReplicaFlags::of(&image).replicas(Flag::Unverified);
        let pending = unverified.filter_map(|(follower, key)| {
            let (_, now) = state_in(&image, key)?;
            let is_own = now.leader == Some(cluster.identity.node_id) && image.is_active(follower);
            is_own.then_some(Verification {
                partition: PartitionEpoch(key.0, key.1, now.leader_epoch),
                follower,
                registered: image.broker(follower)?.epoch,
            })
        });
        let mut pending: Vec<_> = pending.collect();
        if pending.is_empty() {
            if metadata.changed().await.is_err() {
                return;
            }
            continue;
        }
        pending.retain(|it| {
            let partition = partitions.by_key(it.partition.key());
            partition.is_some_and(|led| {
                led.has_verified(it.partition.epoch(), it.follower, it.registered)
            })
        });
        if !pending.is_empty()
            && let Err(error) = cluster.submit(Command::Verify(pending)).await
        {
            tracing::debug!(%error, "the verification of followers is not recorded yet");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
