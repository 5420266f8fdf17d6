//! Announces the running followers that lag and stay in the ISR, because it is at its minimum. The metadata do not show them.
//!
//! *A leader sends announcements only while it has such followers, and one more after the last has caught up.*

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::{Lagging, LaggingPartition};
use dlog_broker_cluster::{Cluster, PeerRequest};
use dlog_broker_node::partitions::{Partition, PartitionKey};
use tokio::sync::mpsc::UnboundedReceiver;

/// Pause before each announcement. Followers that may leave the ISR have left it by then.
const PAUSE: Duration = Duration::from_millis(500);

/// Time limit for the answers of other nodes.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition in which members of the ISR have lacked records for too long.
#[derive(Debug)]
pub(super) struct Overdue {
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// A member lags until it has the records before this offset.
    end: i64,
}

impl Overdue {
    /// `None` if all members have the records before `end`.
    pub(super) fn of(partition: Arc<Partition>, end: i64) -> Option<Self> {
        // The log may have been truncated since it ended there.
        let end = end.min(partition.log().ok()?.log_end_offset());
        let leader_epoch = partition.leader_epoch();
        let has_lagging = !partition.lagging_followers(leader_epoch, end).is_empty();
        has_lagging.then_some(Self {
            partition,
            leader_epoch,
            end,
        })
    }

    /// The members that run and still lag; `None` if there are none.
    fn lagging(&self, is_there: impl Fn(i32) -> bool) -> Option<LaggingPartition> {
        let mut followers = self
            .partition
            .lagging_followers(self.leader_epoch, self.end);
        followers.retain(|node| is_there(*node));
        (!followers.is_empty()).then_some(LaggingPartition {
            topic: self.partition.topic_id,
            partition: self.partition.index,
            leader_epoch: self.leader_epoch,
            followers,
        })
    }
}

/// Announces lagging followers until the server stops.
pub(super) async fn run(cluster: Arc<Cluster>, mut overdue: UnboundedReceiver<Overdue>) {
    let announcing = async {
        while let Some(first) = overdue.recv().await {
            announce(&cluster, first, &mut overdue).await;
        }
    };
    tokio::select! {
        biased;
        () = cluster.stopping.cancelled() => {}
        () = announcing => {}
    }
}

/// Announces the lagging followers of `first` and of later partitions, until there are none.
async fn announce(cluster: &Cluster, first: Overdue, later: &mut UnboundedReceiver<Overdue>) {
    let mut watched = BTreeMap::<PartitionKey, _>::new();
    watched.insert(first.partition.key(), first);
    let mut has_announced = false;
    while !watched.is_empty() {
        tokio::time::sleep(PAUSE).await;
        while let Ok(next) = later.try_recv() {
            watched.insert(next.partition.key(), next);
        }
        let (image, mut partitions) = (cluster.image(), Vec::new());
        watched.retain(|_, overdue| {
            let lagging = overdue.lagging(|node| cluster.is_there(&image, node));
            let still_lags = lagging.is_some();
            partitions.extend(lagging);
            still_lags
        });
        if partitions.is_empty() && !has_announced {
            return;
        }
        has_announced = true;
        let lagging = Lagging {
            leader: cluster.identity.node_id,
            partitions,
        };
        cluster.note_lagging(lagging.clone());
        // A node that misses an announcement gets the next one. The last one expires there.
        cluster
            .ask_others(&PeerRequest::Lagging(lagging), PEER_TIMEOUT)
            .await;
    }
}
