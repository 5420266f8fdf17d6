//! Whether a producer's batch may be appended, and in which codec.
//!
//! Every record is read. The header's largest timestamp is not trusted: retention and searches by time rely on it, and some
//! producers do not set it.

use bytes::{Bytes, BytesMut};
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::partitions::{AppendCondition, TopicSettings};
use dlog_env::records::read_records;
use dlog_env::run_queue::block_in_place;
use dlog_storage::planted::{self, is_planted};
use dlog_storage::record::{
    Batch, Compression, Fault, NO_TIMESTAMP, Recompress, RecordError, RecordReader, RecordRules,
    TimestampType, condition, patch_max_timestamp,
};
use kafka_protocol::ResponseError;

/// Position of the magic byte, in old message formats too.
const MAGIC_POSITION: usize = 16;

/// Versions before this one cannot carry zstd (KIP-110).
const ZSTD: i16 = 7;

/// Why a batch is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BatchRefusal {
    /// Kafka's error.
    pub(super) code: ResponseError,
    /// The error message.
    pub(super) message: String,
    /// The records at fault: index in the batch and reason.
    pub(super) records: Vec<(i32, String)>,
}

impl BatchRefusal {
    pub(super) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            records: Vec::new(),
        }
    }

    /// Refuses a batch because some of its records break rules of the topic. The producer drops these, and may send the others
    /// again.
    fn of_records(offending: Vec<RecordError>) -> Self {
        let is_about_time = |error: &RecordError| error.fault() == Fault::Timestamp;
        // As Kafka: one wrong timestamp decides the error of the whole batch.
        let (code, rule) = if offending.iter().any(is_about_time) {
            (ResponseError::InvalidTimestamp, "invalid timestamp")
        } else {
            (ResponseError::InvalidRecord, "invalid record")
        };
        let named = offending.into_iter().filter_map(|error| match error {
            RecordError::BadRecord { index, reason }
            | RecordError::BadTimestamp { index, reason } => Some((index, reason)),
            _ => None,
        });
        Self {
            records: named.collect(),
            ..Self::new(
                code,
                format!("One or more records have been rejected due to {rule}"),
            )
        }
    }
}

impl From<ResponseError> for BatchRefusal {
    fn from(code: ResponseError) -> Self {
        // Clients know the name of the error, and there is no more information.
        Self::new(code, "")
    }
}

impl From<TopicError> for BatchRefusal {
    fn from(error: TopicError) -> Self {
        Self::new(error.code, error.message)
    }
}

impl From<RecordError> for BatchRefusal {
    fn from(error: RecordError) -> Self {
        let code = match error.fault() {
            // The checksum was right, so the retry that follows CORRUPT_MESSAGE would fail again.
            Fault::Corrupt if matches!(error, RecordError::Decompress { .. }) => {
                ResponseError::InvalidRecord
            }
            Fault::Corrupt => ResponseError::CorruptMessage,
            Fault::Invalid => ResponseError::InvalidRecord,
            Fault::Timestamp => ResponseError::InvalidTimestamp,
            Fault::Unsupported => ResponseError::UnsupportedForMessageFormat,
            Fault::Compression => ResponseError::UnsupportedCompressionType,
            Fault::TooLarge => ResponseError::MessageTooLarge,
        };
        Self::new(code, error.to_string())
    }
}

/// A batch that may be appended.
#[derive(Clone, Debug)]
pub(super) struct Checked {
    /// The batch.
    pub(super) bytes: Bytes,
    /// Number of records.
    pub(super) records: u64,
    /// The offset that its first record must get.
    pub(super) expected_offset: Option<i64>,
}

