//! The topics as the groups of a shard see them.

use std::sync::Arc;

use dlog_groups::{TopicCatalog, TopicInfo};
use dlog_metadata::MetadataImage;
use parking_lot::Mutex;
use uuid::Uuid;

/// A snapshot of the metadata, numbered within its shard.
#[derive(Debug)]
struct Topics {
    image: Arc<MetadataImage>,
    version: u64,
}

impl TopicCatalog for Topics {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<TopicInfo> {
        let topic = self.image.topic(name)?;
        Some(TopicInfo {
            id: topic.id,
            partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        })
    }

    fn name_of(&self, id: Uuid) -> Option<Arc<str>> {
        self.image.topic_by_id(id).map(|topic| topic.name.clone())
    }

    fn is_mirrored(&self, name: &str) -> bool {
        let topic = self.image.topic(name);
        topic.is_some_and(|it| self.image.mirrored(it.id).is_some())
    }

    fn each_name(&self, visit: &mut dyn FnMut(&str)) {
        self.image.topics().for_each(|topic| visit(&topic.name));
    }
}

/// The metadata that a shard has got last.
#[derive(Debug, Default)]
pub struct LastTopics {
    last: Mutex<(Option<Arc<MetadataImage>>, u64)>,
}

impl LastTopics {
    /// Passes the topics of the newest image to `show`, unless the shard has them already.
    ///
    /// *No other call returns before `show` has ended.* Its request would find no topics, or older ones, and a share group forgets
    /// its state for each topic that is missing.
    pub(super) fn show_newer(
        &self,
        newest: impl FnOnce() -> Arc<MetadataImage>,
        show: impl FnOnce(Arc<dyn TopicCatalog>),
    ) {
        let mut last = self.last.lock();
        let image = newest();
        if last
            .0
            .as_ref()
            .is_some_and(|seen| Arc::ptr_eq(seen, &image))
        {
            return;
        }
        *last = (Some(image.clone()), last.1 + 1);
        let version = last.1;
        show(Arc::new(Topics { image, version }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_requests_wait_until_the_shard_has_the_topics() {
        let (topics, image) = (LastTopics::default(), Arc::new(MetadataImage::default()));
        let mut waits = Vec::new();
        for _ in 0..2 {
            topics.show_newer(|| image.clone(), |_| waits.push(topics.last.is_locked()));
        }
        assert_eq!(waits, [true]);
    }
}
