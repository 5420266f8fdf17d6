//! Keeps the time of the cluster current. The clocks of the other nodes arrive in the responses to this node's reports.

use dlog_broker_node::cluster_clock::Basis;
use dlog_metadata::MetadataImage;

use super::exchange::ANSWER_TIMEOUT;
use crate::Cluster;

/// Compares the clocks of the registered nodes.
pub(super) fn compare(cluster: &Cluster, image: &MetadataImage) {
    let nodes: Vec<_> = image.brokers().map(|broker| broker.node_id).collect();
    cluster.clock.compare(&nodes);
}

/// Waits until a majority has confirmed the time, or until all other nodes were asked. A starting node would otherwise stamp its
/// first records by a clock that it has not checked. The watchdog must be running.
pub async fn until_clocks_are_compared(cluster: &Cluster) {
    let compared = async {
        loop {
            let (image, call_ended) = (
                cluster.image(),
                cluster.watchdog.first_call_ended.notified(),
            );
            let were_all_called = were_all_called(cluster, &image);
            compare(cluster, &image);
            if were_all_called
                || cluster
                    .clock
                    .known()
                    .is_some_and(|it| it.basis == Basis::Confirmed)
            {
                return;
            }
            call_ended.await;
        }
    };
    // A node that gets no response in time continues without a confirmed time.
    let _ = tokio::time::timeout(ANSWER_TIMEOUT, compared).await;
}

fn were_all_called(cluster: &Cluster, image: &MetadataImage) -> bool {
    let peers = cluster.watchdog.peers.lock();
    let mut nodes = image.brokers().map(|broker| broker.node_id);
    nodes.all(|node| {
        node == cluster.identity.node_id || peers.get(&node).is_some_and(|it| it.was_called)
    })
}
