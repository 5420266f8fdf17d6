//! The parts of a fetch request: its sender, and the partitions that it asks for.

use dlog_broker_node::partitions::TopicRef;
use kafka_protocol::messages::{FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// Versions from this one on name topics by id.
pub const TOPIC_IDS: i16 = 13;

/// The replica id of tools that compare replicas, such as `kafka-replica-verification`. Each replica answers for itself. The
/// tool needs the rights of a consumer, and reads only committed records.
pub const DEBUGGING_REPLICA: i32 = -2;

/// How a client names a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    Name(TopicName),
    Id(Uuid),
}

impl TopicKey {
    pub fn as_ref(&self) -> TopicRef<'_> {
        match self {
            Self::Name(name) => TopicRef::Name(name),
            Self::Id(id) => TopicRef::Id(*id),
        }
    }

    /// The name is copied: as a slice it would keep the whole receive buffer with the session.
    pub fn new(version: i16, id: Uuid, name: &TopicName) -> Self {
        if version >= TOPIC_IDS {
            Self::Id(id)
        } else {
            Self::Name(TopicName(StrBytes::from_string(name.to_string())))
        }
    }
}

/// A client's request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub topic: TopicKey,
    pub index: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub offset: i64,
    pub max_bytes: usize,
    /// Its number in the client's session.
    pub slot: Option<u64>,
}

/// The node that fetches; negative for clients.
pub fn replica_of(request: &FetchRequest, version: i16) -> i32 {
    if version >= 15 {
        request.replica_state.replica_id.0
    } else {
        request.replica_id.0
    }
}