/// Checks the data that a producer sent for one partition: exactly one batch v2 that keeps the topic's rules.
pub(super) fn check(
    records: Option<Bytes>,
    version: i16,
    topic: &str,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<Checked, BatchRefusal> {
    let bytes = records.unwrap_or_default();
    let batch = only_batch(bytes, version)?;
    if batch.bytes().len() > settings.max_message_bytes {
        let message = format!(
            "The record batch size in the append is {} bytes which exceeds the maximum configured value of {}.",
            batch.bytes().len(),
            settings.max_message_bytes
        );
        return Err(BatchRefusal::new(ResponseError::MessageTooLarge, message));
    }
    batch.verify_crc()?;
    let batch = with_create_time(batch, settings)?;
    batch.validate_from_producer()?;
    let codec = batch.header().compression()?;
    if codec == Compression::Zstd && version < ZSTD {
        return Err(BatchRefusal::new(
            ResponseError::UnsupportedCompressionType,
            format!(
                "Produce requests with version {version} are not allowed to use ZStandard compression"
            ),
        ));
    }
    let records = u64::try_from(batch.header().record_count).unwrap_or(0);
    let (bytes, expected_offset) =
        read_records(&batch, settings.max_decompressed_bytes, |reader| {
            if is_planted(planted::Fault::UnvalidatedRecords) {
                return Ok((batch.bytes().clone(), None));
            }
            let facts = reader.check(&rules(settings, now_ms))?;
            if !facts.violations.is_empty() {
                return Err(BatchRefusal::of_records(facts.violations));
            }
            let expected_offset = expected_offset(reader, facts.has_condition, topic, settings)?;
            let bytes = match settings.compression {
                Some(wanted) if wanted != codec => {
                    block_in_place(|| recompressed(reader, wanted, settings, now_ms))?
                }
                _ => with_max_timestamp(&batch, facts.max_timestamp_ms, settings)?,
            };
            Ok((bytes, expected_offset))
        })?;
    Ok(Checked {
        bytes,
        records,
        expected_offset,
    })
}

/// The offset that the batch expects. `has_header` says whether any record has the header.
fn expected_offset(
    reader: &mut RecordReader<'_>,
    has_header: bool,
    topic: &str,
    settings: &TopicSettings,
) -> Result<Option<i64>, BatchRefusal> {
    let invalid = |message: &str| Err(BatchRefusal::new(ResponseError::InvalidRecord, message));
    let has_conditions = settings.condition != AppendCondition::Off;
    // A later commit would add records below an offset up to which another writer has read.
    if has_conditions && reader.header().is_transactional() {
        return invalid("a topic with dlog.append.condition does not support transactions");
    }
    let expected = if has_header {
        condition::expected_offset(reader, topic, has_conditions)?
    } else {
        None
    };
    if expected.is_none() && settings.condition == AppendCondition::Required {
        return invalid(&format!(
            "the topic has dlog.append.condition=required: the first record of each batch needs the header {} with the value {topic}:OFFSET",
            condition::EXPECTED_OFFSET
        ));
    }
    Ok(expected)
}

/// Takes the one batch out of its bytes.
fn only_batch(mut bytes: Bytes, version: i16) -> Result<Batch, BatchRefusal> {
    let invalid = |what: &str| {
        let message = format!("Produce requests with version {version} {what}");
        Err(BatchRefusal::new(ResponseError::InvalidRecord, message))
    };
    if bytes.is_empty() {
        return invalid("must have at least one record batch per partition");
    }
    match bytes.get(MAGIC_POSITION) {
        None => return invalid("must have at least one record batch per partition"),
        Some(2) => {}
        Some(_) => {
            return invalid("are only allowed to contain record batches with magic version 2");
        }
    }
    let base_offset = bytes.first_chunk().map(|&bytes| i64::from_be_bytes(bytes));
    if let Some(other) = base_offset.filter(|offset| *offset != 0) {
        return Err(BatchRefusal::new(
            ResponseError::InvalidRecord,
            format!("The baseOffset of the record batch should be 0, but it is {other}"),
        ));
    }
    let Some(batch) = Batch::split_first(&mut bytes)? else {
        return Err(BatchRefusal::new(
            ResponseError::CorruptMessage,
            "the record batch is longer than the bytes that were sent for the partition",
        ));
    };
    if !bytes.is_empty() {
        return invalid("are only allowed to contain exactly one record batch per partition");
    }
    Ok(batch)
}

/// Some producers mark a batch as if the broker had set its timestamps. Like Kafka, this takes such timestamps for the
/// producer's own, if the batch has any and the topic wants them. Otherwise the batch is refused later.
fn with_create_time(batch: Batch, settings: &TopicSettings) -> Result<Batch, RecordError> {
    let header = batch.header();
    let max_timestamp = header.max_timestamp;
    if header.timestamp_type() == TimestampType::CreateTime
        || settings.timestamp_type == TimestampType::LogAppendTime
        || max_timestamp == NO_TIMESTAMP
    {
        return Ok(batch);
    }
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_max_timestamp(&mut bytes, TimestampType::CreateTime, max_timestamp)?;
    Batch::from_bytes(bytes.freeze())
}

/// The topic's rules for single records.
fn rules(settings: &TopicSettings, now_ms: i64) -> RecordRules {
    RecordRules {
        require_keys: settings.log.cleanup.compact,
        timestamps_ms: match settings.timestamp_type {
            TimestampType::CreateTime => {
                now_ms.saturating_sub(settings.timestamp_before_max_ms)
                    ..=now_ms.saturating_add(settings.timestamp_after_max_ms)
            }
            // The server sets another one.
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        },
    }
}

/// The bytes of a batch whose header has the largest timestamp of its records. They are copied only if the header is wrong.
fn with_max_timestamp(
    batch: &Batch,
    max_timestamp_ms: i64,
    settings: &TopicSettings,
) -> Result<Bytes, RecordError> {
    // The log writes its append time into the header.
    if batch.header().max_timestamp == max_timestamp_ms
        || settings.timestamp_type == TimestampType::LogAppendTime
        || is_planted(planted::Fault::TrustedMaxTimestamp)
    {
        return Ok(batch.bytes().clone());
    }
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_max_timestamp(&mut bytes, TimestampType::CreateTime, max_timestamp_ms)?;
    Ok(bytes.freeze())
}

fn recompressed(
    reader: &mut RecordReader<'_>,
    to: Compression,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<Bytes, BatchRefusal> {
    let how = Recompress {
        to,
        level: settings.compression_level,
        log_append_time_ms: (settings.timestamp_type == TimestampType::LogAppendTime)
            .then_some(now_ms),
        max_batch_bytes: settings.max_message_bytes,
    };
    reader.recompress(&how).map_err(|error| match error {
        RecordError::TooLarge { bytes } => {
            let message = format!(
                "The record batch has at least {bytes} bytes in the topic's codec which exceeds the maximum configured value of {}.",
                settings.max_message_bytes
            );
            BatchRefusal::new(ResponseError::MessageTooLarge, message)
        }
        error => error.into(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dlog_broker_node::settings::Settings;
    use dlog_metadata::MetadataImage;
    use dlog_storage::record::BatchBuilder;

    use super::*;

    fn topic(name: &str, value: &str) -> TopicSettings {
        let image = MetadataImage::default();
        let server = Settings::new(&image, 1, Default::default(), []);
        let own = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        TopicSettings::resolve(&own, &image, 1, &server.now())
    }

    #[test]
    fn a_batch_that_keeps_its_codec_is_checked_in_place() {
        let mut builder = BatchBuilder::new().compression(Compression::Lz4, None);
        builder.push(0, Some(b"k"), Some(&[7; 200]), &[]).unwrap();
        let batch = builder.build().unwrap();
        for codec in ["producer", "lz4"] {
            let settings = topic("compression.type", codec);
            let checked = check(Some(batch.clone()), 9, "t", &settings, 0).unwrap();
            assert_eq!(checked.bytes.as_ptr(), batch.as_ptr());
        }
    }
}
