//! Committed offsets of one group, and the names they share.
//!
//! A coordinator may have millions of offsets. To save memory, rare fields (metadata, expiry time, topic
//! id) are in a box that most offsets do not have, and topic names are shared.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::codec::{OffsetCommitValue, Origin};
use crate::error::CodecError;

/// An offset as it is kept in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedOffset {
    pub(crate) offset: i64,
    pub(crate) commit_timestamp_ms: i64,
    optional: Option<Box<OptionalFields>>,
    pub(crate) leader_epoch: i32,
    pub(crate) origin: Origin,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct OptionalFields {
    metadata: Box<str>,
    expire_timestamp_ms: i64,
    topic_id: Uuid,
}

impl CommittedOffset {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        OffsetCommitValue::decode_with_origin(bytes)
            .map(|(value, origin)| Self::new(&value, origin))
    }

    pub(crate) fn new(value: &OffsetCommitValue<'_>, origin: Origin) -> Self {
        let plain =
            value.metadata.is_empty() && value.expire_timestamp_ms == -1 && value.topic_id.is_nil();
        let optional = (!plain).then(|| {
            Box::new(OptionalFields {
                metadata: value.metadata.into(),
                expire_timestamp_ms: value.expire_timestamp_ms,
                topic_id: value.topic_id,
            })
        });
        Self {
            offset: value.offset,
            commit_timestamp_ms: value.commit_timestamp_ms,
            optional,
            leader_epoch: value.leader_epoch,
            origin,
        }
    }

    pub(crate) fn metadata(&self) -> &str {
        self.optional
            .as_ref()
            .map_or("", |optional| &optional.metadata)
    }

    /// Expiry time that the commit itself had, if any.
    pub(crate) fn expire_timestamp_ms(&self) -> Option<i64> {
        self.optional
            .as_ref()
            .map(|optional| optional.expire_timestamp_ms)
            .filter(|&at| at != -1)
    }
}

/// The offsets of one group.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Offsets {
    topics: BTreeMap<Arc<str>, BTreeMap<i32, CommittedOffset>>,
}

impl Offsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.topics.get(topic)?.get(&partition)
    }

    pub(crate) fn partitions_of(&self, topic: &str) -> impl Iterator<Item = i32> {
        self.topics
            .get(topic)
            .into_iter()
            .flat_map(|of| of.keys().copied())
    }

    pub(crate) fn topics(
        &self,
    ) -> impl Iterator<Item = (&Arc<str>, &BTreeMap<i32, CommittedOffset>)> {
        self.topics.iter()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, i32, &CommittedOffset)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(&partition, offset)| (topic, partition, offset))
        })
    }

    pub(crate) fn set(
        &mut self,
        names: &mut TopicNames,
        topic: &str,
        partition: i32,
        offset: CommittedOffset,
    ) {
        // Look it up first, so that the shared name is only needed for a topic that is new to the group.
        if let Some(partitions) = self.topics.get_mut(topic) {
            partitions.insert(partition, offset);
        } else {
            let mut partitions = BTreeMap::new();
            partitions.insert(partition, offset);
            self.topics.insert(names.intern(topic), partitions);
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.topics.remove(topic);
            }
        }
    }
}

/// One copy of each topic name.
#[derive(Debug, Default)]
pub(crate) struct TopicNames {
    known: HashSet<Arc<str>>,
}

impl TopicNames {
    pub(crate) fn intern(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.known.get(name) {
            return known.clone();
        }
        let name: Arc<str> = name.into();
        self.known.insert(name.clone());
        name
    }

    /// The names for which `exists` is false, in their order.
    pub(crate) fn all_but(&self, exists: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let missing = self.known.iter().filter(|name| !exists(name));
        let mut missing: Vec<_> = missing.cloned().collect();
        missing.sort_unstable();
        missing
    }

    /// Forgets the names that nothing uses any more.
    pub(crate) fn forget_unused(&mut self) {
        self.known.retain(|name| Arc::strong_count(name) > 1);
    }
}
