//! The partitions that a fetch asks for.

use dlog_broker_node::partitions::TopicRef;
use kafka_protocol::messages::TopicName;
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
    pub fn named(name: &str) -> Self {
        Self::Name(TopicName(StrBytes::from_string(name.to_owned())))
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

impl Wanted {
    /// Whether another request for the same partition gets the same result.
    pub(super) fn reads_like(&self, other: &Self) -> bool {
        self.offset == other.offset
            && self.current_leader_epoch == other.current_leader_epoch
            && self.last_fetched_epoch == other.last_fetched_epoch
            && self.max_bytes == other.max_bytes
    }
}
