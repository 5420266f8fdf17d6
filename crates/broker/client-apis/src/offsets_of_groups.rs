//! Common parts of OffsetCommit, TxnOffsetCommit and OffsetDelete: looking up topics by id, refusing partitions that
//! are forbidden or do not exist, and finding the error code for each partition.

use std::collections::HashMap;

use dlog_broker_context::access::Rights;
use dlog_groups::{CommitPartition, CommitTopic, GroupError, TopicResult};
use dlog_metadata::MetadataImage;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use uuid::Uuid;

/// The number of partitions of a topic whose offsets the caller may change, and the error for all others.
pub fn open_partitions(rights: &Rights<'_>, topic: &str) -> (usize, ResponseError) {
    if !rights.may(Operation::Read, Resource::topic(topic)) {
        return (0, ResponseError::TopicAuthorizationFailed);
    }
    let known = rights.image().topic(topic);
    let count = known.map_or(0, |known| known.partitions.len());
    (count, ResponseError::UnknownTopicOrPartition)
}

/// Error codes by topic and partition.
#[derive(Default)]
pub(super) struct Codes {
    known: HashMap<(String, i32), i16>,
    /// The code of every partition that is not in `known`.
    otherwise: i16,
}

impl Codes {
    /// Selects the partitions that exist, if the caller may read the topic. Remembers an error for the others.
    pub(super) fn known_partitions(
        &mut self,
        rights: &Rights<'_>,
        topic: &str,
        asked: impl Iterator<Item = CommitPartition>,
    ) -> CommitTopic {
        let (count, refusal) = open_partitions(rights, topic);
        let mut partitions = Vec::new();
        for partition in asked {
            if usize::try_from(partition.partition).is_ok_and(|index| index < count) {
                partitions.push(partition);
            } else {
                self.known
                    .insert((topic.to_owned(), partition.partition), refusal.code());
            }
        }
        CommitTopic {
            topic: topic.to_owned(),
            topic_id: Uuid::nil(),
            partitions,
        }
    }

    /// Remembers the group's results for the partitions that exist. An error applies to all of them.
    pub(super) fn take_in(&mut self, committed: Result<Vec<TopicResult>, i16>) {
        match committed {
            Ok(results) => {
                for topic in results {
                    for (partition, error) in topic.partitions {
                        self.known.insert(
                            (topic.topic.clone(), partition),
                            error.map_or(0, GroupError::code),
                        );
                    }
                }
                self.otherwise = GroupError::UnknownServerError.code();
            }
            Err(code) => self.otherwise = code,
        }
    }

    /// The code of one partition.
    pub(super) fn of(&self, topic: &str, partition: i32) -> i16 {
        let key = (topic.to_owned(), partition);
        self.known.get(&key).copied().unwrap_or(self.otherwise)
    }
}

/// Topics of a request that names them by id: those that exist, with their names, and one place in the answer
/// for each topic of the request.
pub(super) struct TopicsById<T, A> {
    pub(super) known: Vec<T>,
    slots: Vec<Option<A>>,
}

impl<T, A> TopicsById<T, A> {
    /// Looks up the name of each topic. `unknown` makes the answer for one that does not exist.
    pub(super) fn new(
        image: &MetadataImage,
        topics: impl IntoIterator<Item = T>,
        ids: &[Uuid],
        rename: impl Fn(&mut T, &str),
        unknown: impl Fn(&T) -> A,
    ) -> Self {
        let mut named = Self {
            known: Vec::with_capacity(ids.len()),
            slots: Vec::with_capacity(ids.len()),
        };
        for (mut topic, id) in topics.into_iter().zip(ids) {
            if let Some(found) = image.topic_by_id(*id) {
                rename(&mut topic, &found.name);
                named.known.push(topic);
                named.slots.push(None);
            } else {
                named.slots.push(Some(unknown(&topic)));
            }
        }
        named
    }

    /// All answers in the order of the request, given those for [`Self::known`].
    pub(super) fn answers(self, known: Vec<A>) -> Vec<A> {
        let mut answered = known.into_iter();
        let slots = self.slots.into_iter();
        slots
            .filter_map(|slot| slot.or_else(|| answered.next()))
            .collect()
    }
}
