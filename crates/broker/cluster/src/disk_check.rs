//! Asks another node to verify a replica on its disk. That node repairs the damage that it finds.

use dlog_broker_node::partitions::PartitionKey;

use super::message::{Read, RecordRange, Sum};
use super::{Cluster, PeerAnswer, PeerRequest, Purpose};

/// Has `peer` verify at least the segment that contains `from`. `None` if that is damaged, or the peer does not respond.
pub async fn request(
    cluster: &Cluster,
    peer: i32,
    (topic, partition): PartitionKey,
    from: i64,
) -> Option<Sum> {
    // This includes uncommitted records: after a restart, the high watermark may be waiting for a damaged replica.
    let to = Some(RecordRange::LOG_END);
    let request = PeerRequest::Read(RecordRange {
        topic,
        partition,
        from,
        to,
    });
    match cluster
        .ask_node(peer, Purpose::Checks, &request, RecordRange::TIMEOUT)
        .await
    {
        Ok(PeerAnswer::Read(Read::Sum(sum))) => Some(sum),
        _ => None,
    }
}
