//! The steps that OffsetCommit and TxnOffsetCommit share: resolving topic ids, refusing partitions that are forbidden or unknown,
//! writing the audit log, and building the response.

use std::collections::HashMap;

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_groups::{CommitPartition, CommitTopic, GroupError, TopicResult};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use uuid::Uuid;

use crate::message_parts::text;
use crate::permission::open_partitions;

/// A topic of either request. Their generated types have the same fields.
pub(crate) trait RequestTopic {
    type Response;

    fn name(&self) -> &str;

    fn set_name(&mut self, name: &str);

    fn offsets(&self) -> impl Iterator<Item = CommitPartition> + Clone;

    /// The topic of the response. `code_of` returns the error code for a partition index.
    fn response(&self, code_of: impl Fn(i32) -> i16) -> Self::Response;
}

macro_rules! request_topic {
    ($topic:ty, $response:ty, $response_partition:ty) => {
        impl RequestTopic for $topic {
            type Response = $response;

            fn name(&self) -> &str {
                &self.name
            }

            fn set_name(&mut self, name: &str) {
                self.name = TopicName(text(name));
            }

            fn offsets(&self) -> impl Iterator<Item = CommitPartition> + Clone {
                self.partitions.iter().map(|it| CommitPartition {
                    partition: it.partition_index,
                    offset: it.committed_offset,
                    leader_epoch: it.committed_leader_epoch,
                    metadata: it
                        .committed_metadata
                        .as_deref()
                        .unwrap_or_default()
                        .to_owned(),
                })
            }

            fn response(&self, code_of: impl Fn(i32) -> i16) -> $response {
                let partitions = self.partitions.iter().map(|it| {
                    <$response_partition>::default()
                        .with_partition_index(it.partition_index)
                        .with_error_code(code_of(it.partition_index))
                });
                <$response>::default()
                    .with_name(self.name.clone())
                    .with_partitions(partitions.collect())
            }
        }
    };
}

request_topic!(
    OffsetCommitRequestTopic,
    OffsetCommitResponseTopic,
    OffsetCommitResponsePartition
);
request_topic!(
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponseTopic,
    TxnOffsetCommitResponsePartition
);

/// The topics of a response that gives all partitions the same error.
pub(crate) fn refuse_all<T: RequestTopic>(topics: &[T], code: i16) -> Vec<T::Response> {
    topics
        .iter()
        .map(|topic| topic.response(|_| code))
        .collect()
}

/// A caller that may commit offsets for a group.
pub(crate) struct Committer<'a> {
    pub(crate) ctx: &'a Context,
    pub(crate) rights: &'a Rights<'a>,
    pub(crate) group_id: &'a str,
    /// Negative if the caller is not a member of the group. Such commits go to the audit log.
    pub(crate) generation_id: i32,
}

impl Committer<'_> {
    /// Passes the valid offsets to `store`, and returns the topics of the response in the order of the request. If the request
    /// names topics by id, `ids` has one for each topic. An error of `store` applies to all offsets that it was given.
    pub(crate) async fn commit<T, F>(
        &self,
        mut topics: Vec<T>,
        ids: Option<&[Uuid]>,
        store: impl FnOnce(Vec<CommitTopic>) -> F,
    ) -> Vec<T::Response>
    where
        T: RequestTopic,
        F: Future<Output = Result<Vec<TopicResult>, i16>>,
    {
        let image = self.rights.image();
        for (topic, id) in topics.iter_mut().zip(ids.unwrap_or_default()) {
            if let Some(found) = image.topic_by_id(*id) {
                topic.set_name(&found.name);
            }
        }
        let is_named = |at: usize| {
            ids.is_none_or(|ids| {
                ids.get(at)
                    .is_some_and(|id| image.topic_by_id(*id).is_some())
            })
        };
        let named = || {
            (0..topics.len())
                .filter(|at| is_named(*at))
                .map(|at| &topics[at])
        };
        let mut codes = Codes::default();
        let valid =
            named().map(|topic| codes.known_partitions(self.rights, topic.name(), topic.offsets()));
        let storing = store(valid.collect());
        codes.take_in(storing.await);
        if self.generation_id < 0 {
            let codes = &codes;
            let offsets = named().flat_map(|topic| {
                let name = topic.name();
                topic
                    .offsets()
                    .map(move |it| (name, it.partition, it.offset, codes.of(name, it.partition)))
            });
            self.ctx.audit_commit(self.group_id, offsets);
        }
        let responses = topics.iter().enumerate().map(|(at, topic)| {
            if is_named(at) {
                topic.response(|index| codes.of(topic.name(), index))
            } else {
                topic.response(|_| ResponseError::UnknownTopicId.code())
            }
        });
        responses.collect()
    }
}

/// Error codes by topic and partition.
#[derive(Default)]
struct Codes {
    known: HashMap<(String, i32), i16>,
    /// The code of every partition that is not in `known`.
    otherwise: i16,
}

impl Codes {
    /// Selects the partitions that exist, if the caller may read the topic. Remembers an error for the others.
    fn known_partitions(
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
    fn take_in(&mut self, committed: Result<Vec<TopicResult>, i16>) {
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
    fn of(&self, topic: &str, partition: i32) -> i16 {
        let key = (topic.to_owned(), partition);
        self.known.get(&key).copied().unwrap_or(self.otherwise)
    }
}
