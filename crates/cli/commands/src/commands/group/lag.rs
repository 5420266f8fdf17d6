//! The lag of a group, from its committed offsets and the logs of its topics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dlog_client::{Client, CommittedOffset, CommittedOffsets, GroupInfo, Position};
use kafka_protocol::ResponseError;

/// Records that a group has still to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    /// Sum over the partitions with a committed offset and a known end.
    pub(super) records: i64,
    /// Whether the sum leaves out no partition that may have records.
    pub(super) is_known: bool,
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let least = if self.is_known { "" } else { "at least " };
        write!(f, "{least}{}", self.records)
    }
}

/// The lag that the coordinator has measured. Kafka and older releases measure none, so it is the distance to the end there.
pub(super) fn lag_at(committed: &CommittedOffset, end: i64) -> i64 {
    committed.lag.unwrap_or((end - committed.offset).max(0))
}

/// The offsets of one topic's logs. A partition whose leader does not answer has none.
#[derive(Default)]
struct TopicLogs {
    /// Whether the partitions are unknown, because the request for them has failed.
    has_failed: bool,
    partitions: Vec<i32>,
    starts: BTreeMap<i32, i64>,
    ends: BTreeMap<i32, i64>,
}

impl TopicLogs {
    /// A deleted topic has no partitions. Its committed offsets may still exist.
    async fn read(client: &Client, topic: &str) -> Self {
        let found = client.refresh(topic, false).await;
        let partitions = match found.and_then(|found| found.choose(&[])) {
            Ok(partitions) => partitions,
            Err(error) => {
                let deleted = Some(ResponseError::UnknownTopicOrPartition);
                return Self {
                    has_failed: error.response_error() != deleted,
                    ..Self::default()
                };
            }
        };
        let offsets = async |of: &[i32], at| client.known_offsets(topic, of, at, false).await.0;
        let ends = offsets(&partitions, Position::End).await;
        let answered = Vec::from_iter(ends.keys().copied());
        Self {
            has_failed: false,
            starts: offsets(&answered, Position::Beginning).await,
            partitions,
            ends,
        }
    }
}

/// The logs of topics. Each topic is requested once, however many groups read it.
#[derive(Default)]
pub(super) struct Logs(BTreeMap<String, TopicLogs>);

impl Logs {
    /// The lag of a group in the topics for which it has offsets, and in those that its members read.
    pub(super) async fn lag(
        &mut self,
        client: &Client,
        group: Option<&GroupInfo>,
        committed: &CommittedOffsets,
    ) -> Lag {
        let members = group.iter().flat_map(|group| &group.members);
        let read = members.flat_map(|member| &member.assigned);
        let read = read
            .filter(|(_, of)| !of.is_empty())
            .map(|(topic, _)| topic);
        let topics: BTreeSet<_> = read.chain(committed.keys().map(|key| &key.0)).collect();
        let (mut records, mut is_known) = (0, true);
        for topic in topics {
            if !self.0.contains_key(topic) {
                let logs = TopicLogs::read(client, topic).await;
                self.0.insert(topic.to_owned(), logs);
            }
            let logs = &self.0[topic];
            is_known &= !logs.has_failed;
            for partition in &logs.partitions {
                let offset = committed.get(&(topic.to_owned(), *partition));
                match (offset, logs.ends.get(partition)) {
                    (Some(offset), Some(end)) => records += lag_at(offset, *end),
                    (None, Some(end)) => is_known &= logs.starts.get(partition) == Some(end),
                    (_, None) => is_known = false,
                }
            }
        }
        Lag { records, is_known }
    }

    /// The end offset of a partition, after [`Logs::lag`] has requested its topic.
    pub(super) fn end(&self, topic: &str, partition: i32) -> Option<i64> {
        self.0.get(topic)?.ends.get(&partition).copied()
    }
}
