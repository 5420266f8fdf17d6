//! The headers that share groups and frameworks add to a record whose processing has failed. Pure.

use dlog_storage::record::Header;

const QUEUE_PREFIX: &str = "__dlq.errors.";
const SPRING_RETRY_PREFIX: &str = "kafka_original-";

/// The header prefixes of share groups, Spring for Kafka (two), Spring Cloud Stream, Kafka Connect, Kafka Streams and Quarkus.
const PREFIXES: [&str; 7] = [
    QUEUE_PREFIX,
    SPRING_RETRY_PREFIX,
    "kafka_dlt-original-",
    "x-original-",
    "__connect.errors.",
    "__streams.errors.",
    "dead-letter-",
];

/// The prefixes of the headers that a redriven record loses. With Spring's retry state, it would count as exhausted or unreadable.
const FAILURE_PREFIXES: [&str; 6] = [
    QUEUE_PREFIX,
    SPRING_RETRY_PREFIX,
    "retry_topic-",
    "kafka_exception-",
    "kafka_key-exception-",
    "springDeserializerException",
];

/// Where a dead letter was consumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) topic: String,
    pub(crate) partition: Option<i32>,
    /// Set if a share group wrote the dead letter.
    pub(crate) queue: Option<QueueSource>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueSource {
    pub(crate) group: String,
    pub(crate) offset: Option<i64>,
    /// The id of the source topic. Kafka and releases before 0.5.0 write neither this nor the timestamp.
    pub(crate) topic_id: Option<String>,
    /// The timestamp of the original record.
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether the record's delay header was the cause.
    pub(crate) has_invalid_delay: bool,
}

impl Source {
    /// A record can also carry the headers of earlier failures, so the last ones count. The exception is a chain of Spring's retry
    /// topics, which begins at its first topic.
    pub(crate) fn of(headers: &[Header]) -> Option<Self> {
        let prefix = headers.iter().rev().find_map(|header| {
            let prefix = header.key.strip_suffix(b"topic")?;
            PREFIXES.into_iter().find(|it| it.as_bytes() == prefix)
        })?;
        let bytes = |name: &str| {
            let key = format!("{prefix}{name}");
            let mut named = headers.iter().filter(|it| it.key == key.as_bytes());
            let header = if prefix == SPRING_RETRY_PREFIX {
                named.next()
            } else {
                named.next_back()
            };
            header?.value.as_deref()
        };
        let text = |name: &str| str::from_utf8(bytes(name)?).ok();
        let topic = text("topic").filter(|it| is_topic_name(it))?;
        let queue = (prefix == QUEUE_PREFIX).then(|| QueueSource {
            group: text("group").unwrap_or_default().to_owned(),
            offset: text("offset").and_then(|it| it.parse().ok().filter(|offset| *offset >= 0)),
            topic_id: text("topic.id").map(str::to_owned),
            timestamp_ms: text("timestamp").and_then(|it| it.parse().ok()),
            has_invalid_delay: text("message").is_some_and(|it| it.contains("delay header")),
        });
        Some(Self {
            topic: topic.to_owned(),
            partition: bytes("partition").and_then(parse_partition),
            queue,
        })
    }
}

/// Whether a share group has added this header to a dead letter.
pub(crate) fn is_queue_header(name: &[u8]) -> bool {
    name.starts_with(QUEUE_PREFIX.as_bytes())
}

fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=249).contains(&name.len()) && name.bytes().all(is_legal) && !matches!(name, "." | "..")
}

/// Spring writes a big-endian integer, and the others write digits.
fn parse_partition(bytes: &[u8]) -> Option<i32> {
    match *bytes {
        [0, high, middle, low] => Some(i32::from_be_bytes([0, high, middle, low])),
        _ => str::from_utf8(bytes)
            .ok()?
            .parse()
            .ok()
            .filter(|it| *it >= 0),
    }
}

/// Whether a redriven record loses this header.
pub(crate) fn is_failure_header(name: &[u8]) -> bool {
    let mut prefixes = FAILURE_PREFIXES.iter();
    name == b"kafka_deliveryAttempt" || prefixes.any(|it| name.starts_with(it.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source_in(line: &str) -> Option<Source> {
        let header = |pair: &str| {
            let (key, value) = pair.split_once('=').unwrap();
            Header {
                key: key.to_owned().into(),
                value: Some(value.to_owned().into()),
            }
        };
        Source::of(&Vec::from_iter(line.split(' ').map(header)))
    }

    #[test]
    fn each_framework_has_its_source() {
        #[rustfmt::skip]
        let cases = [
            ("kafka_dlt-original-topic=a kafka_dlt-original-partition=\0\0\x01\x02", Some(("a", Some(258)))),
            ("__connect.errors.topic=a __connect.errors.partition=1234", Some(("a", Some(1234)))),
            ("kafka_original-topic=a kafka_original-topic=a-retry-0", Some(("a", None))),
            ("kafka_dlt-original-topic=a kafka_dlt-original-topic=b", Some(("b", None))),
            ("dead-letter-topic=a dead-letter-partition=1 __streams.errors.topic=b", Some(("b", None))),
            ("x-original-topic=a x-original-partition=\x7f\x7f\x7f\x7f", Some(("a", None))),
            ("__dlq.errors.topic=a __dlq.errors.partition=-1", Some(("a", None))),
            ("__dlq.errors.topic=a/b", None),
            ("kafka_original-topic=..", None),
            ("topic=a", None),
        ];
        for (line, expected) in cases {
            let source = source_in(line);
            let found = source.as_ref().map(|it| (&*it.topic, it.partition));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn a_share_group_adds_its_name_and_the_offset() {
        let queue = |offset: &str| {
            let line =
                format!("__dlq.errors.topic=a __dlq.errors.group=g __dlq.errors.offset={offset}");
            let queue = source_in(&line).unwrap().queue.unwrap();
            (queue.group, queue.offset)
        };
        let large = 9_007_199_254_740_993;
        assert_eq!(queue(&large.to_string()), ("g".to_owned(), Some(large)));
        assert_eq!(queue("../1").1, None);
        assert_eq!(queue("-1").1, None);
    }
}
