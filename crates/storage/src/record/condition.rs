//! The header with which a producer names the offset that its batch must get.

use bytes::Bytes;

use super::{Header, RecordError, RecordReader};

/// Name of the header. Its value is `TOPIC:OFFSET`, or only the offset, in decimal.
pub const EXPECTED_OFFSET: &str = "dlog-expected-offset";

/// The end of the message with which a topic without conditions rejects a header that names it.
pub const NOT_ENABLED: &str = "but the topic has no dlog.append.condition";

/// The end of the message with which releases up to 0.4.0 reject the form `TOPIC:OFFSET`.
pub const ONLY_BARE_FORM: &str = "must be a decimal number as text, such as 42";

/// Limit of a batch with the header, before compression. Its records are loaded whole to find the header's value.
const MAX_BATCH_BYTES: usize = 64 << 20;

/// The header for the first record of a batch.
pub fn header(topic: &str, expected: i64) -> Header {
    with_value(format!("{topic}:{expected}"))
}

/// The header without a topic, which a topic without conditions ignores.
pub fn bare_header(expected: i64) -> Header {
    with_value(expected.to_string())
}

fn with_value(value: String) -> Header {
    Header {
        key: Bytes::from_static(EXPECTED_OFFSET.as_bytes()),
        value: Some(value.into()),
    }
}

/// The offset that a batch expects in `topic`, if its first record has the header. This reads all records.
///
/// Stream processors forward headers, so headers that name another topic are ignored. Unless the topic `has_conditions`, so are those
/// that name none.
///
/// # Errors
/// [`RecordError::NotAllowed`] for a header that is malformed, repeated, on a later record, or names a topic without conditions, and
/// if the reader has already read more than 64 MiB; all errors of [`RecordReader`].
pub fn expected_offset(
    reader: &mut RecordReader<'_>,
    topic: &str,
    has_conditions: bool,
) -> Result<Option<i64>, RecordError> {
    let reject = |why: &str| RecordError::NotAllowed(format!("the header {EXPECTED_OFFSET} {why}"));
    if reader.bytes_read() > MAX_BATCH_BYTES {
        return Err(reject(
            "is in a batch of more than 64 MiB before compression",
        ));
    }
    let mut expected = None;
    reader.rewind();
    for index in 0.. {
        let Some(record) = reader.next_record()? else {
            break;
        };
        let headers = record.headers();
        for (_, value) in headers.filter(|(name, _)| *name == EXPECTED_OFFSET.as_bytes()) {
            let (named, offset) = split(value.unwrap_or_default());
            if !named.map_or(has_conditions, |name| name == topic.as_bytes()) {
                continue;
            }
            if !has_conditions {
                return Err(reject(&format!("names {topic}, {NOT_ENABLED}")));
            }
            if index > 0 {
                return Err(reject(&format!(
                    "is on record {index}, and only the first may have it: wait for the response to one change before you send the next"
                )));
            }
            let offset = decimal(offset).ok_or_else(|| {
                reject(&format!(
                    "must be the topic and a decimal number as text, such as {topic}:42"
                ))
            })?;
            if expected.replace(offset).is_some() {
                return Err(reject("appears twice"));
            }
        }
    }
    Ok(expected)
}

/// Splits a value into its topic and its offset. Topic names contain no colon, and are not empty.
fn split(value: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let value = value.trim_ascii();
    match value.iter().position(|byte| *byte == b':') {
        Some(at @ 1..) => (Some(value[..at].trim_ascii()), &value[at + 1..]),
        _ => (None, value),
    }
}

fn decimal(text: &[u8]) -> Option<i64> {
    let number: i64 = str::from_utf8(text).ok()?.trim().parse().ok()?;
    (number >= 0).then_some(number)
}

