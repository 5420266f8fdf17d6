//! The content of a dead letter. Pure.
//!
//! A dead letter gets a new timestamp, and goes to the partition of its record modulo the partition count. If the record was
//! itself a dead letter, the header `__dlq.errors.path` lists the topics that it has passed through.
//!
//! The headers `__dlq.errors.topic.id` and `__dlq.errors.timestamp` let a redrive verify that the offset still contains the record.

use bytes::Bytes;
use dlog_broker_cluster::plan::check_name;
use dlog_share::Cause;
use dlog_storage::record::{BatchBuilder, Header, Record, RecordError};
use uuid::Uuid;

/// The beginning of the headers that describe the failure.
const PREFIX: &str = "__dlq.errors.";

/// The header with the topic of the record.
const TOPIC: &str = "__dlq.errors.topic";

/// In a letter about a letter: the topics that the record has passed before, with commas between them.
const PATH: &str = "__dlq.errors.path";

/// The most topics in a path. It ends each longer cycle, too.
const MAX_PATH_TOPICS: usize = 16;

/// The most bytes that a record, or one of its headers, takes besides its content.
const OVERHEAD_BYTES: usize = 32;

/// The record that a letter is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// `None` if the record cannot be read.
    pub(super) timestamp_ms: Option<i64>,
    pub(super) deliveries: u16,
    pub(super) cause: Cause,
    /// The text that the member sent with its rejection.
    pub(super) reason: Option<&'a str>,
}

/// A dead letter.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    headers: Vec<Header>,
    reason: Option<Header>,
    copy: Option<Record>,
}

impl Letter {
    /// A letter without a copy. `path` is the result of [`path_of`].
    pub(super) fn new(failure: Failure<'_>, path: &[String]) -> Self {
        let header = |name: &str, value: String| Header {
            key: format!("{PREFIX}{name}").into(),
            value: Some(value.into()),
        };
        let mut headers = vec![
            header("topic", failure.topic.to_owned()),
            header("partition", failure.partition.to_string()),
            header("offset", failure.offset.to_string()),
            header("group", failure.group.to_owned()),
            header("delivery.count", failure.deliveries.to_string()),
            header("message", message(failure.cause).to_owned()),
            header("topic.id", failure.topic_id.to_string()),
        ];
        let timestamp = failure.timestamp_ms;
        headers.extend(timestamp.map(|ms| header("timestamp", ms.to_string())));
        if !path.is_empty() {
            headers.push(header("path", path.join(",")));
        }
        Self {
            headers,
            reason: failure.reason.map(|it| header("reason", it.to_owned())),
            copy: None,
        }
    }

    /// Adds the key, the value and the headers of the record, if the letter then has at most `max_bytes`.
    pub(super) fn copy(&mut self, mut record: Record, max_bytes: usize) {
        record
            .headers
            .retain(|it| !it.key.starts_with(PREFIX.as_bytes()));
        self.copy = Some(record);
        if self.size_bytes() > max_bytes {
            self.copy = None;
        }
    }

    pub(super) fn has_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// Removes the copy, or else the reason. Returns whether there was either.
    pub(super) fn shrink(&mut self) -> bool {
        self.copy.take().is_some() || self.reason.take().is_some()
    }

    fn all_headers(&self) -> impl Iterator<Item = &Header> {
        self.copy
            .iter()
            .flat_map(|it| &it.headers)
            .chain(&self.headers)
            .chain(&self.reason)
    }

    /// An upper limit of its size in a batch.
    pub(super) fn size_bytes(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self
            .all_headers()
            .map(|it| it.key.len() + len(&it.value) + 10);
        let content = self
            .copy
            .as_ref()
            .map_or(0, |it| len(&it.key) + len(&it.value));
        OVERHEAD_BYTES + content + headers.sum::<usize>()
    }

    pub(super) fn push_to(&self, batch: &mut BatchBuilder, now_ms: i64) -> Result<(), RecordError> {
        let key = self.copy.as_ref().and_then(|it| it.key.as_deref());
        let value = self.copy.as_ref().and_then(|it| it.value.as_deref());
        batch.push(
            now_ms,
            key,
            value,
            &Vec::from_iter(self.all_headers().cloned()),
        )
    }
}

/// The first two texts are those of Kafka, because programs compare them. The console finds the others by the words `delay header`.
fn message(cause: Cause) -> &'static str {
    match cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        Cause::InvalidDelay => "The delay header is not a time in decimal Unix milliseconds.",
        Cause::DistantDelay => "The delay header is later than dlog.share.delay.max.ms allows.",
    }
}

/// The topics that a dead letter has passed before its own, the first one first.
pub(super) fn path_of(letter: &Record) -> Vec<String> {
    let value = |name: &str| {
        let found = letter.headers.iter().rfind(|it| it.key == name.as_bytes());
        str::from_utf8(found?.value.as_deref()?).ok()
    };
    let topics = [PATH, TOPIC]
        .into_iter()
        .filter_map(value)
        .flat_map(|it| it.split(','));
    let topics = topics.filter(|topic| check_name(topic).is_ok());
    topics
        .take(MAX_PATH_TOPICS + 1)
        .map(str::to_owned)
        .collect()
}

/// Whether a letter with this path would go round in a cycle. The target then already has an earlier form of the record.
pub(super) fn is_cycle(path: &[String], target: &str) -> bool {
    path.len() > MAX_PATH_TOPICS || path.iter().any(|topic| topic == target)
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::Batch;

    use super::*;

    /// The letter that a group writes for a record of `topic`, as its readers get it.
    fn letter_about(record: Record, topic: &str, max_bytes: usize) -> Record {
        let failure = Failure {
            group: "g",
            topic,
            topic_id: Uuid::nil(),
            timestamp_ms: Some(record.timestamp_ms),
            partition: 0,
            offset: 7,
            deliveries: 1,
            cause: Cause::Rejected,
            reason: None,
        };
        let (mut letter, mut batch) =
            (Letter::new(failure, &path_of(&record)), BatchBuilder::new());
        letter.copy(record, max_bytes);
        letter.push_to(&mut batch, 5).unwrap();
        let batch = Batch::from_bytes(batch.build().unwrap()).unwrap();
        assert!(batch.record_bytes().len() <= letter.size_bytes());
        batch.records().unwrap().next().unwrap().unwrap()
    }

    #[test]
    fn letters_about_letters_do_not_grow_and_end_at_a_cycle() {
        let original = Record {
            offset: 7,
            timestamp_ms: 1,
            key: Some("k".into()),
            value: Some(vec![0; 500].into()),
            headers: vec![Header {
                key: "trace".into(),
                value: None,
            }],
        };
        let bare = letter_about(original.clone(), "jobs", 600);
        assert_eq!((bare.value, bare.headers.len()), (None, 8));
        let first = letter_about(original.clone(), "jobs", 1 << 20);
        assert_eq!((&first.value, first.headers.len()), (&original.value, 9));
        let second = letter_about(first, "dlq.a", 1 << 20);
        let third = letter_about(second, "dlq.b", 1 << 20);
        assert_eq!(third.headers.len(), 10);
        let path = path_of(&third);
        assert_eq!(path, ["jobs", "dlq.a", "dlq.b"]);
        assert!(is_cycle(&path, "dlq.a") && !is_cycle(&path, "dlq.d"));
    }
}
