//! The settings of automatic dead-letter topics.

use dlog_broker_cluster::plan::NewTopic;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::topic::{TAKES_DEAD_LETTERS, TopicValues};
use dlog_security::dead_letter_topics::{Source, source_of};

/// The largest batch that a redrive reads. A copy can exceed the limit of its source topic, because it is not compressed.
const MAX_MESSAGE_BYTES: &str = "33554432";

/// The defaults of a new topic, if it has the name of an automatic dead-letter topic. They also apply when a client creates the topic,
/// for example by reading it before the first record has failed.
pub(crate) fn template(image: &MetadataImage, name: &str) -> Option<NewTopic> {
    let source = match source_of(name)? {
        Source::Named(source) => image.topic(source),
        Source::Unnamed => None,
    };
    let mut configs = vec![
        (TAKES_DEAD_LETTERS.name, "true"),
        (TopicValues::cleanup_policy.name, "delete"),
        (TopicValues::max_message_bytes.name, MAX_MESSAGE_BYTES),
        (TopicValues::retention_bytes.name, "-1"),
        (TopicValues::retention_ms.name, "-1"),
    ];
    // Records that must not be uploaded are not uploaded as copies either.
    let uploads = TopicValues::dlog_remote_copy.name;
    configs.extend(source.and_then(|it| Some((uploads, it.configs.get(uploads)?.as_str()))));
    let configs = configs.into_iter();
    Some(NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    })
}
