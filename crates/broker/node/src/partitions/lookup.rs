//! The names that requests give topics.

use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataImage, TopicImage};
use uuid::Uuid;

/// How a request names a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRef<'a> {
    /// By its name.
    Name(&'a str),
    /// By its id.
    Id(Uuid),
}

/// The topic and the state of a partition in the metadata.
pub fn state_in(
    image: &MetadataImage,
    (id, index): (Uuid, i32),
) -> Option<(&TopicImage, &PartitionState)> {
    let topic = image.topic_by_id(id)?;
    Some((topic, topic.partition(index)?))
}
