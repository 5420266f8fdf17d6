//! Turns a dead letter into the record that goes back to its source topic.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use dlog_client::partitioner::Partitioner;
use dlog_client::{Client, ClientError};
use dlog_storage::record::{Record, condition};

use crate::claims::LetterId;
use crate::history;
use crate::reader::{Lookup, is_unknown_topic};
use crate::source::{QueueSource, Source, is_failure_header, is_queue_header};

/// A dead letter must not be able to write to these, even if the user who redrives it can.
const INTERNAL_TOPICS: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "_schemas",
];

/// How a redriven record gets its partition.
#[derive(Clone, Copy, Debug, Default)]
pub enum Placement {
    /// The partition that the record came from. If no header specifies it, the key decides, as with Java's client.
    #[default]
    Original,
    /// The key decides.
    Key(Partitioner),
    /// The partition number of the dead letter.
    SameNumber,
}

/// A record that is ready to be sent.
pub(crate) struct Job {
    pub(crate) letter: LetterId,
    pub(crate) record: Record,
    /// Whether the record was read from the source topic, because the dead letter contains no copy.
    pub(crate) is_original: bool,
    pub(crate) has_delay_removed: bool,
}

impl Job {
    pub(crate) fn bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.record.headers.iter();
        let headers = headers.map(|it| size_of_val(it) + it.key.len() + len(&it.value));
        len(&self.record.key) + len(&self.record.value) + headers.sum::<usize>()
    }
}

/// Why a job cannot be prepared.
pub(crate) enum JobError {
    /// The reason concerns only this dead letter, so the run continues.
    Unsendable(String),
    Client(ClientError),
}

impl From<ClientError> for JobError {
    fn from(error: ClientError) -> Self {
        let is_final = error.response_error().is_some() && !error.is_retriable();
        if is_final || matches!(error, ClientError::Record { .. }) {
            Self::Unsendable(error.to_string())
        } else {
            Self::Client(error)
        }
    }
}

/// Prepares jobs, and caches what it learns about their topics and groups.
pub(crate) struct JobBuilder {
    client: Client,
    originals: Lookup,
    trusts_offsets: bool,
    /// By topic. `None` if the topic does not exist.
    partition_counts: HashMap<String, Option<i32>>,
    /// By share group.
    delay_headers: HashMap<String, String>,
}

impl JobBuilder {
    pub(crate) fn new(client: Client, trusts_offsets: bool) -> Self {
        Self {
            client,
            trusts_offsets,
            originals: Lookup::committed(),
            partition_counts: HashMap::new(),
            delay_headers: HashMap::new(),
        }
    }

    pub(crate) async fn build(
        &mut self,
        letter: LetterId,
        mut record: Record,
        source: &Source,
    ) -> Result<Job, JobError> {
        let is_original = lacks_copy(&record, source);
        if is_original {
            record = self.original(source).await?;
        }
        let delay_header = match &source.queue {
            Some(queue) if queue.has_invalid_delay => Some(self.delay_header(&queue.group).await?),
            _ => None,
        };
        let is_delay = |name: &[u8]| {
            delay_header
                .as_ref()
                .is_some_and(|it| it.as_bytes() == name)
        };
        let headers = &mut record.headers;
        let has_delay_removed = headers.iter().any(|it| is_delay(&it.key));
        headers.retain(|it| !is_failure_header(&it.key) && !is_delay(&it.key));
        // The source topic would reject the offset that the original record expected.
        headers.retain(|it| it.key != condition::EXPECTED_OFFSET);
        Ok(Job {
            letter,
            record,
            is_original,
            has_delay_removed,
        })
    }

    /// The partition of the source topic that a job goes to.
    pub(crate) async fn partition(
        &mut self,
        job: &Job,
        source: &Source,
        placement: Placement,
    ) -> Result<i32, JobError> {
        let count = self.partition_count(&source.topic).await?;
        let LetterId(letter_partition, letter_offset, _) = job.letter;
        let by_key = |partitioner: Partitioner| match &job.record.key {
            Some(key) => partitioner.partition(key, count),
            None => i32::try_from(letter_offset % i64::from(count.max(1))).unwrap_or(0),
        };
        let partition = match (placement, source.partition) {
            (Placement::Original, Some(partition)) => partition,
            (Placement::Original, None) => by_key(Partitioner::Murmur2),
            (Placement::Key(partitioner), _) => by_key(partitioner),
            (Placement::SameNumber, _) => letter_partition,
        };
        if partition >= count {
            return Err(JobError::Unsendable(format!(
                "the topic {} has no partition {partition}; use a partitioner to choose one by the key",
                source.topic
            )));
        }
        Ok(partition)
    }

