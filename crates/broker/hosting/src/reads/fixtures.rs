//! Requests and results for the tests of sessions.

use dlog_storage::ReadLimit;
use kafka_protocol::ResponseError;

use super::read::{FetchedPartition, Target};
use super::wanted::{TopicKey, Wanted};

/// A request for a partition from offset 5.
pub(super) fn wanted(index: i32) -> Wanted {
    Wanted {
        topic: TopicKey::Id(uuid::Uuid::from_u128(1)),
        index,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        offset: 5,
        max_bytes: 100,
        slot: None,
    }
}

/// A result without records.
pub(super) fn looked(
    index: i32,
    high_watermark: i64,
    error: Option<ResponseError>,
) -> FetchedPartition {
    let target = Target::refused(&wanted(index), ResponseError::UnknownTopicId);
    let mut looked = target.look(None, 0, false, ReadLimit::Acknowledged);
    (looked.high_watermark, looked.error) = (high_watermark, error);
    looked
}
