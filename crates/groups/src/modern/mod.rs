//! The common parts of groups with member epochs, which are consumer groups (KIP-848), share groups
//! (KIP-932) and streams groups (KIP-1071): sets of partitions, the topic catalog, epochs and target assignments, assignors, subscriptions,
//! and writing state to the log.
//!
//! *Each record can be created from the state at any time. A step marks the keys that it changed
//! ([`StateKey`]), and [`PendingRecords`] delays answers until the state in them is in the log.*

pub(crate) mod assignor;
mod members;
mod parts;
mod pattern;
mod pending_records;
pub(crate) mod records;
mod subscriptions;
mod target;
mod topics;

pub use assignor::Assignor;
pub(crate) use members::{
    MemberState, check_instance, fenced_epoch, group_full, rebalance_deadline_ms, unknown_member,
    unreleased_instance,
};
pub use parts::{Assignment, TopicIdPartition};
pub(crate) use parts::{OwnedPartitions, by_topic};
pub(crate) use pattern::{Pattern, Resolved};
pub(crate) use pending_records::{PendingRecords, StateKey};
pub(crate) use subscriptions::{Expression, Subscriptions, shared_names};
pub(crate) use target::Target;
pub(crate) use topics::{NoTopics, metadata_hash};
pub use topics::{TopicCatalog, TopicInfo};

use bytes::Bytes;

use crate::error::{CodecError, GroupError};

/// The result of comparing a member's epoch with ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EpochCheck {
    /// It is the current one.
    Current,
    /// It is the previous one: the member missed our last answer, and must get its whole assignment again.
    Previous,
    /// The member is fenced: it must release all partitions and join again. With Kafka's message.
    Fenced(&'static str),
}

/// Compares a member's epoch with ours. `owns_no_more` says that it reports no partitions besides those
/// that it was given.
pub(crate) fn check_epoch(
    sent: i32,
    current: i32,
    previous: i32,
    owns_no_more: impl FnOnce() -> bool,
) -> EpochCheck {
    if sent > current {
        EpochCheck::Fenced("greater")
    } else if sent == current {
        EpochCheck::Current
    } else if sent == previous && owns_no_more() {
        EpochCheck::Previous
    } else {
        EpochCheck::Fenced("smaller")
    }
}

/// The value of a record. All texts and blobs were checked against limits when they came in.
pub(crate) fn encoded(value: Result<Bytes, CodecError>) -> Bytes {
    value.expect("every text and blob was bounded when it came in")
}

/// The reason why a request of a member was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The error.
    pub error: GroupError,
    /// A message; `None` for that of the error.
    pub message: Option<String>,
}

impl Refused {
    pub(crate) fn new(error: GroupError, message: impl Into<String>) -> Self {
        Self {
            error,
            message: Some(message.into()),
        }
    }
}

impl From<GroupError> for Refused {
    fn from(error: GroupError) -> Self {
        Self {
            error,
            message: None,
        }
    }
}
