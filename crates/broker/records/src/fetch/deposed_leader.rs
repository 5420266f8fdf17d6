//! Confirms the leadership of this node before it sends a fetch error that would be wrong if it had been deposed.
//!
//! A consumer may have its position from the successor. That position looks out of range or truncated here, and the consumer would
//! reset it. *Such an answer is sent only after the controller has confirmed the leader epoch.*

use dlog_broker_cluster::Cluster;
use dlog_broker_hosting::reads::current_leader::current_leader;
use dlog_broker_hosting::reads::read::FetchedPartition;
use kafka_protocol::ResponseError;

/// Replaces each doubted answer by a retriable error, unless its leader epoch is still the current one.
pub(super) async fn resolve(cluster: &Cluster, results: &mut [FetchedPartition]) {
    if results.iter().all(|it| it.doubted_epoch.is_none()) {
        return;
    }
    let is_current = Box::pin(cluster.catch_up()).await;
    let image = cluster.image();
    for result in results.iter_mut().filter(|it| it.doubted_epoch.is_some()) {
        let leader = current_leader(&image, result.topic.as_ref(), result.index);
        if !is_current || leader.map(|it| it.epoch) != result.doubted_epoch {
            result.error = Some(ResponseError::NotLeaderOrFollower);
            (result.diverging, result.aborted) = (None, None);
        }
    }
}
