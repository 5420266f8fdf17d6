//! Names the leader of a partition in an answer that refuses it because another node leads (KIP-951).
//!
//! Without it, a client has to ask for the metadata first, and writes and reads stand still for longer after each
//! failover. Clients ignore a leader of an epoch that they know already.

use dlog_broker_node::partitions::TopicRef;
use dlog_metadata::MetadataImage;
use kafka_protocol::ResponseError;

/// The leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    pub node_id: i32,
    pub epoch: i32,
}

/// Whether a client that gets this error should look for the partition's leader.
pub fn is_elsewhere(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch
    )
}

/// The leader of a partition, if there is one.
pub fn current_leader(
    image: &MetadataImage,
    topic: TopicRef<'_>,
    index: i32,
) -> Option<CurrentLeader> {
    let topic = match topic {
        TopicRef::Name(name) => image.topic(name),
        TopicRef::Id(id) => image.topic_by_id(id),
    };
    let state = &topic?.partition(index)?;
    Some(CurrentLeader {
        node_id: state.leader?,
        epoch: state.leader_epoch,
    })
}
