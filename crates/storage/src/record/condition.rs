//! The header with which a producer names the offset that its batch must get.

use bytes::Bytes;

use super::{Header, RecordError, RecordReader};

/// Name of the header. Its value is a decimal number.
pub const EXPECTED_OFFSET: &str = "dlog-expected-offset";

/// The header for the first record of a batch.
pub fn header(expected: i64) -> Header {
    Header {
        key: Bytes::from_static(EXPECTED_OFFSET.as_bytes()),
        value: Some(expected.to_string().into()),
    }
}

/// The offset that a batch expects, if its first record has the header. This reads all records.
///
/// # Errors
/// [`RecordError::NotAllowed`] for a header that is malformed, repeated, or on a later record; all errors of [`RecordReader`].
pub fn expected_offset(reader: &mut RecordReader<'_>) -> Result<Option<i64>, RecordError> {
    let refuse = |why: &str| RecordError::NotAllowed(format!("the header {EXPECTED_OFFSET} {why}"));
    let mut expected = None;
    reader.rewind();
    for index in 0.. {
        let Some(record) = reader.next_record()? else {
            break;
        };
        let headers = record.headers();
        for (_, value) in headers.filter(|(name, _)| *name == EXPECTED_OFFSET.as_bytes()) {
            if index > 0 {
                return Err(refuse(&format!(
                    "is on record {index}, and only the first may have it: wait for the response to one change before you send the next"
                )));
            }
            let offset = value.and_then(decimal);
            let offset =
                offset.ok_or_else(|| refuse("must be a decimal number as text, such as 42"))?;
            if expected.replace(offset).is_some() {
                return Err(refuse("appears twice"));
            }
        }
    }
    Ok(expected)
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

    fn of(records: &[&[Header]], codec: Compression) -> Result<Option<i64>, String> {
        let mut builder = BatchBuilder::new().compression(codec, None);
        for headers in records {
            builder.push(0, None, Some(b"x"), headers).unwrap();
        }
        let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
        expected_offset(&mut batch.reader(1 << 20).unwrap()).map_err(|error| error.to_string())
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
    }

    #[test]
    fn a_client_finds_the_end_of_the_log_in_the_message() {
        let (expected, log_end) = (3, 5);
        let message = RecordError::UnexpectedOffset { expected, log_end }.to_string();
        assert_eq!(log_end_in(&message), Some(5));
        assert_eq!(log_end_in("invalid record"), None);
    }
}