    async fn partition_count(&mut self, topic: &str) -> Result<i32, JobError> {
        if topic.ends_with(history::SUFFIX) || INTERNAL_TOPICS.contains(&topic) {
            return Err(JobError::Unsendable(format!(
                "{topic} is an internal topic"
            )));
        }
        if !self.partition_counts.contains_key(topic) {
            let count = match self.client.await_topic(topic, false, Duration::ZERO).await {
                Ok(info) => Some(i32::try_from(info.partitions.len()).unwrap_or(i32::MAX)),
                Err(error) if is_unknown_topic(&error) => None,
                Err(error) => return Err(error.into()),
            };
            self.partition_counts.insert(topic.to_owned(), count);
        }
        let count = self.partition_counts.get(topic).copied().flatten();
        count.ok_or_else(|| JobError::Unsendable(format!("the topic {topic} does not exist")))
    }

    async fn original(&mut self, source: &Source) -> Result<Record, JobError> {
        let topic = &source.topic;
        let no_copy = |reason: &str| {
            JobError::Unsendable(format!(
                "the dead letter contains no copy of the record, and {reason}"
            ))
        };
        let queue = source.queue.as_ref();
        let offset = queue.and_then(|it| it.offset);
        let (Some(queue), Some(partition), Some(offset)) = (queue, source.partition, offset) else {
            return Err(no_copy("its headers specify no partition and offset"));
        };
        let mut original = None;
        if partition < self.partition_count(topic).await? {
            let found = self
                .originals
                .record(&self.client, (topic, partition), offset);
            original = found.await?;
        }
        let Some(original) = original else {
            return Err(no_copy(&format!(
                "the original in {topic} was deleted or is not committed"
            )));
        };
        // Read after the record, in case the topic was recreated meanwhile.
        let topic_id = self.client.topic(topic).await?.id.to_string();
        if let Some(doubt) = doubt(queue, &topic_id, &original, self.trusts_offsets) {
            return Err(no_copy(&format!("{topic} {doubt}")));
        }
        if Source::of(&original.headers).is_some_and(|it| lacks_copy(&original, &it)) {
            return Err(no_copy(&format!(
                "the original is also a dead letter without a copy; redrive {topic} instead"
            )));
        }
        Ok(original)
    }

    async fn delay_header(&mut self, group: &str) -> Result<String, JobError> {
        if let Some(name) = self.delay_headers.get(group) {
            return Ok(name.clone());
        }
        let settings = self.client.group_settings(group).await?;
        let mut settings = settings.into_iter();
        let setting = settings.find(|it| it.name == "dlog.share.delay.header");
        let name = setting.and_then(|it| it.value).unwrap_or_default();
        self.delay_headers.insert(group.to_owned(), name.clone());
        Ok(name)
    }
}

/// Why the record that was `found` at the offset of a dead letter may not be its original. The text follows the topic name.
fn doubt(
    letter: &QueueSource,
    topic_id: &str,
    found: &Record,
    trusts_offsets: bool,
) -> Option<&'static str> {
    let has_other_time = letter
        .timestamp_ms
        .is_some_and(|ms| ms != found.timestamp_ms);
    match letter.topic_id.as_deref() {
        _ if has_other_time => Some("now contains a different record at its offset"),
        _ if trusts_offsets => None,
        Some(id) if id == topic_id => None,
        Some(_) => Some(
            "was recreated since; if it is a restored or mirrored copy, redrive with --trust-offsets",
        ),
        None => Some(
            "may have been recreated, because the dead letter has no topic id; if it was not, redrive with --trust-offsets",
        ),
    }
}

/// A share group writes only its own headers, unless it copies the record. Copied headers come first.
fn lacks_copy(letter: &Record, source: &Source) -> bool {
    let has_copied_headers = letter
        .headers
        .first()
        .is_some_and(|it| !is_queue_header(&it.key));
    source.queue.is_some() && letter.key.is_none() && letter.value.is_none() && !has_copied_headers
}
