//! Topics whose names differ only in case, on a disk that ignores case. Such topics are called twins here.
//!
//! *Twins never share a folder.* The node refuses to create a twin. Twins can still arrive from another node, a mirror or a
//! backup. One of them then gets the folder, and the partition of the other one is offline.

use std::sync::Arc;

use dlog_metadata::{MetadataImage, TopicImage, before_raft};
use uuid::Uuid;

use super::directories::folder_name;

const WAY_OUT: &str = "the disk of this node ignores case. Choose another name, or a data directory on a case-sensitive volume";

/// Whether two names are different, but only in case.
pub(crate) fn are_twins(one: &str, other: &str) -> bool {
    one != other && one.eq_ignore_ascii_case(other)
}

/// The twins of a topic with this name.
pub(crate) fn twins<'a>(
    image: &'a MetadataImage,
    name: &'a str,
) -> impl Iterator<Item = &'a Arc<TopicImage>> {
    image.topics().filter(|topic| are_twins(&topic.name, name))
}

/// Checks that the folders of a new topic have names of their own.
pub fn check_new_name(image: &MetadataImage, name: &str) -> Result<(), String> {
    let reason = match twins(image, name).next() {
        Some(twin) => format!("collides with existing topic: {}", twin.name),
        None if are_twins(&folder_name(name, 0), before_raft::FOLDER) => {
            format!("collides with the directory {}", before_raft::FOLDER)
        }
        None => return Ok(()),
    };
    Err(format!("Topic '{name}' {reason}; {WAY_OUT}."))
}

/// Whether `topic` gets a folder that names no living owner, and its `twin` does not. `was_flushed` says whether a topic has
/// flushed records in this partition.
///
/// Threads open the partitions of twins side by side. So the names decide, and not the order of the threads.
pub(crate) fn gets_new_folder(
    topic: &TopicImage,
    twin: &TopicImage,
    was_flushed: impl Fn(Uuid) -> bool,
) -> bool {
    was_flushed(topic.id) || (!was_flushed(twin.id) && topic.name < twin.name)
}

/// The reason why the partition of a twin is offline.
pub(crate) fn offline_reason(twin: &TopicImage) -> String {
    let twin = &twin.name;
    format!("its directory belongs to the topic {twin}, because {WAY_OUT}")
}