/// The end of the log in the message of a [`RecordError::UnexpectedOffset`]. Kafka's protocol has no field for it.
pub fn log_end_in(message: &str) -> Option<i64> {
    let (_, log_end) = message.rsplit_once(", but the log ends at ")?;
    log_end.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Batch, BatchBuilder, Compression};

    fn header(expected: i64) -> Header {
        super::header("t", expected)
    }

    fn of(records: &[&[Header]], codec: Compression) -> Result<Option<i64>, String> {
        in_topic(records, codec, true)
    }

    fn in_topic(
        records: &[&[Header]],
        codec: Compression,
        has_conditions: bool,
    ) -> Result<Option<i64>, String> {
        let mut builder = BatchBuilder::new().compression(codec, None);
        for headers in records {
            builder.push(0, None, Some(b"x"), headers).unwrap();
        }
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        expected_offset(&mut batch.reader(1 << 20).unwrap(), "t", has_conditions)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_huge_record_with_the_header_is_not_loaded() {
        let mut builder = BatchBuilder::new().compression(Compression::Snappy, None);
        let value = vec![0; MAX_BATCH_BYTES];
        builder.push(0, None, Some(&value), &[header(1)]).unwrap();
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        let mut reader = batch.reader(2 * MAX_BATCH_BYTES).unwrap();
        while reader.next_summary().unwrap().is_some() {}
        let error = expected_offset(&mut reader, "other", false).unwrap_err();
        assert!(error.to_string().contains("more than 64 MiB"), "{error}");
    }

    #[test]
    fn only_the_first_record_may_have_the_header_once() {
        for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
            assert_eq!(of(&[&[], &[]], codec), Ok(None));
            assert_eq!(of(&[&[header(7)], &[]], codec), Ok(Some(7)));
            let later = of(&[&[header(7)], &[header(8)]], codec).unwrap_err();
            assert!(later.contains("is on record 1"), "{later}");
            let twice = of(&[&[header(7), header(7)]], codec).unwrap_err();
            assert!(twice.contains("twice"), "{twice}");
        }
    }

    #[test]
    fn the_value_is_a_decimal_number() {
        let with = |value: Option<&'static [u8]>| {
            let value = value.map(Bytes::from_static);
            of(&[&[Header { value, ..header(0) }]], Compression::None)
        };
        assert_eq!(with(Some(b" 007\n")), Ok(Some(7)));
        assert_eq!(with(Some(b"9223372036854775807")), Ok(Some(i64::MAX)));
        let binary: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 7];
        for wrong in [binary, b"", b"-1", b"1.0", b"\xff", b"9223372036854775808"] {
            assert!(with(Some(wrong)).unwrap_err().contains("decimal"));
        }
        assert!(with(None).is_err());
        assert_eq!(with(Some(b" t : 7\n")), Ok(Some(7)));
        for wrong in [&b"t:"[..], b"t:-1", b"t:t:7", b":7"] {
            assert!(!with(Some(wrong)).unwrap_err().ends_with(ONLY_BARE_FORM));
        }
    }

    #[test]
    fn only_the_named_topic_checks_or_rejects_the_header() {
        let (other, bare) = (|| super::header("tt", 1), || bare_header(2));
        let on = |records: &[&[Header]]| in_topic(records, Compression::None, true);
        let off = |records: &[&[Header]]| in_topic(records, Compression::None, false);
        assert_eq!(on(&[&[other(), header(7)], &[other()]]), Ok(Some(7)));
        assert_eq!(on(&[&[other()]]), Ok(None));
        assert_eq!(on(&[&[bare(), other()]]), Ok(Some(2)));
        assert!(on(&[&[bare(), header(2)]]).unwrap_err().contains("twice"));
        assert_eq!(off(&[&[other(), bare()], &[other(), bare()]]), Ok(None));
        assert!(off(&[&[header(7)]]).unwrap_err().ends_with(NOT_ENABLED));
        assert!(
            off(&[&[], &[header(7)]])
                .unwrap_err()
                .ends_with(NOT_ENABLED)
        );
    }

    #[test]
    fn a_client_finds_the_end_of_the_log_in_the_message() {
        let (expected, log_end) = (3, 5);
        let message = RecordError::UnexpectedOffset { expected, log_end }.to_string();
        assert_eq!(log_end_in(&message), Some(5));
        assert_eq!(log_end_in("invalid record"), None);
    }
}
