//! The restrictions on topics that belong to a mirror.

use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::Mirrored;
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::TopicError;

/// The settings that a mirrored topic takes from its source. The first three decide which records are deleted.
pub const MIRRORED_SETTINGS: [&str; 14] = [
    "cleanup.policy",
    "retention.bytes",
    "retention.ms",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "segment.bytes",
    "segment.ms",
];

/// Refuses a change of a topic that belongs to a mirror.
pub fn check_not_mirrored(image: &MetadataImage, topic: Uuid) -> Result<(), TopicError> {
    let Some(Mirrored { mirror, .. }) = image.mirrored(topic) else {
        return Ok(());
    };
    Err(refusal(format!(
        "the topic belongs to the mirror {mirror}: make the change at its source, or run `dlog mirror cutover {mirror}`"
    )))
}

pub fn refusal(message: impl Into<String>) -> TopicError {
    TopicError::new(ResponseError::PolicyViolation, message)
}
